//! Batches commands and sends them to the local log or to the leader.
//!
//! Commands that queue up while one batch is in flight form the next. [`crate::overlap`] decides when a batch is sent,
//! [`window`] limits its size, and [`backlog`] selects its commands. [`crate::waiters`] delivers the outcomes.

mod backlog;
mod closed_loop;
mod queue;
mod window;

pub use backlog::QUEUE_MAX;
pub use queue::ProposalQueue;

use crate::forward::client::ForwardMessage;
use crate::gate::BatchSize;
use crate::overlap::BatchOverlap;
use crate::request_error::RequestError;
use crate::waiters::{ProposalResult, ProposalWaiters};
use almadia_command::{MemberId, Proposal, Term, Ticket};
use almadia_consensus::{Consensus, LeaderState, RejectionSink};
use backlog::{BATCH_MAX, QueuedCommand};
use closed_loop::ClosedLoopDetector;
use queue::{ProposerInbox, QueuedProposal};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use window::{SendWindow, WindowCapacity};

/// Time after which the next batch may overlap a slow one. Large batches get more time, because they are CPU-bound.
const OVERLAP_AFTER: Duration = Duration::from_millis(1);
const OVERLAP_AFTER_PER_COMMAND: Duration = Duration::from_micros(30);

/// Limit on pending commands, at which batches stop overlapping.
const UNDECIDED_MAX: usize = 2 * BATCH_MAX;

/// Maximum time that a batch waits for the previous one.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(1);

/// Time for which the queue is considered shared after consecutive commands came from different users.
const SHARED_FOR: Duration = Duration::from_secs(2);

type Batch = Vec<QueuedCommand<QueuedProposal>>;

struct LocalRejections(Arc<ProposalWaiters>);

impl RejectionSink for LocalRejections {
    fn refused(&self, ticket: Ticket) {
        self.0.refused(ticket, RequestError::NoLeader);
    }
}

/// Spawns the proposer on `runtime` and returns its queue. On the consensus runtime, each batch is handed over before
/// consensus wakes up, and is appended as a unit. Callers wait up to `timeout` for an outcome.
pub fn start(
    runtime: &Handle,
    own: MemberId,
    consensus: Consensus,
    waiters: Arc<ProposalWaiters>,
    forward: mpsc::Sender<ForwardMessage>,
    timeout: Duration,
) -> ProposalQueue {
    let (wake, wake_rx) = mpsc::channel(1);
    let inbox = Arc::<ProposerInbox>::default();
    let paging = consensus.view().paging().cloned();
    inbox.backlog().set_paging(paging.clone());
    let proposer = Proposer {
        own,
        standing: consensus.standing(),
        consensus,
        rejections: Arc::new(LocalRejections(waiters.clone())),
        waiters: waiters.clone(),
        forward,
        inbox: inbox.clone(),
        wake: wake_rx,
        window: SendWindow::new(paging),
        closed_loop: ClosedLoopDetector::default(),
        started_at: Instant::now(),
        shared_until: None,
    };
    runtime.spawn(proposer.run());
    ProposalQueue {
        inbox,
        wake,
        timeout,
        waiters,
    }
}

struct Proposer {
    own: MemberId,
    consensus: Consensus,
    waiters: Arc<ProposalWaiters>,
    rejections: Arc<dyn RejectionSink>,
    forward: mpsc::Sender<ForwardMessage>,
    standing: watch::Receiver<LeaderState>,
    inbox: Arc<ProposerInbox>,
    wake: mpsc::Receiver<()>,
    window: SendWindow,
    closed_loop: ClosedLoopDetector,
    started_at: Instant,
    shared_until: Option<Instant>,
}

/// Closes the channel before clearing the backlog, so that a caller that queues a command later detects the stop.
impl Drop for Proposer {
    fn drop(&mut self) {
        self.wake.close();
        self.inbox.clear();
    }
}

