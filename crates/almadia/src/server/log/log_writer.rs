//! Writes log messages on background threads, so that a blocked output cannot stall the member.
//!
//! A message is dropped and counted if its write fails or the queue is full, so logging never fails. Only error-level
//! messages block the caller, for at most [`PATIENCE`].

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of bytes queued per output. Further messages are dropped.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Timeout for flushing an error-level message, which often directly precedes process exit. After a timeout, callers
/// stop waiting until the output makes progress.
const PATIENCE: Duration = Duration::from_millis(50);

/// Retry interval when a non-blocking output is full.
const FULL_PAUSE: Duration = Duration::from_millis(20);

/// Interval between checks whether the log file was renamed or deleted.
const FILE_CHECKED: Duration = Duration::from_secs(1);

/// An asynchronous writer for one log output. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogWriter(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified when a message is queued, written or dropped.
    changed: Condvar,
    lost: AtomicU64,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of messages added so far, and the number of those that were written or dropped.
    put: u64,
    done: u64,
    /// Whether a caller has timed out waiting for this output since it last made progress.
    is_stuck: bool,
}

impl LogWriter {
    /// Starts a thread that writes to `sink`; reports about lost messages use `name`.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn start(name: String, sink: impl Write + Send + 'static) -> io::Result<Self> {
        let log_writer = Self(Arc::default());
        let shared = log_writer.0.clone();
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || shared.write_all(&name, sink))?;
        Ok(log_writer)
    }

    /// Queues a message.
    pub fn put(&self, message: &[u8]) {
        let mut queue = self.0.queue();
        if queue.bytes + message.len() > WAITING_BYTES_MAX {
            drop(queue);
            self.0.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.bytes += message.len();
        queue.put += 1;
        queue.messages.push_back(message.to_owned());
        drop(queue);
        self.0.changed.notify_all();
    }

    /// Flushes the queue, with the same timeout as for an error message.
    pub fn settle(&self) {
        if !self.0.queue().is_stuck {
            self.flush(PATIENCE);
        }
    }

    /// Waits until all queued messages are written or dropped, or the timeout expires.
    pub fn flush(&self, patience: Duration) {
        let queue = self.0.queue();
        let upto = queue.put;
        let waited = self
            .0
            .changed
            .wait_timeout_while(queue, patience, |queue| queue.done < upto);
        let (mut queue, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.is_stuck = timeout.timed_out();
    }

    /// Returns the number of dropped messages.
    pub fn lost(&self) -> u64 {
        self.0.lost.load(Ordering::Relaxed)
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the writer thread's main loop until the process exits.
    fn write_all(&self, name: &str, mut sink: impl Write) {
        let (mut reported, mut is_torn) = (0, false);
        loop {
            let mut message = self.next();
            if is_torn {
                message.insert(0, b'\n');
            }
            let (written, is_whole) = write(&mut sink, &message);
            // Before the waiting callers continue.
            if is_whole {
                is_torn = false;
            } else {
                is_torn |= written > 0;
                self.lost.fetch_add(1, Ordering::Relaxed);
            }
            let is_empty = self.done();
            let lost = self.lost.load(Ordering::Relaxed);
            if is_whole && is_empty && lost > reported {
                tracing::warn!(
                    output = name,
                    messages = lost - reported,
                    "dropped log messages because the log output was blocked or failed"
                );
                reported = lost;
            }
        }
    }

    fn next(&self) -> Vec<u8> {
        let waited = self
            .changed
            .wait_while(self.queue(), |queue| queue.messages.is_empty());
        let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
        let message = queue.messages.pop_front().expect("it was waited for");
        queue.bytes -= message.len();
        message
    }

    /// Counts one message as written or dropped, and returns whether the queue is empty.
    fn done(&self) -> bool {
        let mut queue = self.queue();
        queue.done += 1;
        queue.is_stuck = false;
        let is_empty = queue.messages.is_empty();
        drop(queue);
        self.changed.notify_all();
        is_empty
    }
}

/// Returns the number of bytes written, and whether the whole message was written.
fn write(sink: &mut impl Write, message: &[u8]) -> (usize, bool) {
    let mut written = 0;
    while written < message.len() {
        match sink.write(&message[written..]) {
            Ok(0) => return (written, false),
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // Another process that shares the pipe may have made it non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(FULL_PAUSE),
            Err(_) => return (written, false),
        }
    }
    (written, sink.flush().is_ok())
}

/// An append-only log file that is recreated if it is deleted or renamed.
pub struct LogFile {
    path: PathBuf,
    file: File,
    checked: Instant,
}

impl LogFile {
    /// Opens or creates the file.
    ///
    /// # Errors
    /// Returns the I/O error.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: File::options().create(true).append(true).open(path)?,
            checked: Instant::now(),
        })
    }

    fn has_its_name(&self) -> bool {
        let place = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
        let own = self.file.metadata().map(place);
        matches!((own, std::fs::metadata(&self.path).map(place)), (Ok(own), Ok(named)) if own == named)
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.checked.elapsed() >= FILE_CHECKED {
            self.checked = Instant::now();
            if !self.has_its_name()
                && let Ok(anew) = Self::open(&self.path)
            {
                *self = anew;
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};

    /// A writer that blocks until the test supplies the result of each write.
    struct ScriptedWriter {
        asked: Sender<Vec<u8>>,
        answers: Receiver<io::Result<usize>>,
    }

    impl Write for ScriptedWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.asked.send(bytes.to_owned());
            self.answers.recv().unwrap_or(Ok(bytes.len()))
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn scripted_writer() -> (LogWriter, Receiver<Vec<u8>>, Sender<io::Result<usize>>) {
        let (asked, asks) = channel();
        let (answer, answers) = channel();
        let log_writer = LogWriter::start("test".to_owned(), ScriptedWriter { asked, answers }).unwrap();
        (log_writer, asks, answer)
    }

    /// Memory must stay bounded, and callers must not wait repeatedly.
    #[test]
    fn blocked_output_drops_and_counts_messages() {
        let (log_writer, asks, answer) = scripted_writer();
        log_writer.put(b"first");
        assert_eq!(asks.recv().unwrap(), b"first");
        let message = vec![b'x'; WAITING_BYTES_MAX / 4];
        for _ in 0..6 {
            log_writer.put(&message);
        }
        assert_eq!(log_writer.lost(), 2);
        log_writer.settle();
        assert!(log_writer.0.queue().is_stuck, "an error was waited for, once");
        drop(answer);
        log_writer.flush(Duration::from_secs(60));
        assert_eq!((asks.try_iter().count(), log_writer.lost()), (4, 2));
        assert!(!log_writer.0.queue().is_stuck);
    }

    /// A line that a full disk has truncated must not corrupt the next one.
    #[test]
    fn failed_write_loses_only_that_message() {
        let (log_writer, asks, answer) = scripted_writer();
        for message in ["one\n", "two\n", "three\n"] {
            log_writer.put(message.as_bytes());
        }
        for result in [
            Ok(2),
            Err(ErrorKind::StorageFull.into()),
            Err(ErrorKind::StorageFull.into()),
            Err(ErrorKind::Interrupted.into()),
        ] {
            answer.send(result).unwrap();
        }
        drop(answer);
        log_writer.flush(Duration::from_secs(60));
        let asked: Vec<String> = asks
            .try_iter()
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .collect();
        assert_eq!(asked, ["one\n", "e\n", "\ntwo\n", "\nthree\n", "\nthree\n"]);
        assert_eq!(log_writer.lost(), 2);
    }

    #[test]
    fn rotated_file_is_recreated() {
        let directory = tempfile::tempdir().unwrap();
        let [path, moved] = ["log", "log.1"].map(|name| directory.path().join(name));
        let mut log = LogFile::open(&path).unwrap();
        log.write_all(b"one").unwrap();
        std::fs::rename(&path, &moved).unwrap();
        log.checked = Instant::now().checked_sub(FILE_CHECKED).unwrap();
        log.write_all(b"two").unwrap();
        let text = |path| std::fs::read_to_string(path).unwrap();
        assert_eq!((text(&moved), text(&path)), ("one".to_owned(), "two".to_owned()));
    }
}
