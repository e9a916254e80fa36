//! Passes applied batches to the tasks that wait for their results.
//!
//! Each batch is sent from the consensus runtime to the client runtime as one message, so that callers are woken on
//! their own runtime. A batch without local callers wakes no task. `waiters.rs` determines each caller's outcome.

use crate::waiters::ProposalWaiters;
use almadia_command::{LogIndex, Term, Ticket};
use almadia_consensus::{AppliedBatch, ApplySink};
use almadia_store::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, watch};

/// Handles for awaiting the results of applied entries.
pub(crate) struct AppliedUpdates {
    /// The callers that wait for an outcome.
    pub(crate) waiters: Arc<ProposalWaiters>,
    /// The last applied index. It is updated after the corresponding view is published.
    pub(crate) applied: watch::Receiver<LogIndex>,
    /// The number of snapshots installed.
    pub(crate) installed: watch::Receiver<u64>,
}

/// Returns the sink for applied batches and its receiving side. Callers are woken on the current runtime.
pub(crate) fn subscribe(store: &Store, incarnation: u32) -> (Arc<dyn ApplySink>, AppliedUpdates) {
    let waiters = Arc::new(ProposalWaiters::new(incarnation));
    let (sink, updates, batches) = connect(store.views().load().applied().0, waiters);
    tokio::spawn(settle(batches, updates.waiters.clone()));
    (Arc::new(sink), updates)
}

fn connect(
    applied: LogIndex,
    waiters: Arc<ProposalWaiters>,
) -> (BatchSink, AppliedUpdates, mpsc::UnboundedReceiver<AppliedBatch>) {
    let (batch_tx, batches) = mpsc::unbounded_channel();
    let (applied_tx, applied) = watch::channel(applied);
    let (installed_tx, installed) = watch::channel(0);
    let sink = BatchSink {
        waiters: waiters.clone(),
        batches: batch_tx,
        last_term: AtomicU64::new(0),
        applied: applied_tx,
        installed: installed_tx,
    };
    let updates = AppliedUpdates {
        waiters,
        applied,
        installed,
    };
    (sink, updates, batches)
}

struct BatchSink {
    waiters: Arc<ProposalWaiters>,
    batches: mpsc::UnboundedSender<AppliedBatch>,
    /// The term of the last forwarded batch. Only the single apply worker updates it, so there is no race.
    last_term: AtomicU64,
    applied: watch::Sender<LogIndex>,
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
        let is_new_term = Term(self.last_term.swap(batch.term.0, Ordering::Relaxed)) != batch.term;
        if batch.outcomes.is_empty() && !batch.skipped && !is_new_term {
            return;
        }
        // Unbounded but small: its outcomes have callers, and the proposer's queue bounds those.
        let _ = self.batches.send(batch);
    }

    fn may_await(&self, ticket: Ticket) -> bool {
        self.waiters.is_of_this_incarnation(ticket)
    }
}

/// Delivers the outcomes of each batch to their callers, in order.
async fn settle(mut batches: mpsc::UnboundedReceiver<AppliedBatch>, waiters: Arc<ProposalWaiters>) {
    while let Some(batch) = batches.recv().await {
        waiters.applied(batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: u64, term: u64) -> AppliedBatch {
        AppliedBatch {
            index: LogIndex(index),
            term: Term(term),
            outcomes: Vec::new(),
            skipped: false,
        }
    }

    /// Writes from other members wake no local task. A new term or a snapshot is forwarded to all waiting tasks.
    #[test]
    fn only_relevant_batches_are_forwarded() {
        let (sink, updates, mut batches) = connect(LogIndex(1), Arc::new(ProposalWaiters::new(1)));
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
