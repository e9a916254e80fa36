//! Limits the HTTP/2 streams of all connections together.
//!
//! Each counts from its request until its response is read. One connection may have many, as in etcd; this bound
//! protects the memory.

use crate::metrics::Bounds;
use futures_util::FutureExt as _;
use hyper::rt::Executor;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum interval between warnings about the stream limit.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Streams beyond the limit that only probes may use; more are refused.
const PROBE_STREAMS_MAX: usize = 256;

/// The streams of all connections. Cheap to clone; spawns their tasks, so it knows when they end.
#[derive(Clone, Debug)]
pub(super) struct StreamLimit(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    max: usize,
    open: AtomicUsize,
    warned: Mutex<Option<Instant>>,
    metrics: Bounds,
}

/// Guard for an open stream.
struct StreamPermit(StreamLimit);

impl StreamLimit {
    /// Creates a limit of `max` streams.
    pub(super) fn new(max: usize, metrics: Bounds) -> Self {
        Self(Arc::new(Inner {
            max,
            open: AtomicUsize::new(0),
            warned: Mutex::default(),
            metrics,
        }))
    }

    /// Returns whether a new stream must be rejected, and counts the rejection.
    pub(super) fn refuses(&self, is_probe: impl FnOnce() -> bool) -> bool {
        let inner = &self.0;
        let open = inner.open.load(Ordering::Relaxed);
        if open < inner.max || (open - inner.max < PROBE_STREAMS_MAX && is_probe()) {
            return false;
        }
        inner.metrics.requests_refused.inc();
        let now = Instant::now();
        let mut warned = inner.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|last| now.saturating_duration_since(last) >= WARNING_PAUSE) {
            *warned = Some(now);
            tracing::warn!(
                requests_max = inner.max,
                "rejecting requests: too many client requests and streams are in flight on this member"
            );
        }
        true
    }

    fn enter(&self) -> StreamPermit {
        self.0.open.fetch_add(1, Ordering::Relaxed);
        StreamPermit(self.clone())
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<F> Executor<F> for StreamLimit
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        let open = self.enter();
        // An async block would store the stream twice.
        tokio::spawn(stream.map(move |_| drop(open)));
    }
}
