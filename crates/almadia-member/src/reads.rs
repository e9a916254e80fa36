//! Confirms linearizable reads, batching all pending reads into one ReadIndex round.
//!
//! The leader confirms its commit index with a quorum, and followers request that index from the leader. A read then
//! waits until the index is applied locally. This needs no disk write, and only one wake-up per read.

mod applied;
mod pending;

pub(crate) use applied::{ApplyWaitResult, wait_until_applied};

use crate::apply_events::AppliedUpdates;
use crate::corruption_check::Quarantine;
use crate::forward::client::ForwardMessage;
use crate::member::ReadError;
use crate::overlap::OverlappingRounds;
use crate::waiters::ProposalWaiters;
use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use almadia_consensus::{Consensus, Foreground, LeaderState, ReadIndexError};
use almadia_wal::LogId;
use pending::{PendingReads, Watermark};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Delay after a failed confirmation. A leader without a quorum fails immediately, which would cause a busy loop.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The result of one request for a read index.
enum ReadIndexResult {
    /// A majority has confirmed the leader. Reads must wait until this index is applied.
    Confirmed(LogIndex),
    /// The leader could not be confirmed or reached.
    Retry,
    /// The member is stopping.
    Stopped,
}

/// Delays linearizable reads until the local view is up to date.
pub(crate) struct ReadQueue {
    pending: Arc<PendingReads>,
    /// Wakes the task to start a round. The task exits when this sender is dropped.
    wake: mpsc::Sender<()>,
    applied: watch::Receiver<LogIndex>,
    recovered: watch::Receiver<bool>,

    consensus: Consensus,
    quarantine: Quarantine,
    /// Provides the request metrics.
    waiters: Arc<ProposalWaiters>,
}

