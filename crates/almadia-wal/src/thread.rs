//! Runs the writer on a dedicated thread in production.
//!
//! The thread sleeps while idle, and polls only when the disk is full.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::WalError;
use crate::writer::Writer;

/// Interval for polling a full disk for free space, unless maintenance provides a spare first.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a commit hint waits for the next group to carry it, which saves a wake-up and a write.
const HINT_DELAY: Duration = Duration::from_millis(1);

/// Handle to the WAL thread.
#[derive(Debug)]
pub struct WalThread {
    thread: JoinHandle<Result<(), WalError>>,
}

impl WalThread {
    /// Waits for the thread to drain the queue and exit, which it does when the log is closed or all handles are
    /// dropped. Returns the error that stopped it, if any.
    pub fn join(self) -> Result<(), WalError> {
        self.thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Starts the thread `wal`. It ends when the log is closed or fails.
pub fn spawn_thread(mut writer: Writer) -> io::Result<WalThread> {
    let run = move || {
        while writer.has_work() || writer.shared.wait(writer.stored_hint()) {
            let has_written = writer.step()?;
            if has_written && !writer.has_unfinished_requests() {
                writer.shared.wait_for_request(HINT_DELAY);
            } else if writer.waits_for_room() && !writer.shared.wait_for_space(SPACE_POLL_INTERVAL) {
                // The log closes. Waiting calls were never acknowledged, and now return an error.
                return Ok(());
            }
        }
        // The log has closed: the last step stores and syncs the committed hint.
        writer.step().map(drop)
    };
    let thread = std::thread::Builder::new().name("wal".into()).spawn(run)?;
    Ok(WalThread { thread })
}
