//! Logs slow requests with a time breakdown, counts them and keeps the most recent.
//!
//! A fast request costs a few words of memory, because details are looked up only for slow ones. Streams are not
//! traced, nor are requests that wait by design: for a lock, an election, or the space that a compaction or
//! defragmentation frees.

mod parts;
pub(crate) mod request_trace;
mod summary;
mod write_stages;

pub use parts::{PARTS, Part, Parts, in_words};
pub(crate) use write_stages::{WRITE_STAGES, stage_times};

use crate::backend::ApiBackend;
use crate::metrics::SlowCounters;
use bytes::Bytes;
use request_trace::RequestTrace;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};
use summary::{LogDetails, SlowLogSummarizer};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Maximum number of slow requests retained.
const RECENT_MAX: usize = 128;

/// Stage timings are sampled for one in this many writes, because looking them up takes five locks.
const STAGE_SAMPLING: u64 = 16;

/// Maximum number of key bytes logged.
const KEY_BYTES_MAX: usize = 100;

/// An entry in the slow request log.
#[derive(Clone, Debug)]
pub struct SlowRequest {
    /// Completion time.
    pub at: SystemTime,
    /// The gRPC method, such as `etcdserverpb.KV/Put`.
    pub method: String,
    /// The request's first key, escaped and truncated.
    pub key: String,
    /// The client's address, if known.
    pub client: String,
    /// Total duration.
    pub took: Duration,
    /// Breakdown of the duration.
    pub parts: Parts,
}

#[derive(Debug)]
pub(crate) struct SlowLog {
    threshold: Option<Duration>,
    counters: SlowCounters,
    writes: AtomicU64,
    summarizer: SlowLogSummarizer,
    recent: Mutex<VecDeque<SlowRequest>>,
}

impl SlowLog {
    /// Creates the log, which is disabled if there is no threshold.
    pub(crate) fn new(threshold: Option<Duration>, counters: SlowCounters) -> Self {
        Self {
            threshold,
            counters,
            writes: AtomicU64::new(0),
            summarizer: SlowLogSummarizer::default(),
            recent: Mutex::default(),
        }
    }

    /// Returns the slow request threshold; `None` if the log is disabled.
    pub(crate) fn threshold(&self) -> Option<Duration> {
        self.threshold
    }

    fn is_slow(&self, took: Duration) -> bool {
        self.threshold.is_some_and(|threshold| took >= threshold)
    }

    fn lock_recent(&self) -> MutexGuard<'_, VecDeque<SlowRequest>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the most recent slow requests, newest first.
    pub(crate) fn recent(&self) -> Vec<SlowRequest> {
        self.lock_recent().iter().rev().cloned().collect()
    }

    /// Returns the number of slow requests since startup, grouped by their longest phase.
    pub(crate) fn counts(&self) -> [(Part, u64); PARTS.len()] {
        self.counters.read()
    }

    fn note(&self, request: SlowRequest, is_confirmed: bool) {
        self.counters.note(
            &request.parts,
            self.threshold.unwrap_or(Duration::MAX),
            is_confirmed,
        );

        let mut recent = self.lock_recent();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(request);
    }
}

/// A request whose response is ready, to be checked against the slow request threshold.
pub(crate) struct CompletedRequest {
    /// Service and method.
    pub(crate) method: (&'static str, &'static str),
    pub(crate) client: Option<std::net::SocketAddr>,
    pub(crate) trace: RequestTrace,
    pub(crate) begun: Instant,
    pub(crate) answered: Instant,
}

/// Keeps timing a request until the client has read the response, if the request is slow or the response is large.
pub(crate) fn follow<B: ApiBackend>(
    log: &Arc<SlowLog>,
    backend: &Arc<B>,
    answered: CompletedRequest,
    response: Response<Body>,
) -> Response<Body> {
    if answered.trace.waits {
        return response;
    }
    if let Some(index) = answered.trace.index
        && log
            .writes
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(STAGE_SAMPLING)
    {
        log.counters.note_stages(stage_times(
            answered.begun,
            &backend.stages(index),
            answered.answered,
        ));
    }
    let took = answered.answered.duration_since(answered.begun);
    if !answered.trace.is_large && !log.is_slow(took) {
        return response;
    }
    let failed = Status::from_header_map(response.headers()).is_some();
    response.map(|body| {
        Body::new(TracedBody {
            body,
            log: Arc::clone(log),
            backend: Arc::clone(backend),
            answered: Some(answered),
            failed,
        })
    })
}

