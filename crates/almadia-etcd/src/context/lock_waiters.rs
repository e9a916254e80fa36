//! Holds the state that the lock and campaign calls of one member share.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time that a response or a shutdown waits for the deletion of a waiter's key.
pub(crate) const CLEANUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Maximum number of remembered grants. Repeating the call of an older one costs a write.
const GRANTS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct LockWaiters {
    /// Has one receiver for each waiter.
    running: watch::Sender<()>,
    /// The mod revisions of the keys that were last granted, oldest first.
    grants: Mutex<VecDeque<i64>>,
}

impl LockWaiters {
    /// Counts a waiter until the result is dropped.
    pub(crate) fn register(&self) -> watch::Receiver<()> {
        self.running.subscribe()
    }

    /// Gives the waiters of a stopping member time to delete their keys.
    pub(crate) async fn drain(&self) {
        let _ = tokio::time::timeout(CLEANUP_WAIT_MAX, self.running.closed()).await;
    }

    pub(crate) fn note_grant(&self, mod_revision: i64) {
        let mut grants = self.grants();
        if grants.len() == GRANTS_MAX {
            grants.pop_front();
        }
        grants.push_back(mod_revision);
    }

    /// Returns true only if the call that wrote this revision has succeeded, so that it never deletes its key.
    pub(crate) fn was_granted(&self, mod_revision: i64) -> bool {
        self.grants().contains(&mod_revision)
    }

    fn grants(&self) -> MutexGuard<'_, VecDeque<i64>> {
        self.grants
            .lock()
            .expect("no task panics while holding the grants")
    }
}
