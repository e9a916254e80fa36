//! Tracks the traffic and requests of one connection in relaxed atomic counters.
//!
//! [`super::idle_timer`] reads it to decide whether the connection has stalled.

use super::client_connection::ClientConnection;
use super::reset_pause::{ResetThrottle, SharedPauseDeadline};
use almadia_member::ClientId;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tonic::codegen::http::Extensions;

/// The first bytes of every HTTP/2 connection (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Minimum request age at which a cancellation is treated as an expired deadline and is exempt from the rate limit.
/// Such cancellations are bounded by the number of in-flight requests. Counting them would make a stalled member
/// disconnect its clients' watches too.
const WAITED_MIN: Duration = Duration::from_secs(1);

/// The counters of one connection. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Total bytes read from the connection.
    read: AtomicU64,
    written: AtomicU64,
    /// Number of initial bytes that match the HTTP/2 preface.
    preface: AtomicUsize,
    /// Number of requests whose headers have been received.
    begun: AtomicU64,
    /// The client's remaining cancellation budget; `None` if unlimited.
    cancellable: Option<Mutex<CancellationBucket>>,
    last_pause: SharedPauseDeadline,
    in_flight: InFlightRequests,
    connection: ClientConnection,
    over: OnceLock<CloseReason>,
    told: Notify,
}

/// The reason why the server closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The client exceeded the cancellation rate limit.
    Cancelled,
    /// The connection was evicted to admit a new one.
    Evicted,
    /// The headers or the first byte did not arrive in time.
    SlowHeaders,
    /// The idle timeout expired.
    Idle,
    /// The client stopped reading responses.
    Untaken,
}

/// A token bucket.
#[derive(Debug)]
struct CancellationBucket {
    left: f64,
    max: f64,
    per_second: f64,
    since: Instant,
}

impl CancellationBucket {
    /// Takes a token; returns false if the bucket is empty.
    fn take(&mut self, now: Instant) -> bool {
        let grown = now.saturating_duration_since(self.since).as_secs_f64() * self.per_second;
        self.left = (self.left + grown).min(self.max) - 1.0;
        self.since = now;
        self.left >= 0.0
    }

    fn give_back(&mut self) {
        self.left += 1.0;
    }
}

/// A snapshot of the counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ActivitySnapshot {
    pub(super) read: u64,
    pub(super) written: u64,
    pub(super) begun: u64,
    pub(super) is_working: bool,
    pub(super) is_http2: bool,
}

impl Activity {
    /// Creates counters that allow `per_second` cancellations per second, plus a `burst`.
    pub(super) fn limited(per_second: u32, burst: u32, last_pause: SharedPauseDeadline) -> Self {
        let max = f64::from(per_second) + f64::from(burst);
        let bucket = CancellationBucket {
            left: max,
            max,
            per_second: f64::from(per_second),
            since: Instant::now(),
        };
        Self(Arc::new(Inner {
            cancellable: Some(Mutex::new(bucket)),
            last_pause,
            ..Inner::default()
        }))
    }

    /// Records received bytes.
    pub(crate) fn note_read(&self, bytes: &[u8]) {
        let before = self.0.read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        if let Some(expected) = usize::try_from(before)
            .ok()
            .and_then(|before| PREFACE.get(before..))
        {
            let len = expected.len().min(bytes.len());
            if expected[..len] == bytes[..len] {
                self.0.preface.fetch_add(len, Ordering::Relaxed);
            }
        }
    }

    /// Counts cancelled requests and streams, and closes the connection if they exceed the rate limit.
    pub(crate) fn note_resets(&self, count: usize) {
        let Some(cancellable) = self.0.cancellable.as_ref().filter(|_| count > 0) else {
            return;
        };
        let (now, mut bucket) = (
            Instant::now(),
            cancellable.lock().unwrap_or_else(PoisonError::into_inner),
        );
        if (0..count).any(|_| !bucket.take(now)) {
            self.end(CloseReason::Cancelled);
        }
    }

    /// Returns the throttle for stream resets, which is coordinated across connections.
    pub(super) fn reset_pause(&self) -> ResetThrottle {
        ResetThrottle::new(self.0.last_pause.clone())
    }