impl CompletedRequest {
    fn end<B: ApiBackend>(self, log: &SlowLog, backend: &B, failed: bool) {
        let ended = Instant::now();
        let took = ended.duration_since(self.begun);
        if !log.is_slow(took.saturating_sub(self.trace.hashing)) {
            return;
        }
        let trace = &self.trace;
        let mut details = LogDetails {
            forward: Duration::ZERO,
            background: backend.scheduler().active_since(self.begun),
        };
        let parts = match (trace.index, trace.confirmed) {
            (Some(index), _) => {
                let stages = backend.stages(index);
                [_, details.forward, ..] = stage_times(self.begun, &stages, ended);
                Parts::of_write(self.begun, &stages, ended)
            }
            (None, Some(confirmed)) => Parts::of_read(self.begun, confirmed, self.answered, ended),
            (None, None) => Parts::of_other(self.begun, self.answered, ended, failed),
        }
        .but_for(trace.spent);
        let request = SlowRequest {
            at: SystemTime::now(),
            method: format!("{}/{}", self.method.0, self.method.1),
            key: shown(&trace.key),
            client: self.client.map(|client| client.to_string()).unwrap_or_default(),
            took,
            parts,
        };
        let is_confirmed = trace.index.is_none() && trace.confirmed.is_some();
        log.summarizer.log(&request, &details);
        log.note(request, is_confirmed);
    }
}

fn shown(key: &[u8]) -> String {
    let mut text = key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string();
    if key.len() > KEY_BYTES_MAX {
        text.push('…');
    }
    text
}

/// The body of a traced response; the request ends when it is dropped.
struct TracedBody<B: ApiBackend> {
    body: Body,
    log: Arc<SlowLog>,
    backend: Arc<B>,
    answered: Option<CompletedRequest>,
    failed: bool,
}

impl<B: ApiBackend> Drop for TracedBody<B> {
    fn drop(&mut self) {
        if let Some(answered) = self.answered.take() {
            answered.end(&self.log, &*self.backend, self.failed);
        }
    }
}

impl<B: ApiBackend> http_body::Body for TracedBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    pub(super) fn request(took: Duration) -> SlowRequest {
        SlowRequest {
            at: SystemTime::UNIX_EPOCH,
            method: "etcdserverpb.KV/Put".to_owned(),
            key: String::new(),
            client: String::new(),
            took,
            parts: Parts {
                disk: took,
                ..Parts::default()
            },
        }
    }

    #[test]
    fn slow_log_retains_recent_requests_and_counts_all() {
        let log = SlowLog::new(Some(Duration::from_millis(100)), Metrics::default().slow);
        for ms in 1..=RECENT_MAX as u64 + 5 {
            log.note(request(Duration::from_millis(ms)), false);
        }
        let recent = log.recent();
        assert_eq!(recent.len(), RECENT_MAX);
        assert_eq!(recent[0].took, Duration::from_millis(RECENT_MAX as u64 + 5));
        assert_eq!(log.counts()[1], ("disk", RECENT_MAX as u64 + 5));
        assert!(log.is_slow(Duration::from_millis(100)) && !log.is_slow(Duration::from_millis(99)));
        let off = SlowLog::new(None, Metrics::default().slow);
        assert!(!off.is_slow(Duration::MAX));
    }

    #[test]
    fn keys_are_escaped_and_truncated() {
        assert_eq!(shown(b"a\x00\n"), "a\\x00\\n");
        assert_eq!(shown(&[b'x'; 101]).chars().count(), 101);
    }
}