impl Proposer {
    /// Runs until the member stops.
    async fn run(mut self) -> Option<()> {
        let (mut batch, mut overlap) = (Batch::new(), BatchOverlap::default());
        loop {
            self.settle();
            if self.inbox.backlog().len() == 0 {
                self.wait_for_change().await?;
                continue;
            }
            // Without a leader, commands stay in the queue; callers keep their own time limits.
            let has_leader = |standing: &LeaderState| standing.leader.is_some();
            let standing = *self.standing.wait_for(has_leader).await.ok()?;
            let time_ms = tokio::select! {
                biased;
                time_ms = self.consensus.clock().wait_for_stamp_ms(standing.term) => time_ms,
                changed = self.standing.changed() => {
                    changed.ok()?;
                    continue;
                }
            };
            // The first time after a start may come from a later leader.
            if *self.standing.borrow() != standing {
                continue;
            }
            let capacity = self.take(time_ms, &mut batch);
            if batch.is_empty() {
                self.wait_for_change().await?;
                continue;
            }
            self.reject_late(standing.term, &mut batch);
            let backlog_bytes = batch
                .iter()
                .map(QueuedCommand::charged_bytes)
                .fold(0, u64::saturating_add);
            let proposals = self.register(standing.term, time_ms, &mut batch);
            let log_bytes = proposals.iter().map(|it| it.bytes().len() as u64).sum();
            let (Some(first), Some(last)) = (proposals.first(), proposals.last()) else {
                continue;
            };
            let tickets = first.ticket()..=last.ticket();
            let sent_at = Instant::now();
            self.window.sent(tickets.clone(), capacity, sent_at);
            let count = proposals.len();
            self.route(standing, proposals).await?;
            // A batch that the leader holds for other members is not slow, and the next would wait as long again.
            let delays = 2 * self.batch_delay(count);
            let limit = OVERLAP_AFTER + OVERLAP_AFTER_PER_COMMAND * count as u32 + delays;
            let may_overlap = self.waiters.undecided() < UNDECIDED_MAX;
            let settled = self.settled_or_changed(tickets);
            if !may_overlap {
                settled.await;
            } else if overlap.wait(limit, settled).await {
                self.settle();
                self.wait_for_writers(count, sent_at).await;
            } else {
                self.closed_loop
                    .record_batch(count, self.inbox.backlog().len(), sent_at..Instant::now());
            }
            self.throttle(BatchSize {
                log_bytes,
                backlog_bytes,
            })
            .await;
        }
    }

    /// Pauses until the write rate allows the next batch.
    async fn throttle(&mut self, sent: BatchSize) {
        if let Some(until) = self.inbox.admission.gate().pace(sent, &self.consensus) {
            // Settled first, so that the window does not take the pause for latency.
            self.settle();
            tokio::time::sleep_until(until).await;
        }
    }

    /// Returns the maximum batch delay for the given number of writers.
    fn batch_delay(&self, writers: usize) -> Duration {
        match self.closed_loop.may_wait() {
            true => self.consensus.batch_delay().for_writes(writers),
            false => Duration::ZERO,
        }
    }

    /// Waits until as many commands are queued as were pending when the last batch (`sent_count` commands) was applied.
    /// Closed-loop clients then share one round instead of alternating between two, and need no timer.
    async fn wait_for_writers(&mut self, sent_count: usize, sent_at: Instant) {
        let applied_at = self.waiters.last_applied_at();
        let arrived_count = self
            .inbox
            .backlog()
            .count_while(|queued| queued.since < applied_at);
        self.closed_loop
            .record_batch(sent_count, arrived_count, sent_at..applied_at);
        let writers = sent_count + arrived_count;
        let delay = self.batch_delay(writers);
        if delay.is_zero() {
            return;
        }
        self.closed_loop.record_wait(applied_at);
        self.inbox.backlog().set_awaited(writers);
        let ready = async { while !self.inbox.backlog().is_ready() && self.wake.recv().await.is_some() {} };
        let _ = tokio::time::timeout_at(applied_at + delay, ready).await;
        self.inbox.backlog().set_awaited(0);
    }

