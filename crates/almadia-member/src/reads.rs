//! Confirms linearizable reads: one round for all reads that wait.
//!
//! The leader confirms with a majority, a follower asks the leader; then the read waits until this member has applied
//! everything that was committed at that moment. No disk write, and no work per read except a wake-up.

use crate::apply_events::AppliedUpdates;
use crate::corruption_check::Quarantine;
use crate::forward::client::ForwardMessage;
use crate::member::ReadError;
use crate::overlap::BatchOverlap;
use crate::waiters::ProposalWaiters;
use almadia_command::LogIndex;
use almadia_command::planted::{Bug, planted};
use almadia_consensus::{Consensus, Foreground, ReadIndexError, Standing};
use almadia_wal::LogId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum number of queued reads; further reads fail with "too many requests".
pub const QUEUE_MAX: usize = 64 * 1024;

/// The pause after a failed confirmation: a leader without a majority fails at once, and must not be asked in a tight loop.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A round is slow after this time, and the next begins beside it. Each round in flight adds as much, which spreads them over a long round trip.
const OVERLAP_AFTER: Duration = Duration::from_micros(500);

/// Maximum number of rounds in flight.
const ROUNDS_MAX: usize = 16;

/// Wakes a read once it is confirmed.
type QueuedRead = oneshot::Sender<()>;

/// The result of one request for a read index.
enum ReadIndexResult {
    /// A majority has confirmed the leader. Reads must wait until this index is applied.
    Confirmed(LogIndex),
    /// The leader could not be confirmed or reached.
    Retry,
    /// The member is stopping.
    Stopped,
}

/// The result of waiting until a read index is applied.
enum ApplyWaitResult {
    Applied,
    /// The entry at the read index may have been lost with the previous leader.
    LeaderChanged,
    /// The member is stopping.
    Stopped,
}

/// Delays reads until this member's view is new enough for them.
pub(crate) struct ReadQueue {
    queue: mpsc::Sender<QueuedRead>,
    applied: watch::Receiver<LogIndex>,
    recovered: watch::Receiver<bool>,
    /// The longest wait of one read.
    timeout: Duration,
    consensus: Consensus,
    quarantine: Quarantine,
    /// For its counters.
    waiters: Arc<ProposalWaiters>,
}

impl ReadQueue {
    /// Starts the task that confirms reads, then the one that awaits recovery. `last_log_id` is the last entry in this member's log.
    pub(crate) fn start(
        consensus: Consensus,
        updates: &AppliedUpdates,
        forward: mpsc::Sender<ForwardMessage>,
        quarantine: Quarantine,
        last_log_id: Option<LogId>,
        timeout: Duration,
    ) -> Self {
        let (queue, queue_rx) = mpsc::channel(QUEUE_MAX);
        let task = ReadIndexTask {
            standing: consensus.standing(),
            consensus: consensus.clone(),
            applied: updates.applied.clone(),
            forward,
            waiters: updates.waiters.clone(),
        };
        tokio::spawn(task.run(queue_rx));
        Self {
            recovered: watch_recovery(queue.clone(), last_log_id, updates.applied.clone()),
            queue,
            applied: updates.applied.clone(),
            timeout,
            consensus,
            quarantine,
            waiters: updates.waiters.clone(),
        }
    }

    /// See [`crate::Member::read_barrier`].
    pub(crate) async fn barrier(&self) -> Result<(), ReadError> {
        let confirmed = self.confirmed().await;
        if confirmed.is_err() {
            self.waiters.metrics.reads_failed.inc();
        }
        confirmed
    }

    async fn confirmed(&self) -> Result<(), ReadError> {
        let (tx, rx) = oneshot::channel();
        self.queue.try_send(tx).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Busy,
            mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
        })?;
        match tokio::time::timeout(self.timeout, rx).await {
            Ok(Ok(())) if self.quarantine.is_active() => Err(ReadError::Corrupt),
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) if self.consensus.standing().borrow().leader.is_none() => Err(ReadError::NoLeader),
            Err(_) => Err(ReadError::TimedOut),
        }
    }

    /// See [`crate::Member::recovered`].
    pub(crate) async fn recovered(&self) -> Result<(), ReadError> {
        if self.quarantine.is_active() {
            return Err(ReadError::Corrupt);
        }
        let mut recovered = self.recovered.clone();
        if *recovered.borrow() {
            return Ok(());
        }
        let waited = tokio::time::timeout(self.timeout, recovered.wait_for(|done| *done)).await;
        match waited {
            Ok(Ok(_)) => Ok(()),
            // It stops before it has caught up.
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) if self.consensus.has_leader() => Err(ReadError::TimedOut),
            Err(_) => Ok(()),
        }
    }

    pub(crate) fn has_recovered(&self) -> bool {
        *self.recovered.borrow()
    }

    /// Waits until this member has applied the log up to `index`; false when it stops before.
    pub(crate) async fn applied(&self, index: LogIndex) -> bool {
        let mut applied = self.applied.clone();
        applied.wait_for(|applied| *applied >= index).await.is_ok()
    }

    /// The number of reads that wait for a confirmation.
    pub(crate) fn queued(&self) -> usize {
        self.queue.max_capacity() - self.queue.capacity()
    }
}

