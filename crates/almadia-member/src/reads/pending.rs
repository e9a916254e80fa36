//! Queues the reads awaiting confirmation in arrival order.
//!
//! All reads have the same timeout, so their deadlines are sorted and a single timer is enough.

use crate::member::ReadError;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Maximum number of waiting reads; further reads fail with "too many requests".
const READS_MAX: usize = 64 * 1024;

type ReadResult = Result<(), ReadError>;

/// A position in the read queue, which covers all reads that arrived before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watermark(u64);

pub(super) struct PendingReads {
    pub(super) timeout: Duration,
    queue: Mutex<PendingReadsState>,
}

#[derive(Default)]
struct PendingReadsState {
    reads: VecDeque<(Instant, oneshot::Sender<ReadResult>)>,
    /// The number of reads that have left the queue.
    completed: u64,
    /// The number of reads that have arrived since the last round began.
    arrived: usize,
    is_closed: bool,
}

impl PendingReads {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            queue: Mutex::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.queue().reads.len()
    }

    /// Adds a read. Also returns whether it is the first for the next round.
    pub(super) fn push(&self) -> Result<(oneshot::Receiver<ReadResult>, bool), ReadError> {
        let ((tx, rx), deadline) = (oneshot::channel(), Instant::now() + self.timeout);
        let mut queue = self.queue();
        if queue.is_closed {
            return Err(ReadError::Stopped);
        }
        if queue.reads.len() >= READS_MAX {
            return Err(ReadError::Busy);
        }
        queue.reads.push_back((deadline, tx));
        queue.arrived += 1;
        Ok((rx, queue.arrived == 1))
    }

    /// Starts a round. Returns the watermark of the reads that it covers, and the number of new reads.
    pub(super) fn begin_round(&self) -> (Watermark, usize) {
        let mut queue = self.queue();
        (
            Watermark(queue.completed + queue.reads.len() as u64),
            std::mem::take(&mut queue.arrived),
        )
    }

    /// Returns true if a caller is still waiting for a read before the watermark.
    pub(super) fn is_awaited(&self, reads: Watermark) -> bool {
        let queue = self.queue();
        queue
            .reads
            .iter()
            .take(queue.count_below(reads))
            .any(|(_, tx)| !tx.is_closed())
    }

    pub(super) fn complete(&self, reads: Watermark, result: ReadResult) {
        let completed: Vec<_> = {
            let mut queue = self.queue();
            let count = queue.count_below(reads);
            queue.completed += count as u64;
            queue.reads.drain(..count).collect()
        };
        for (_, tx) in completed {
            let _ = tx.send(result.clone());
        }
    }

    /// Fails each read when its deadline passes. Never returns.
    pub(super) async fn expire(&self) {
        loop {
            let now = Instant::now();
            let (expired, next) = {
                let queue = self.queue();
                let count = queue
                    .reads
                    .iter()
                    .take_while(|(deadline, _)| *deadline <= now)
                    .count();
                let next = queue
                    .reads
                    .get(count)
                    .map_or(now + self.timeout, |(deadline, _)| *deadline);
                (Watermark(queue.completed + count as u64), next)
            };
            self.complete(expired, Err(ReadError::TimedOut));
            tokio::time::sleep_until(next).await;
        }
    }

    /// Fails all pending and future reads.
    pub(super) fn close(&self) {
        self.queue().is_closed = true;
        self.complete(self.begin_round().0, Err(ReadError::Stopped));
    }

    fn queue(&self) -> MutexGuard<'_, PendingReadsState> {
        self.queue.lock().expect("no panic while the reads are locked")
    }
}

impl PendingReadsState {
    fn count_below(&self, watermark: Watermark) -> usize {
        watermark.0.saturating_sub(self.completed) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(7);

    #[test]
    fn round_confirms_only_reads_that_arrived_before_it() {
        let pending = PendingReads::new(TIMEOUT);
        let [(mut first, slow), (mut second, fast), (mut third, _)] =
            [(); 3].map(|()| (pending.push().unwrap().0, pending.begin_round().0));
        pending.complete(fast, Ok(()));
        assert!(!pending.is_awaited(slow));
        pending.complete(slow, Ok(()));
        assert_eq!((first.try_recv(), second.try_recv()), (Ok(Ok(())), Ok(Ok(()))));
        pending.close();
        assert_eq!(third.try_recv(), Ok(Err(ReadError::Stopped)));
        assert_eq!(pending.push().err(), Some(ReadError::Stopped));
    }

    #[tokio::test(start_paused = true)]
    async fn each_read_expires_at_its_own_deadline() {
        let pending = PendingReads::new(TIMEOUT);
        let read = async |delay| {
            tokio::time::sleep(Duration::from_secs(delay)).await;
            let started_at = Instant::now();
            assert_eq!(pending.push().unwrap().0.await, Ok(Err(ReadError::TimedOut)));
            assert_eq!(started_at.elapsed(), TIMEOUT);
        };
        tokio::select! {
            () = pending.expire() => unreachable!(),
            _ = async { tokio::join!(read(1), read(3), read(30)) } => {}
        }
    }
}
