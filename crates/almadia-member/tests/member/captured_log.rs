//! Captures the log messages of the members of one test.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The log output of the test's thread. Uses a global subscriber, because with per-thread subscribers another test
/// could disable a message for all threads.
pub struct CapturedLog;

impl std::io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl CapturedLog {
    /// Starts capturing, and discards this thread's earlier output.
    pub fn start() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            let subscriber = tracing_subscriber::fmt()
                .with_ansi(false)
                .with_writer(|| CapturedLog);
            tracing::subscriber::set_global_default(subscriber.finish()).unwrap();
            // Another test may have reached a message first, while there was no subscriber.
            tracing::callsite::rebuild_interest_cache();
        });
        LOG.take();
        Self
    }

    pub fn text(&self) -> String {
        String::from_utf8(LOG.with_borrow(Vec::clone)).unwrap()
    }

    #[track_caller]
    pub fn expect_line(&self, words: &[&str]) {
        let text = self.text();
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        assert!(text.lines().any(has_all), "no line has {words:?}:\n{text}");
    }
}