    fn settle(&mut self) {
        if self.window.has_flights() || self.window.costly_pause_end().is_some() {
            let is_pending = |tickets: &RangeInclusive<Ticket>| self.waiters.holds_window(tickets);
            self.window.settle(Instant::now(), is_pending);
        }
    }

    /// Waits until a command is queued or resolved, or a pause ends. Returns `None` if all senders were dropped.
    async fn wait_for_change(&mut self) -> Option<()> {
        let pause = async {
            tokio::time::sleep_until(self.window.costly_pause_end()?).await;
            Some(())
        };
        tokio::select! {
            biased;
            woken = self.wake.recv() => woken,
            () = self.waiters.progressed(), if self.window.has_flights() => Some(()),
            Some(()) = pause => Some(()),
        }
    }

    /// Fills the batch, and returns the capacity that is left.
    fn take(&mut self, time_ms: u64, batch: &mut Batch) -> WindowCapacity {
        let now = Instant::now();
        let window_time_ms = match time_ms {
            0 => (now - self.started_at).as_millis() as u64,
            time_ms => time_ms,
        };
        let guards_reserve = self.inbox.admission.gate().state().guards_reserve();
        let mut backlog = self.inbox.backlog();
        if backlog.take_user_change() {
            self.shared_until = Some(now + SHARED_FOR);
        }
        let is_shared = self.shared_until.is_some_and(|until| now < until);
        let mut capacity = self.window.capacity(window_time_ms, backlog.bytes(), is_shared);
        self.inbox.window_bytes.set(capacity.window());
        backlog.take(&mut capacity, batch, |queued| {
            guards_reserve && queued.command.class.yields_to_reserve || queued.command.tx.is_closed()
        });
        capacity
    }

    /// Removes the commands that no longer fit or have missed their term, and tells their callers why.
    fn reject_late(&self, term: Term, batch: &mut Batch) {
        let admission = &self.inbox.admission;
        let (state, view, mut errors) = (admission.gate().state(), self.consensus.view(), Vec::new());
        let rejected = Vec::from_iter(batch.extract_if(.., |QueuedCommand { command, .. }| {
            let admitted = match command.class.term {
                Some(required) if required != term => Err(RequestError::NoLeader),
                _ => admission.admit_dequeued(&state, &command.bytes, command.class, &view),
            };
            admitted.map_err(|error| errors.push(error)).is_err()
        }));
        for (queued, error) in rejected.into_iter().zip(errors) {
            let _ = queued.command.tx.send(ProposalResult::Rejected(error));
        }
    }

    /// Waits until the batch is resolved. Returns early on a leader change or after [`BATCH_WAIT_MAX`], so that new
    /// proposals are not blocked by those sent to a former leader, or by a single stuck proposal.
    async fn settled_or_changed(&mut self, batch: RangeInclusive<Ticket>) {
        tokio::select! {
            () = self.waiters.settled(batch) => {}
            _ = self.standing.changed() => self.standing.mark_changed(),
            () = tokio::time::sleep(BATCH_WAIT_MAX) => {}
        }
    }

    fn register(&self, term: Term, time_ms: u64, batch: &mut Batch) -> Vec<Proposal> {
        let metrics = &self.waiters.metrics;
        if let Some(since) = batch.iter().map(|queued| queued.command.since).min() {
            metrics.queue_wait.note(since.elapsed());
        }
        metrics.batched.inc_by(batch.len() as u64);
        let callers = batch
            .drain(..)
            .map(|queued| (queued.command.bytes, queued.command.tx));
        self.waiters.register(term, callers, |ticket, command| {
            Proposal::with_time(self.own, ticket, command, time_ms)
        })
    }

    async fn route(&self, standing: LeaderState, proposals: Vec<Proposal>) -> Option<()> {
        if standing.leading {
            self.consensus
                .submit(proposals, standing.term, &self.rejections)
                .await
                .ok()
        } else {
            self.forward
                .send(ForwardMessage::Propose(standing.term, proposals))
                .await
                .ok()
        }
    }
}
