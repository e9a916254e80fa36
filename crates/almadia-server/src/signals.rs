//! Handles SIGTERM and SIGINT: the first signal stops gracefully, and the second exits immediately.

use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::{info, warn};

/// Exit code after a second signal, following the shell convention for SIGINT.
const INTERRUPTED: i32 = 130;

/// A request to stop, which many tasks can await.
#[derive(Clone, Debug)]
pub struct Stop {
    requested: watch::Receiver<bool>,
}

/// A handle for requesting a stop.
#[derive(Clone, Debug)]
pub struct StopHandle {
    request: watch::Sender<bool>,
}

impl Stop {
    /// Creates a stop request that is triggered through the returned handle.
    pub fn by_hand() -> (StopHandle, Self) {
        let (request, requested) = watch::channel(false);
        (StopHandle { request }, Self { requested })
    }

    /// Creates a stop request that is triggered by a signal. A second signal exits the process immediately.
    ///
    /// # Errors
    /// Fails if the signal handlers cannot be installed.
    pub fn by_signal() -> io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (handle, stop) = Self::by_hand();
        tokio::spawn(async move {
            let mut next = async || {
                tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                }
            };
            let signal = next().await;
            info!(signal, "received signal; shutting down");
            handle.request();
            let signal = next().await;
            warn!(signal, "received a second signal; exiting immediately");
            std::process::exit(INTERRUPTED);
        });
        Ok(stop)
    }

    /// Returns true once the stop was requested.
    pub fn is_requested(&self) -> bool {
        *self.requested.borrow()
    }

    /// Waits until a stop is requested.
    pub async fn requested(&self) {
        let mut requested = self.requested.clone();
        if requested.wait_for(|requested| *requested).await.is_err() {
            // The handle is gone: no request can follow.
            std::future::pending::<()>().await;
        }
    }
}

impl From<watch::Receiver<bool>> for Stop {
    fn from(requested: watch::Receiver<bool>) -> Self {
        Self { requested }
    }
}

impl From<Stop> for watch::Receiver<bool> {
    fn from(stop: Stop) -> Self {
        stop.requested
    }
}

impl StopHandle {
    /// Requests the stop.
    pub fn request(&self) {
        self.request.send_replace(true);
    }
}
