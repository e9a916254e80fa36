//! Bounds the bytes of watch responses that connections have not written yet.
//!
//! HTTP/2 buffers up to about 100 KiB for each stream, which thousands of clients that do not read would multiply. While all streams
//! together are above their share of the memory budget, each one gets its next frame only when nearly all earlier ones are written.

use almadia_store::{MemoryPlan, MemoryShare};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll};

/// Bytes of a frame with a part of a large response, normally and while memory is short.
const FRAME_BYTES: usize = 32 * 1024;
const SHORT_FRAME_BYTES: usize = 8 * 1024;

/// A stream's own backlog up to this size is always allowed and counts nowhere else: small events touch no shared counter.
const OWN_BYTES_MAX: u64 = 4 * 1024;

/// The memory of a frame beside its bytes, here and in HTTP/2's queue.
const FRAME_OVERHEAD_BYTES: u64 = 384;

/// The backlog of all watch streams of a member.
#[derive(Debug, Default)]
pub(crate) struct TotalBacklog(AtomicU64);

/// The backlog of one stream.
#[derive(Debug)]
pub(crate) struct Backlog {
    counts: Arc<Counts>,
    total_bytes_max: u64,
}

#[derive(Debug)]
struct Counts {
    total: Arc<TotalBacklog>,
    own_bytes: AtomicU64,
    is_waiting: AtomicBool,
    stream: AtomicWaker,
}

/// A frame's bytes, counted until the connection drops them.
struct CountedFrame {
    bytes: Vec<u8>,
    counts: Arc<Counts>,
    is_in_total: bool,
}

impl Backlog {
    /// Creates a stream's backlog, with limits from the memory plan.
    pub(crate) fn new(total: Arc<TotalBacklog>, plan: MemoryPlan) -> Self {
        Self {
            counts: Arc::new(Counts {
                total,
                own_bytes: AtomicU64::new(0),
                is_waiting: AtomicBool::new(false),
                stream: AtomicWaker::new(),
            }),
            total_bytes_max: plan.bytes(MemoryShare::WatchFrames),
        }
    }

    /// Returns the size of the next frame, once the stream may make one. It waits only for its own client.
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

    /// Makes a frame of `bytes`, which counts until it is dropped.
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
