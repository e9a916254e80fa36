//! Shares the highest term that this member has written to its log.

use almadia_command::Term;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// The highest term submitted to the WAL, and so an upper bound on the terms voted in. Shared between clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct SavedTerm {
    term: Arc<AtomicU64>,
    raised: Arc<Notify>,
}

impl SavedTerm {
    /// Raises the term. Must be called before a vote is saved.
    pub(crate) fn raise(&self, term: Term) {
        self.term.fetch_max(term.0, Ordering::SeqCst);
        self.raised.notify_one();
    }

    /// Waits until the term may have increased since the last call. Supports only one waiter.
    pub(crate) async fn raised(&self) {
        self.raised.notified().await;
    }

    /// Stops confirming terms, because the member's next incarnation may vote in any term.
    pub(crate) fn end(&self) {
        self.raise(Term(u64::MAX));
    }

    pub(crate) fn get(&self) -> Term {
        Term(self.term.load(Ordering::SeqCst))
    }
}
