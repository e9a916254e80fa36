//! Wakes the watch dispatch task without blocking.

use std::fmt;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Poll, Waker};

/// Signals that there may be work. Notifications sent before the task runs are coalesced.
#[derive(Default)]
pub(super) struct Notifier(Mutex<NotifierState>);

#[derive(Default)]
struct NotifierState {
    is_rung: bool,
    is_removed: bool,
    sleeper: Option<Waker>,
}

impl Notifier {
    fn state(&self) -> MutexGuard<'_, NotifierState> {
        self.0.lock().expect("no task panics while holding the notifier")
    }

    /// Wakes the waiting task, or the next one that waits.
    pub(super) fn ring(&self) {
        let sleeper = {
            let mut state = self.state();
            state.is_rung = true;
            state.sleeper.take()
        };
        if let Some(sleeper) = sleeper {
            sleeper.wake();
        }
    }

    /// Closes the notifier.
    pub(super) fn remove(&self) {
        self.state().is_removed = true;
        self.ring();
    }

    /// Waits for a notification. Returns false once the notifier is closed.
    pub(super) async fn wait(&self) -> bool {
        std::future::poll_fn(|context| {
            let mut state = self.state();
            if state.is_removed {
                return Poll::Ready(false);
            }
            if std::mem::take(&mut state.is_rung) {
                return Poll::Ready(true);
            }
            state.sleeper = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl fmt::Debug for Notifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notifier").finish_non_exhaustive()
    }
}

/// Yields to other tasks once.
pub(super) async fn rest() {
    let mut has_rested = false;
    let resting = std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_rested, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    pin!(resting).await;
}
