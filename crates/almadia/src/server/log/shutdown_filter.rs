//! Drops openraft's log messages once the member is stopping.
//!
//! openraft's tasks end in no particular order, and each logs an error when it finds a channel closed. The member
//! reports real failures of its WAL and of Raft itself.

use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

pub(crate) struct ShutdownFilter {
    is_stopping: AtomicBool,
}

impl ShutdownFilter {
    pub(super) const fn new() -> Self {
        Self {
            is_stopping: AtomicBool::new(false),
        }
    }

    pub(crate) fn begin(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl<S: Subscriber> Layer<S> for &'static ShutdownFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        !(self.is_stopping.load(Ordering::Relaxed) && event.metadata().target().starts_with("openraft"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn only_openraft_is_muted_during_shutdown() {
        static FILTER: ShutdownFilter = ShutdownFilter::new();
        let file = tempfile::NamedTempFile::new().unwrap();
        let output = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        tracing::subscriber::with_default(output.finish().with(&FILTER), || {
            for phase in ["running", "stopping"] {
                tracing::error!(target: "openraft::core", "raft {phase}");
                tracing::error!("own {phase}");
                FILTER.begin();
            }
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        let found = ["raft running", "raft stopping", "own stopping"].map(|text| log.contains(text));
        assert_eq!(found, [true, false, true]);
    }
}
