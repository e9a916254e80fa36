//! Tracks the entries that are committed but not applied, and bounds their size.
//!
//! Uncommitted entries do not count, because it may take a further entry to commit them.

use almadia_command::LogIndex;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Appends wait while more than this is committed but not applied.
const UNAPPLIED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Memory that openraft holds for an append until it is applied.
const APPEND_BYTES: usize = 512;

/// The appends since the start that are not completely applied.
#[derive(Debug, Default)]
pub(crate) struct UnappliedLog {
    state: Mutex<UnappliedState>,
    has_capacity: Notify,
}

#[derive(Debug, Default)]
struct UnappliedState {
    /// The last index and the size of each append, oldest first.
    uncommitted: VecDeque<(LogIndex, usize)>,
    committed: VecDeque<(LogIndex, usize)>,
    committed_bytes: usize,
    /// Entries up to this index need not be applied.
    abandoned: LogIndex,
    /// Whether an entry was skipped, so that no later one may be applied to the same state.
    is_skipping: bool,
}

impl UnappliedLog {
    pub(crate) fn appended(&self, last: LogIndex, bytes: usize) {
        self.state().uncommitted.push_back((last, bytes + APPEND_BYTES));
    }

    pub(crate) fn truncated(&self, keep: LogIndex) {
        self.state().uncommitted.retain(|(last, _)| *last <= keep);
    }

    pub(crate) fn committed(&self, index: LogIndex) {
        let mut state = self.state();
        while let Some(append) = pop_up_to(&mut state.uncommitted, index) {
            state.committed.push_back(append);
            state.committed_bytes += append.1;
        }
    }

    /// Records that entries or a snapshot have been applied up to `index`.
    pub(crate) fn applied(&self, index: LogIndex) {
        let mut state = self.state();
        let was_full = state.committed_bytes >= UNAPPLIED_BYTES_MAX;
        while pop_up_to(&mut state.uncommitted, index).is_some() {}
        while let Some((_, bytes)) = pop_up_to(&mut state.committed, index) {
            state.committed_bytes -= bytes;
        }
        drop(state);
        if was_full {
            self.has_capacity.notify_waiters();
        }
    }

    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.state().uncommitted.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.state().committed_bytes
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.bytes() < UNAPPLIED_BYTES_MAX
    }

    pub(crate) async fn wait_for_capacity(&self) {
        while !self.has_capacity() {
            let notified = self.has_capacity.notified();
            if !self.has_capacity() {
                notified.await;
            }
        }
    }

    /// Allows the applier to skip the entries up to `index` instead of waiting for memory. A snapshot must replace them,
    /// or openraft must not be running.
    pub(crate) fn abandon(&self, index: LogIndex) {
        let mut state = self.state();
        state.abandoned = state.abandoned.max(index);
    }

    pub(crate) fn is_abandoned(&self, index: LogIndex) -> bool {
        index <= self.state().abandoned
    }

    pub(crate) fn start_skipping(&self) {
        self.state().is_skipping = true;
    }

    pub(crate) fn is_skipping(&self) -> bool {
        self.state().is_skipping
    }

    /// Ends the skipping, because the next entry follows the store's state again.
    pub(crate) fn resume(&self) {
        let mut state = self.state();
        (state.abandoned, state.is_skipping) = (LogIndex(0), false);
    }

    fn state(&self) -> MutexGuard<'_, UnappliedState> {
        self.state.lock().expect("no panic while the state is locked")
    }
}

fn pop_up_to(appends: &mut VecDeque<(LogIndex, usize)>, index: LogIndex) -> Option<(LogIndex, usize)> {
    appends.front().filter(|(last, _)| *last <= index)?;
    appends.pop_front()
}
