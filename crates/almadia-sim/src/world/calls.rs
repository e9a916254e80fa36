//! Counts a process's in-flight client calls and drains them before shutdown.
//!
//! This replaces a server's sockets: a process that is shutting down gracefully accepts no new calls.

use tokio::sync::watch;

#[doc(hidden)]
pub use self::CallGuard as UnderWay;

#[doc(hidden)]
pub use self::InFlightCalls as Calls;

#[derive(Clone, Copy, Debug, Default)]
struct CallCount {
    in_flight: usize,
    is_closed: bool,
}

/// The in-flight calls of one process. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct InFlightCalls(watch::Sender<CallCount>);

/// A guard for an in-flight call.
#[derive(Debug)]
pub struct CallGuard(watch::Sender<CallCount>);

impl InFlightCalls {
    /// Begins a call, unless the process is stopping.
    pub fn begin(&self) -> Option<CallGuard> {
        let is_taken = self.0.send_if_modified(|counted| {
            counted.in_flight += usize::from(!counted.is_closed);
            !counted.is_closed
        });
        is_taken.then(|| CallGuard(self.0.clone()))
    }

    /// Whether new calls are rejected.
    pub fn are_closed(&self) -> bool {
        self.0.borrow().is_closed
    }

    /// Rejects new calls and waits for in-flight calls to finish.
    pub async fn finish(&self) {
        self.0.send_modify(|counted| counted.is_closed = true);
        let mut counted = self.0.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = counted.wait_for(|counted| counted.in_flight == 0).await;
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.send_modify(|counted| counted.in_flight -= 1);
    }
}
