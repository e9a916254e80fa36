//! Shares one log throttle among the tasks of a listener or dialer.
//!
//! A rejected peer reconnects twenty times a second, and a misconfigured client may do the same.

use almadia_pacing::LogThrottle;
use std::sync::Mutex;
use tokio::time::Instant;

/// Maximum number of tracked messages. At the limit, the throttle is reset.
const REMEMBERED_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct SharedLogThrottle(Mutex<LogThrottle<String>>);

impl Default for SharedLogThrottle {
    fn default() -> Self {
        Self(Mutex::new(LogThrottle::new(REMEMBERED_MAX)))
    }
}

impl SharedLogThrottle {
    /// See [`LogThrottle::is_due`].
    pub(crate) fn is_due(&self, message: &str) -> bool {
        let mut throttle = self.0.lock().expect("no task panics while it logs");
        throttle.is_due(message, Instant::now())
    }
}
