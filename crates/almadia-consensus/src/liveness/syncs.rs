//! Tracks the WAL writes that are not synced yet, and bounds their size.
//!
//! The WAL completes writes in order, on its own thread. The age of a write in progress is sampled on the runtime, at
//! least once per heartbeat.

use super::floor::LatencyFloor;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The reported sync latency is the maximum over the current and previous window of this length.
const LATENCY_WINDOW: Duration = Duration::from_secs(3);

/// The queue of unsynced writes.
#[derive(Debug, Default)]
pub(crate) struct SyncMonitor {
    state: Mutex<SyncQueue>,
    has_capacity: Notify,
}

#[derive(Debug, Default)]
struct SyncQueue {
    /// When each write was submitted, and its size, oldest first.
    writes: VecDeque<(Instant, usize)>,
    bytes: usize,
    submitted_bytes: u64,
    /// Appends wait at this size, because unsynced entries are held in memory. Otherwise the memory of a leader with a
    /// slow disk would grow without bound while its followers commit.
    bytes_max: Option<usize>,
    /// Whether openraft is blocked on the sync of a vote or truncation, and therefore processes no messages.
    is_blocking: bool,
    window_started_at: Option<Instant>,
    /// The longest sampled wait in the previous window and in the current one.
    peaks: [Duration; 2],
    latencies: LatencyFloor<64>,
}

impl SyncQueue {
    fn has_capacity(&self) -> bool {
        self.bytes_max.is_none_or(|bytes_max| self.bytes < bytes_max) && !self.is_blocking
    }
}

impl SyncMonitor {
    /// Limits the size of the unsynced writes.
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        self.change(|queue| queue.bytes_max = Some(bytes));
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.queue().bytes_max.unwrap_or(usize::MAX)
    }

    /// Records a write. Call it before the WAL can complete the write.
    pub(crate) fn submitted(&self, bytes: usize) {
        let mut queue = self.queue();
        queue.writes.push_back((Instant::now(), bytes));
        queue.bytes += bytes;
        queue.submitted_bytes += bytes as u64;
    }

    /// The size of all writes since the start.
    pub(crate) fn submitted_bytes(&self) -> u64 {
        self.queue().submitted_bytes
    }

    /// Records that the oldest write is synced, or has failed. It reads the clock of the current runtime.
    pub(crate) fn completed(&self) {
        self.change(|queue| {
            if let Some((submitted_at, bytes)) = queue.writes.pop_front() {
                queue.bytes -= bytes;
                queue.latencies.record(submitted_at.elapsed());
            }
        });
    }

    /// The latency of the fastest recent write.
    pub(crate) fn latency_min(&self) -> Duration {
        self.queue().latencies.get()
    }

    /// Runs a write and marks openraft as blocked until it completes.
    pub(crate) async fn blocking<T>(&self, write: impl Future<Output = T>) -> T {
        self.submitted(0);
        self.queue().is_blocking = true;
        let result = write.await;
        self.completed();
        self.change(|queue| queue.is_blocking = false);
        result
    }

    /// Returns whether openraft is currently blocked on the disk.
    pub(crate) fn is_blocking(&self) -> bool {
        self.queue().is_blocking
    }

    /// Whether more entries may be appended now.
    pub(crate) fn has_capacity(&self) -> bool {
        self.queue().has_capacity()
    }

    /// Waits until more entries may be appended.
    pub(crate) async fn wait_for_capacity(&self) {
        while !self.has_capacity() {
            let notified = pin!(self.has_capacity.notified());
            if !self.has_capacity() {
                notified.await;
            }
        }
    }

    /// Returns the age of the oldest unsynced write and the recent maximum of that age.
    pub(crate) fn sample(&self) -> (Duration, Duration) {
        let (mut queue, now) = (self.queue(), Instant::now());
        let age = queue.writes.front().map_or(Duration::ZERO, |(at, _)| now - *at);
        if now - *queue.window_started_at.get_or_insert(now) >= LATENCY_WINDOW {
            queue.window_started_at = Some(now);
            queue.peaks = [queue.peaks[1], Duration::ZERO];
        }
        queue.peaks[1] = queue.peaks[1].max(age);
        (age, queue.peaks[0].max(queue.peaks[1]))
    }

    fn change(&self, change: impl FnOnce(&mut SyncQueue)) {
        let mut queue = self.queue();
        let was_full = !queue.has_capacity();
        change(&mut queue);
        drop(queue);
        if was_full {
            self.has_capacity.notify_waiters();
        }
    }

    fn queue(&self) -> MutexGuard<'_, SyncQueue> {
        self.state.lock().expect("no panic while the queue is locked")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn slow_sync_affects_latency_for_one_to_two_windows() {
        let syncs = SyncMonitor::default();
        syncs.submitted(1);
        advance(SECOND).await;
        syncs.submitted(1);
        advance(SECOND).await;
        assert_eq!(syncs.sample(), (2 * SECOND, 2 * SECOND));
        syncs.completed();
        assert_eq!(syncs.sample(), (SECOND, 2 * SECOND));
        syncs.completed();
        advance(LATENCY_WINDOW).await;
        assert_eq!(syncs.sample(), (Duration::ZERO, 2 * SECOND));
        advance(LATENCY_WINDOW).await;
        assert_eq!(syncs.sample(), (Duration::ZERO, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn appends_wait_while_the_queue_is_full() {
        let syncs = SyncMonitor::default();
        syncs.submitted(1);
        syncs.submitted(99);
        syncs.set_bytes_max(100);
        let mut waiting = pin!(syncs.wait_for_capacity());
        assert!(waiting.as_mut().now_or_never().is_none());
        syncs.completed();
        assert!(waiting.now_or_never().is_some());
    }
}
