//! Passes applied batches to the tasks that wait for their results.
//!
//! A batch with many callers is sent to the client runtime as one message, so that they are woken on their own runtime.
//! A few callers are woken directly, which saves the hand-over back to the proposer. A batch without local callers wakes
//! no task. `waiters.rs` determines each caller's outcome.

use crate::waiters::ProposalWaiters;
use almadia_command::{LogIndex, Term, Ticket};
use almadia_consensus::{AppliedBatch, ApplySink};
use almadia_store::{LeaseTable, Store, ViewHandle};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::{mpsc, watch};

/// Maximum number of callers that the applier wakes itself.
const DIRECT_OUTCOMES_MAX: usize = 3;

/// Handles for awaiting the results of applied entries.
pub(crate) struct AppliedUpdates {
    /// The callers that wait for an outcome.
    pub(crate) waiters: Arc<ProposalWaiters>,
    /// The last applied index. It is updated after the corresponding view is published.
    pub(crate) applied: watch::Receiver<LogIndex>,
    /// The leases without their keys, so that other writes do not wake the lessor.
    pub(crate) leases: watch::Receiver<LeaseTable>,
    /// The number of snapshots installed.
    pub(crate) installed: watch::Receiver<u64>,
}

/// Returns the sink for applied batches and its receiving side. Callers are woken on the current runtime.
pub(crate) fn subscribe(store: &Store, incarnation: u32) -> (Arc<dyn ApplySink>, AppliedUpdates) {
    let waiters = Arc::new(ProposalWaiters::new(incarnation));
    let (sink, updates, batches) = connect(store.views(), waiters);
    tokio::spawn(settle(
        batches,
        sink.queued_count.clone(),
        updates.waiters.clone(),
    ));
    (Arc::new(sink), updates)
}

fn connect(
    views: ViewHandle,
    waiters: Arc<ProposalWaiters>,
) -> (BatchSink, AppliedUpdates, mpsc::UnboundedReceiver<AppliedBatch>) {
    let (batch_tx, batches) = mpsc::unbounded_channel();
    let (applied_tx, applied) = watch::channel(views.load().applied().0);
    let (leases_tx, leases) = watch::channel(views.load().leases().without_keys());
    let (installed_tx, installed) = watch::channel(0);
    let sink = BatchSink {
        waiters: waiters.clone(),
        views,
        batches: batch_tx,
        queued_count: Arc::default(),
        last_term: AtomicU64::new(0),
        applied: applied_tx,
        leases: leases_tx,
        installed: installed_tx,
    };
    let updates = AppliedUpdates {
        waiters,
        applied,
        leases,
        installed,
    };
    (sink, updates, batches)
}

struct BatchSink {
    waiters: Arc<ProposalWaiters>,
    views: ViewHandle,
    batches: mpsc::UnboundedSender<AppliedBatch>,
    /// The batches that were sent but are not settled. No outcome may overtake them.
    queued_count: Arc<AtomicUsize>,
    /// The term of the last forwarded batch. Only the single apply worker updates it, so there is no race.
    last_term: AtomicU64,
    applied: watch::Sender<LogIndex>,
    leases: watch::Sender<LeaseTable>,
    installed: watch::Sender<u64>,
}

impl ApplySink for BatchSink {
    fn applied(&self, batch: AppliedBatch) {
        let previous = self.applied.send_replace(batch.index);
        // The snapshot that repairs a corrupt member may be at any index.
        assert!(
            batch.index >= previous || batch.skipped,
            "entry {} is applied after entry {previous}",
            batch.index
        );
        if batch.skipped {
            self.installed.send_modify(|installed| *installed += 1);
        }
        let view = self.views.load();
        if !view.leases().is_same(&self.leases.borrow()) {
            self.leases.send_replace(view.leases().without_keys());
        }
        let is_new_term = Term(self.last_term.swap(batch.term.0, Ordering::Relaxed)) != batch.term;
        if batch.outcomes.is_empty() && !batch.skipped && !is_new_term {
            return;
        }
        let is_small = batch.outcomes.len() <= DIRECT_OUTCOMES_MAX && !batch.skipped && !is_new_term;
        if is_small && self.queued_count.load(Ordering::Acquire) == 0 {
            return self.waiters.applied(batch);
        }
        self.queued_count.fetch_add(1, Ordering::Relaxed);
        // Unbounded but small: its outcomes have callers, and the proposer's queue bounds those.
        let _ = self.batches.send(batch);
    }