impl ReadQueue {
    /// Starts the task that confirms reads. `last_log_id` is the last entry in this member's log.
    pub(crate) fn start(
        consensus: Consensus,
        updates: &AppliedUpdates,
        forward: mpsc::Sender<ForwardMessage>,
        quarantine: Quarantine,
        last_log_id: Option<LogId>,
        timeout: Duration,
    ) -> Self {
        let pending = Arc::new(PendingReads::new(timeout));
        let (wake, wake_rx) = mpsc::channel(1);
        let (recovered_tx, recovered) = watch::channel(false);
        let task = ReadIndexTask {
            pending: pending.clone(),
            consensus: consensus.clone(),
            applied: updates.applied.clone(),
            forward,
            waiters: updates.waiters.clone(),
        };
        tokio::spawn(Arc::new(task).run(wake_rx, last_log_id, recovered_tx));
        Self {
            pending,
            wake,
            recovered,
            applied: updates.applied.clone(),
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
        let (result, is_first) = self.pending.push()?;
        if is_first {
            // If the channel is full, a round is due anyway.
            let _ = self.wake.try_send(());
        }
        match result.await.unwrap_or(Err(ReadError::Stopped)) {
            Ok(()) if self.quarantine.is_active() => Err(ReadError::Corrupt),
            Err(ReadError::TimedOut) if self.consensus.standing().borrow().leader.is_none() => {
                Err(ReadError::NoLeader)
            }
            result => result,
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
        let waited = tokio::time::timeout(self.pending.timeout, recovered.wait_for(|done| *done)).await;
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

    /// Waits until the log is applied up to `index`. Returns false if the member stops first.
    pub(crate) async fn applied(&self, index: LogIndex) -> bool {
        let mut applied = self.applied.clone();
        applied.wait_for(|applied| *applied >= index).await.is_ok()
    }

    /// Returns the number of reads awaiting confirmation.
    pub(crate) fn queued(&self) -> usize {
        self.pending.len()
    }
}

struct ReadIndexTask {
    pending: Arc<PendingReads>,
    consensus: Consensus,
    applied: watch::Receiver<LogIndex>,
    forward: mpsc::Sender<ForwardMessage>,
    /// Provides the request metrics.
    waiters: Arc<ProposalWaiters>,
}

impl Drop for ReadIndexTask {
    fn drop(&mut self) {
        self.pending.close();
    }
}

impl ReadIndexTask {
    async fn run(
        self: Arc<Self>,
        wake: mpsc::Receiver<()>,
        last_log_id: Option<LogId>,
        recovered: watch::Sender<bool>,
    ) {
        let confirm = async {
            if self.recover(last_log_id).await.is_ok() {
                recovered.send_replace(true);
                self.run_rounds(wake).await;
            }
        };
        tokio::select! {
            biased;
            () = confirm => {}
            () = self.pending.expire() => {}
        }
    }

    /// Waits until this member has applied a commit index that a majority confirmed after its start. Until then, it
    /// could serve an older state than before its restart. The local log is not enough, because the member may have
    /// applied and served unsynced entries. Neither is the commit index of a heartbeat, which may have been sent before
    /// the restart.
    async fn recover(&self, last_log_id: Option<LogId>) -> Result<(), ReadError> {
        if let Some(last) = last_log_id.filter(|_| Mutant::RecoveredByOwnLog.is_planted()) {
            let _ = self
                .applied
                .clone()
                .wait_for(|applied| *applied >= last.index)
                .await;
            return Ok(());
        }
        self.confirm(None).await
    }

    async fn run_rounds(self: &Arc<Self>, mut wake: mpsc::Receiver<()>) {
        let (mut rounds, mut is_busy) = (OverlappingRounds::default(), false);
        while wake.recv().await.is_some() {
            if is_busy {
                // The first read wakes this task ahead of the requests that have arrived with it.
                tokio::task::yield_now().await;
            }
            let (task, (reads, count)) = (self.clone(), self.pending.begin_round());
            is_busy = count > 1;
            let round = async move { task.pending.complete(reads, task.confirm(Some(reads)).await) };
            rounds.run(round).await;
        }
    }

    /// Obtains a read index and waits until it is applied. Stops retrying once no caller is waiting for `reads`.
    async fn confirm(&self, reads: Option<Watermark>) -> Result<(), ReadError> {
        let (started_at, mut standing) = (Instant::now(), self.consensus.standing());
        loop {
            match self.request_read_index(&mut standing).await {
                ReadIndexResult::Confirmed(index) => match self.wait_applied(index, &mut standing).await {
                    ApplyWaitResult::Applied => break,
                    ApplyWaitResult::LeaderChanged => {}
                    ApplyWaitResult::Stopped => return Err(ReadError::Stopped),
                },
                ReadIndexResult::Retry => tokio::time::sleep(RETRY_DELAY).await,
                ReadIndexResult::Stopped => return Err(ReadError::Stopped),
            }
            if reads.is_some_and(|reads| !self.pending.is_awaited(reads)) {
                return Err(ReadError::TimedOut);
            }
        }
        let latency = started_at.elapsed();
        self.waiters.metrics.confirmations.note(latency);
        self.consensus
            .scheduler()
            .record_latency(Foreground::Read, latency);
        Ok(())
    }

    async fn wait_applied(
        &self,
        index: LogIndex,
        standing: &mut watch::Receiver<LeaderState>,
    ) -> ApplyWaitResult {
        if Mutant::ReadNotWaited.is_planted() {
            return ApplyWaitResult::Applied;
        }
        let ask_again = || async {
            match self.request_read_index(&mut self.consensus.standing()).await {
                ReadIndexResult::Confirmed(index) => Some(index),
                ReadIndexResult::Retry | ReadIndexResult::Stopped => None,
            }
        };
        wait_until_applied(index, &self.applied, standing, ask_again).await
    }

    async fn request_read_index(&self, standing: &mut watch::Receiver<LeaderState>) -> ReadIndexResult {
        let has_leader = standing.wait_for(|standing| standing.leader.is_some());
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
