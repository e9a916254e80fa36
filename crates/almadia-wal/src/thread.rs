//! Runs the writer on a thread of its own, in production.
//!
//! It sleeps while there is nothing to write. Only a full disk is checked again after a while.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::WalError;
use crate::writer::Writer;

/// Interval for polling a full disk for free space, unless maintenance provides a spare first.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Handle to the WAL thread.
#[derive(Debug)]
pub struct WalThread {
    thread: JoinHandle<Result<(), WalError>>,
}

impl WalThread {
    /// Waits until the thread has ended: all handles dropped or the log closed, and the queue written. Returns the error that stopped it,
    /// if any.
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
            if !writer.step()?
                && writer.waits_for_room()
                && !writer.shared.wait_for_space(SPACE_POLL_INTERVAL)
            {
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