    fn may_await(&self, ticket: Ticket) -> bool {
        self.waiters.is_of_this_incarnation(ticket)
    }
}

/// Delivers the outcomes of each batch to their callers, in order.
async fn settle(
    mut batches: mpsc::UnboundedReceiver<AppliedBatch>,
    queued_count: Arc<AtomicUsize>,
    waiters: Arc<ProposalWaiters>,
) {
    while let Some(batch) = batches.recv().await {
        waiters.applied(batch);
        queued_count.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waiters::ProposalResult;
    use almadia_command::{Kind, LeaseGrant, MemberId, Proposal, Put, Revision};
    use almadia_consensus::OwnOutcome;
    use almadia_store::{CommandResponse, Outcome};
    use tokio::sync::oneshot;

    fn batch(index: u64, term: u64) -> AppliedBatch {
        AppliedBatch {
            index: LogIndex(index),
            term: Term(term),
            outcomes: Vec::new(),
            skipped: false,
        }
    }

    /// Registers a proposal of term 1, and applies it.
    fn apply_own(
        sink: &dyn ApplySink,
        waiters: &ProposalWaiters,
        index: u64,
    ) -> oneshot::Receiver<ProposalResult> {
        let (tx, rx) = oneshot::channel();
        let proposal = &waiters.register(Term(1), [((), tx)], |ticket, ()| {
            Proposal::new(MemberId(1), ticket, b"put")
        })[0];
        let outcomes = vec![OwnOutcome {
            ticket: proposal.ticket(),
            checksum: proposal.checksum(),
            index: LogIndex(index),
            term: Term(1),
            outcome: Outcome {
                revision: Revision(2),
                result: Ok(CommandResponse::Compact),
            },
        }];
        sink.applied(AppliedBatch {
            outcomes,
            ..batch(index, 1)
        });
        rx
    }

    #[tokio::test]
    async fn single_caller_is_woken_directly_unless_a_batch_is_queued() {
        let (sink, updates) = subscribe(&Store::empty(), 1);
        sink.applied(batch(1, 1));
        let mut behind = apply_own(&*sink, &updates.waiters, 2);
        assert!(behind.try_recv().is_err());
        assert!(matches!(behind.await, Ok(ProposalResult::Applied(_))));
        assert!(matches!(
            apply_own(&*sink, &updates.waiters, 3).try_recv(),
            Ok(ProposalResult::Applied(_))
        ));
    }

    #[test]
    fn only_changes_of_leases_wake_the_lessor() {
        let mut store = Store::empty();
        let (sink, mut updates, _) = connect(store.views(), Arc::new(ProposalWaiters::new(1)));
        let put = |lease| {
            Kind::Put(Put {
                key: "key".into(),
                lease,
                ..Put::default()
            })
        };
        let grant = Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 60 });
        for (index, kind, wakes) in [(1, put(0), false), (2, grant, true), (3, put(7), false)] {
            store
                .apply(LogIndex(index), Term(1), &kind.into())
                .result
                .unwrap();
            store.publish();
            sink.applied(batch(index, 1));
            assert_eq!(
                updates.leases.borrow_and_update().has_changed(),
                wakes,
                "entry {index}"
            );
        }
    }

    /// Writes from other members wake no local task. A new term or a snapshot is forwarded to all waiting tasks.
    #[test]
    fn only_relevant_batches_are_forwarded() {
        let (sink, updates, mut batches) = connect(Store::empty().views(), Arc::new(ProposalWaiters::new(1)));
        sink.applied(batch(2, 3));
        assert_eq!(batches.try_recv().unwrap().term, Term(3), "a term begins");
        sink.applied(batch(3, 3));
        assert!(batches.try_recv().is_err(), "nothing of this member");
        assert_eq!(*updates.applied.borrow(), LogIndex(3), "readers hear of all");
        sink.applied(AppliedBatch {
            skipped: true,
            ..batch(9, 3)
        });
        assert!(batches.try_recv().unwrap().skipped);
        assert_eq!(*updates.installed.borrow(), 1);
        sink.applied(batch(10, 4));
        assert_eq!(batches.try_recv().unwrap().term, Term(4));
    }
}
