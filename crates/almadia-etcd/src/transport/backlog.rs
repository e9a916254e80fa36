//! Limits the memory used by watch responses that are buffered but not yet sent.
//!
//! HTTP/2 buffers up to about 100 KiB per stream, which adds up with thousands of stalled clients. While the total
//! exceeds its memory budget, a stream may produce a frame only after nearly all of its earlier frames are written.

use almadia_store::{MemoryConsumer, MemoryPlan};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll};

/// Frame sizes for large responses: the default, and the size under memory pressure.
const FRAME_BYTES: usize = 32 * 1024;
const SHORT_FRAME_BYTES: usize = 8 * 1024;

/// Per-stream backlog that is always allowed and excluded from the total, so small events avoid the shared counter.
const OWN_BYTES_MAX: u64 = 4 * 1024;

/// Per-frame memory overhead in this module and in the HTTP/2 send queue.
const FRAME_OVERHEAD_BYTES: u64 = 384;

/// The backlog of all watch streams of a member.
#[derive(Debug, Default)]
pub(crate) struct TotalBacklog(AtomicU64);

/// The backlog of one stream.
#[derive(Debug)]
pub(crate) struct Backlog {
    counts: Arc<BacklogState>,
    total_bytes_max: u64,
}

#[derive(Debug)]
struct BacklogState {
    total: Arc<TotalBacklog>,
    own_bytes: AtomicU64,
    is_waiting: AtomicBool,
    stream: AtomicWaker,
}

/// A frame's bytes, counted until the connection drops them.
struct CountedFrame {
    bytes: Vec<u8>,
    counts: Arc<BacklogState>,
    is_in_total: bool,
}

impl Backlog {
    /// Creates a stream's backlog, with limits from the memory plan.
    pub(crate) fn new(total: Arc<TotalBacklog>, plan: MemoryPlan) -> Self {
        Self {
            counts: Arc::new(BacklogState {
                total,
                own_bytes: AtomicU64::new(0),
                is_waiting: AtomicBool::new(false),
                stream: AtomicWaker::new(),
            }),
            total_bytes_max: plan.bytes(MemoryConsumer::WatchFrames),
        }
    }

    /// Polls until the stream may produce a frame, and returns its size. A stream never waits for other clients.
    pub(crate) fn poll_frame_bytes(&self, context: &Context<'_>) -> Poll<usize> {
        let counts = &self.counts;
        if counts.total.0.load(SeqCst) <= self.total_bytes_max {
            return Poll::Ready(FRAME_BYTES);
        }
        counts.stream.register(context.waker());
        counts.is_waiting.store(true, SeqCst);
        if counts.own_bytes.load(SeqCst) > OWN_BYTES_MAX {
            return Poll::Pending;
        }
        counts.is_waiting.store(false, SeqCst);
        Poll::Ready(SHORT_FRAME_BYTES)
    }

    /// Wraps `bytes` in a frame that counts towards the backlog until it is dropped.
    pub(crate) fn count(&self, bytes: Vec<u8>) -> Bytes {
        let memory = memory_of(&bytes);
        let is_in_total = self.counts.own_bytes.fetch_add(memory, SeqCst) + memory > OWN_BYTES_MAX;
        if is_in_total {
            self.counts.total.0.fetch_add(memory, SeqCst);
        }
        Bytes::from_owner(CountedFrame {
            bytes,
            counts: self.counts.clone(),
            is_in_total,
        })
    }
}

fn memory_of(bytes: &Vec<u8>) -> u64 {
    bytes.capacity() as u64 + FRAME_OVERHEAD_BYTES
}

impl AsRef<[u8]> for CountedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for CountedFrame {
    fn drop(&mut self) {
        let (memory, counts) = (memory_of(&self.bytes), &self.counts);
        if self.is_in_total {
            counts.total.0.fetch_sub(memory, SeqCst);
        }
        counts.own_bytes.fetch_sub(memory, SeqCst);
        if counts.is_waiting.load(SeqCst) && counts.is_waiting.swap(false, SeqCst) {
            counts.stream.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    #[test]
    fn over_budget_stream_waits_only_for_its_own_client() {
        let (total, context) = (Arc::<TotalBacklog>::default(), Context::from_waker(Waker::noop()));
        let [stalled, healthy] = [(); 2].map(|()| Backlog::new(total.clone(), MemoryPlan::new(0)));
        let mut unread = Vec::new();
        while let Poll::Ready(bytes) = stalled.poll_frame_bytes(&context) {
            unread.push(stalled.count(vec![0; bytes]));
            assert!((unread.len() * FRAME_BYTES) as u64 <= stalled.total_bytes_max);
        }
        assert_eq!(healthy.poll_frame_bytes(&context), Poll::Ready(SHORT_FRAME_BYTES));
        let frame = healthy.count(vec![0; SHORT_FRAME_BYTES]);
        assert!(healthy.poll_frame_bytes(&context).is_pending());
        drop(frame);
        assert!(healthy.poll_frame_bytes(&context).is_ready());
        drop(unread);
        assert_eq!(total.0.load(SeqCst), 0);
        assert_eq!(stalled.poll_frame_bytes(&context), Poll::Ready(FRAME_BYTES));
    }
}