    /// Records sent bytes.
    pub(crate) fn note_written(&self, count: usize) {
        self.0.written.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Returns the total number of bytes sent.
    pub(crate) fn written(&self) -> u64 {
        self.0.written.load(Ordering::Relaxed)
    }

    pub(crate) fn is_http2(&self) -> bool {
        self.0.preface.load(Ordering::Relaxed) == PREFACE.len()
    }

    pub(crate) fn connection(&self) -> &ClientConnection {
        &self.0.connection
    }

    /// Returns the client ID, which combines this connection and its last known user.
    pub(crate) fn client(&self) -> ClientId {
        self.0.connection.last_client()
    }

    /// Returns the counter of in-flight requests.
    pub(crate) fn in_flight(&self) -> &InFlightRequests {
        &self.0.in_flight
    }

    /// Counts a request as in flight until the guard is dropped. If it has no response by then, it counts as cancelled.
    pub(super) fn begin(&self) -> RequestGuard {
        self.0.begun.fetch_add(1, Ordering::Relaxed);
        RequestGuard {
            activity: self.clone(),
            at: Instant::now(),
            is_answered: false,
        }
    }

    /// Signals the connection's task to close the connection. Only the first reason is recorded.
    pub(crate) fn end(&self, why: CloseReason) {
        let _ = self.0.over.set(why);
        self.0.told.notify_one();
    }

    /// Waits until the connection must be closed.
    pub(super) async fn ended(&self) -> CloseReason {
        loop {
            if let Some(why) = self.0.over.get() {
                return *why;
            }
            self.0.told.notified().await;
        }
    }

    pub(super) fn seen(&self) -> ActivitySnapshot {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ActivitySnapshot {
            read: load(&self.0.read),
            written: load(&self.0.written),
            begun: load(&self.0.begun),
            is_working: self.0.in_flight.is_any(),
            is_http2: self.is_http2(),
        }
    }
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct RequestGuard {
    activity: Activity,
    at: Instant,
    is_answered: bool,
}

impl RequestGuard {
    pub(super) fn is_answered(&mut self) {
        self.is_answered = true;
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        let Some(cancellable) = &self.activity.0.cancellable else {
            return;
        };
        if self.at.elapsed() >= WAITED_MIN {
            cancellable
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .give_back();
        }
    }
}

/// Returns the in-flight counter of a request's connection, if it has one.
pub(crate) fn in_flight(request: &Extensions) -> Option<&InFlightRequests> {
    request.get::<Activity>().map(Activity::in_flight)
}

/// Returns a request's connection, from its [`Activity`] or else directly from its extensions.
pub(crate) fn connection_of(request: &Extensions) -> Option<&ClientConnection> {
    let activity = request.get::<Activity>();
    activity.map(Activity::connection).or_else(|| request.get())
}

/// Counts the requests in flight on one connection. It is stored in each request's extensions, and a guard is held
/// while the request is processed.
#[derive(Clone, Debug, Default)]
pub struct InFlightRequests(Arc<InFlightCounts>);

#[derive(Debug, Default)]
struct InFlightCounts {
    now: AtomicUsize,
    /// Whether requests have overlapped since the flag was last read.
    met: AtomicBool,
    /// Number of open streams, including idle ones.
    streams: AtomicUsize,
    /// Bytes of unfinished messages from unauthenticated clients.
    unfinished_bytes: AtomicUsize,
}

/// Guard for an open stream.
#[derive(Debug)]
pub(crate) struct StreamGuard(InFlightRequests);

/// Guard for a request that is being processed.
#[derive(Debug)]
pub struct WorkGuard(InFlightRequests);

impl InFlightRequests {
    /// Counts a request as in flight until the guard is dropped.
    pub fn begin(&self) -> WorkGuard {
        if self.0.now.fetch_add(1, Ordering::Relaxed) > 0 {
            self.0.met.store(true, Ordering::Relaxed);
        }
        WorkGuard(self.clone())
    }

    /// Adds to the bytes buffered for the connection, and returns the new total.
    pub(crate) fn hold(&self, bytes: usize) -> usize {
        self.0.unfinished_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    /// Subtracts from the bytes buffered for the connection.
    pub(crate) fn release(&self, bytes: usize) {
        self.0.unfinished_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Counts a stream as open until the guard is dropped.
    pub(crate) fn open(&self) -> StreamGuard {
        self.0.streams.fetch_add(1, Ordering::Relaxed);
        StreamGuard(self.clone())
    }

    /// Returns the number of requests and streams in flight.
    pub(crate) fn count(&self) -> usize {
        self.0.now.load(Ordering::Relaxed) + self.0.streams.load(Ordering::Relaxed)
    }

    /// Returns whether any request or stream is in flight.
    pub(crate) fn is_any(&self) -> bool {
        self.count() > 0
    }

    /// Returns whether two requests were in flight at the same time since the last call.
    pub(super) fn have_met(&self) -> bool {
        self.0.met.load(Ordering::Relaxed) && self.0.met.swap(false, Ordering::Relaxed)
    }
}

impl WorkGuard {
    /// Signals that a stream has data to send, so that it can be coalesced with that of other streams.
    pub fn speaks(&self) {
        let counts = &self.0.0;
        if counts.now.load(Ordering::Relaxed) > 1 {
            counts.met.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.0.0.now.fetch_sub(1, Ordering::Relaxed);
    }
}