/// Becomes true when this member has applied everything that was committed at a moment after its start, as a majority has
/// confirmed: before that, it might show an older state than it showed before it stopped. Its own log is not enough, since it may
/// have applied and shown entries that its disk had not synced; nor is the commit index in a leader's heartbeat, which may
/// have been sent before the stop.
fn watch_recovery(
    reads: mpsc::Sender<QueuedRead>,
    last_log_id: Option<LogId>,
    mut applied: watch::Receiver<LogIndex>,
) -> watch::Receiver<bool> {
    let (recovered_tx, recovered) = watch::channel(false);
    tokio::spawn(async move {
        if let Some(last) = last_log_id.filter(|_| planted(Bug::RecoveredByOwnLog)) {
            let _ = applied.wait_for(|applied| *applied >= last.index).await;
        } else {
            let (tx, rx) = oneshot::channel();
            let is_queued = reads.send(tx).await.is_ok();
            // The queue ends with the member, not with this.
            drop(reads);
            if !is_queued || rx.await.is_err() {
                return;
            }
        }
        recovered_tx.send_replace(true);
    });
    recovered
}

#[derive(Clone)]
struct ReadIndexTask {
    consensus: Consensus,
    applied: watch::Receiver<LogIndex>,
    forward: mpsc::Sender<ForwardMessage>,
    standing: watch::Receiver<Standing>,
    /// For its counters.
    waiters: Arc<ProposalWaiters>,
}

impl ReadIndexTask {
    async fn run(self, mut queue: mpsc::Receiver<QueuedRead>) {
        let (mut overlap, mut slow_rounds) = (BatchOverlap::default(), JoinSet::new());
        let mut waiting: Vec<QueuedRead> = Vec::new();
        while queue.recv_many(&mut waiting, QUEUE_MAX).await > 0 {
            let mut round = Box::pin(self.clone().round(std::mem::take(&mut waiting)));
            let limit = OVERLAP_AFTER * (1 + slow_rounds.len() as u32);
            if !overlap.wait(limit, &mut round).await {
                slow_rounds.spawn(round);
            }
            while slow_rounds.try_join_next().is_some() {}
            if slow_rounds.len() >= ROUNDS_MAX {
                slow_rounds.join_next().await;
            }
        }
    }

    /// Confirms these reads and wakes them. On a stop their senders are dropped, which notifies their callers.
    async fn round(mut self, mut waiting: Vec<QueuedRead>) -> Option<()> {
        let started_at = Instant::now();
        loop {
            let index = self.read_index_for(&mut waiting).await?;
            match self.wait_applied(index).await {
                ApplyWaitResult::Applied => break,
                ApplyWaitResult::LeaderChanged => {}
                ApplyWaitResult::Stopped => return None,
            }
        }
        let latency = started_at.elapsed();
        self.waiters.metrics.confirmations.note(latency);
        self.consensus
            .scheduler()
            .record_latency(Foreground::Read, latency);
        for read in waiting {
            let _ = read.send(());
        }
        Some(())
    }

    async fn wait_applied(&mut self, index: LogIndex) -> ApplyWaitResult {
        if *self.applied.borrow() >= index || planted(Bug::ReadNotWaited) {
            return ApplyWaitResult::Applied;
        }
        tokio::select! {
            applied = self.applied.wait_for(|applied| *applied >= index) => {
                applied.map_or(ApplyWaitResult::Stopped, |_| ApplyWaitResult::Applied)
            }
            changed = self.standing.changed() => {
                self.standing.mark_changed();
                changed.map_or(ApplyWaitResult::Stopped, |()| ApplyWaitResult::LeaderChanged)
            }
        }
    }

    /// Requests a read index until that succeeds or all reads are cancelled; `None` when the member stops.
    async fn read_index_for(&mut self, waiting: &mut Vec<QueuedRead>) -> Option<LogIndex> {
        loop {
            match self.request_read_index().await {
                ReadIndexResult::Confirmed(index) => return Some(index),
                ReadIndexResult::Retry => tokio::time::sleep(RETRY_DELAY).await,
                ReadIndexResult::Stopped => return None,
            }
            waiting.retain(|read| !read.is_closed());
            if waiting.is_empty() {
                return Some(LogIndex(0));
            }
        }
    }

    async fn request_read_index(&mut self) -> ReadIndexResult {
        let has_leader = self.standing.wait_for(|standing| standing.leader.is_some());
        let Ok(standing) = has_leader.await.map(|standing| *standing) else {
            return ReadIndexResult::Stopped;
        };
        if standing.leading {
            return match self.consensus.read_index().await {
                Ok(index) => ReadIndexResult::Confirmed(index),
                Err(ReadIndexError::NotLeader) => ReadIndexResult::Retry,
                Err(ReadIndexError::Ended(_)) => ReadIndexResult::Stopped,
            };
        }
        let (tx, rx) = oneshot::channel();
        if self.forward.send(ForwardMessage::ReadIndex(tx)).await.is_err() {
            return ReadIndexResult::Stopped;
        }
        rx.await
            .map_or(ReadIndexResult::Retry, ReadIndexResult::Confirmed)
    }
}
