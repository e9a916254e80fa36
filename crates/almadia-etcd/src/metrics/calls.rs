//! Counts and times calls by method and status code, using Go's gRPC metric names.

use super::latency::{BucketCounts, LatencyHistograms};
use super::requests::{MethodDurations, RequestDurations};
use crate::proto::METHODS;
use crate::slow::request_trace::RequestTrace;
use crate::transport::wire::STATUS;
use almadia_metrics::{Counter, Family, Histogram, MetricsWriter, metrics};
use bytes::Bytes;
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap, HeaderValue};

/// The grpc-go names of the status codes, indexed by code.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The code of a call that the client cancelled.
const CANCELED: usize = 1;

const UNARY: &str = "unary";

metrics! {
    struct CallMetrics {
        started: Family<Counter> = Family::new(&["grpc_method", "grpc_service", "grpc_type"], Counter::default)
            => "grpc_server_started_total", "Total number of RPCs started on the server.";
        handled: Family<Counter> = Family::new(&["grpc_code", "grpc_method", "grpc_service", "grpc_type"], Counter::default)
            => "grpc_server_handled_total", "Total number of RPCs completed on the server, regardless of success or failure.";
        took: Family<Histogram> = Family::new(&["grpc_method", "grpc_service", "grpc_type"], usual_buckets)
            => "grpc_server_handling_seconds", "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.";
    }
}

/// Returns a histogram with the default Prometheus buckets.
fn usual_buckets() -> Histogram {
    let ms = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];
    Histogram::with_bounds(ms.map(Duration::from_millis))
}

/// Metrics of all methods.
pub(super) struct GrpcCallMetrics {
    metrics: CallMetrics,
    requests: RequestDurations,
    latency: LatencyHistograms,
    by_path: HashMap<String, MethodMetrics>,
}

/// The metrics of one method.
pub(crate) struct MethodMetrics {
    is_stream: bool,
    started: Counter,
    handled: [Counter; CODES.len()],
    /// Response times, allocated at the first response: most methods are never called.
    took: OnceLock<Histogram>,
    all_took: Family<Histogram>,
    /// An additional histogram: finer buckets for reads and writes, or etcd's dedicated metric for the method.
    took_apart: Option<Histogram>,
    timed: Option<MethodDurations>,
    labels: [&'static str; 3],
}

impl Default for GrpcCallMetrics {
    fn default() -> Self {
        let (metrics, requests, latency) = (
            CallMetrics::default(),
            RequestDurations::default(),
            LatencyHistograms::default(),
        );
        let mut by_path = HashMap::new();
        for &(service, methods) in METHODS {
            for &(name, kind) in methods {
                let path = format!("/{service}/{name}");
                let method = MethodMetrics {
                    is_stream: kind != UNARY,
                    started: metrics.started.with(&[name, service, kind]),
                    handled: CODES.map(|code| metrics.handled.with(&[code, name, service, kind])),
                    took: OnceLock::new(),
                    all_took: metrics.took.clone(),
                    took_apart: latency.of(&path).or_else(|| requests.apart(&path)),
                    timed: requests.of(&path),
                    labels: [name, service, kind],
                };
                by_path.insert(path, method);
            }
        }
        Self {
            metrics,
            requests,
            latency,
            by_path,
        }
    }
}

impl GrpcCallMetrics {
    /// Writes the per-method call metrics and the metrics derived from them.
    #[rustfmt::skip] // One metric a line.
    pub(super) fn write(&self, writer: &mut MetricsWriter) {
        self.metrics.write(writer, &[]);
        self.requests.write(writer, &[]);
        self.latency.write(writer, &[]);
        let answered = |path: &str| self.find(path).map_or(0, |method| method.handled[0].get());
        let open = |path: &str| self.find(path).map_or(0, |method| {
            let handled: u64 = method.handled.iter().map(Counter::get).sum();
            method.started.get().saturating_sub(handled)
        });
        writer.counter("etcd_mvcc_range_total", "Total number of ranges seen by this member.", answered("/etcdserverpb.KV/Range"));
        writer.counter("etcd_server_learner_promote_successes", "The total number of successful learner promotions requested through this member.", answered("/etcdserverpb.Cluster/MemberPromote"));
        writer.gauge("etcd_mvcc_db_open_read_transactions", "The number of currently open read transactions (Range requests in flight).", open("/etcdserverpb.KV/Range") + open("/etcdserverpb.KV/RangeStream"));
        writer.gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", open("/etcdserverpb.Watch/Watch"));
    }

    /// Returns the read and write latency histograms.
    pub(super) fn latency(&self) -> [BucketCounts; 2] {
        self.latency.read()
    }

    pub(super) fn find(&self, path: &str) -> Option<&MethodMetrics> {
        self.by_path.get(path)
    }
}

impl MethodMetrics {
    pub(super) fn begin(&self) {
        self.started.inc();
    }

    /// Returns the numbers of successful and of failed calls.
    pub(super) fn handled(&self) -> (u64, u64) {
        let (well, others) = self.handled.split_first().expect("there are codes");
        (well.get(), others.iter().map(Counter::get).sum())
    }

    /// Returns the service and method names.
    pub(crate) fn name(&self) -> (&'static str, &'static str) {
        let [name, service, _] = self.labels;
        (service, name)
    }

    /// Records the response time.
    pub(crate) fn note_time(&self, took: Duration) {
        let histogram = self.took.get_or_init(|| self.all_took.with(&self.labels));
        histogram.note(took);
        if let Some(apart) = &self.took_apart {
            apart.note(took);
        }
    }

    /// Records a completed request and its duration. Intentional waits, such as for a lock or an election, are not
    /// timed, because they would trigger etcd's alert for slow requests.
    pub(crate) fn note_answer(
        &self,
        response: &http::Response<Body>,
        trace: &RequestTrace,
        begun: Instant,
        answered: Instant,
    ) {
        if !trace.waits {
            self.note_time(answered.saturating_duration_since(begun));
        }
        if let Some(timed) = &self.timed {
            timed.note(trace, begun, answered, code_of(response.headers()) == 0);
        }
    }

    /// Returns whether the method is server-streaming.
    pub(crate) fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// Returns a guard for a call that has no response yet.
    pub(crate) fn unanswered(&self) -> PendingCall<'_> {
        PendingCall(Some(self))
    }

    /// Records a call's status. For a stream, records it and drops `guard` when the stream ends.
    pub(crate) fn note(
        &self,
        response: http::Response<Body>,
        guard: impl Send + Unpin + 'static,
    ) -> http::Response<Body> {
        if self.is_stream && !response.headers().contains_key(STATUS) {
            return response.map(|body| {
                Body::new(MeteredBody {
                    body,
                    handled: Some(self.handled.clone()),
                    _guard: guard,
                })
            });
        }
        let code = code_of(response.headers());
        if let Some(handled) = self.handled.get(code) {
            handled.inc();
        }
        response
    }
}

/// Guard for a pending call. If it is dropped early, the call counts as cancelled, as in etcd.
pub(crate) struct PendingCall<'a>(Option<&'a MethodMetrics>);

impl PendingCall<'_> {
    /// Disarms the guard, because the call has a response with its own status.
    pub(crate) fn end(mut self) {
        self.0 = None;
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if let Some(method) = self.0 {
            method.handled[CANCELED].inc();
        }
    }
}

/// A stream body that records its final status.
struct MeteredBody<G> {
    body: Body,
    /// `None` once the status has been recorded.
    handled: Option<[Counter; CODES.len()]>,
    _guard: G,
}

impl<G> MeteredBody<G> {
    fn count(&mut self, code: usize) {
        if let Some(handled) = self.handled.take().as_ref().and_then(|handled| handled.get(code)) {
            handled.inc();
        }
    }
}

impl<G: Unpin> http_body::Body for MeteredBody<G> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            let code = code_of(trailers);
            self.count(code);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

impl<G> Drop for MeteredBody<G> {
    fn drop(&mut self) {
        self.count(CANCELED);
    }
}

/// Returns the status code: OK if it is absent, and an out-of-range value if it is invalid.
fn code_of(headers: &HeaderMap) -> usize {
    let number = |status: &HeaderValue| status.to_str().ok().and_then(|text| text.parse().ok());
    headers
        .get(STATUS)
        .map_or(0, |status| number(status).unwrap_or(CODES.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::wire::ProstResponse;
    use tonic::codegen::tokio_stream;

    #[test]
    fn calls_are_counted_by_method_and_code() {
        let calls = GrpcCallMetrics::default();
        let put = calls.find("/etcdserverpb.KV/Put").unwrap();
        for _ in 0..3 {
            put.begin();
            put.note(http::Response::new(Body::empty()), ());
        }
        put.note(Status::permission_denied("no").into_http(), ());
        let count = |method: &MethodMetrics, code: usize| method.handled[code].get();
        assert_eq!(
            (put.started.get(), count(put, 0), count(put, 7), count(put, 1)),
            (3, 3, 1, 0)
        );
        assert!(calls.find("/nobody/knows").is_none());
    }

    #[test]
    fn method_types_match_proto_files() {
        let calls = GrpcCallMetrics::default();
        for (path, kind) in [
            ("/almadia.v1.Admin/ReportBackup", UNARY),
            ("/etcdserverpb.KV/RangeStream", "server_stream"),
            ("/etcdserverpb.Watch/Watch", "bidi_stream"),
            (
                "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
                "bidi_stream",
            ),
        ] {
            assert_eq!(calls.find(path).expect(path).labels[2], kind, "{path}");
        }
    }

    #[tokio::test]
    async fn intentional_waits_are_not_timed() {
        let calls = GrpcCallMetrics::default();
        let lock = calls.find("/v3lockpb.Lock/Lock").unwrap();
        let (response, now) = (http::Response::new(Body::empty()), Instant::now());
        let (_, asked) =
            crate::slow::request_trace::followed(async { crate::slow::request_trace::waits() }).await;
        lock.note_answer(&response, &asked, now, now);
        assert!(lock.took.get().is_none());
        lock.note_answer(&response, &RequestTrace::default(), now, now);
        assert_eq!(lock.took.get().unwrap().read().count(), 1);
    }

    #[tokio::test]
    async fn streams_are_counted_by_final_status() {
        let calls = GrpcCallMetrics::default();
        let watch = calls.find("/etcdserverpb.Watch/Watch").unwrap();
        let counts = || [0, CANCELED, 9, 14].map(|code| watch.handled[code].get());
        watch.note(Status::failed_precondition("no").into_http(), ());
        assert_eq!(counts(), [0, 0, 1, 0]);
        let silence = tokio_stream::pending::<Result<ProstResponse<()>, Status>>();
        let going_on = watch.note(crate::transport::stream::respond(silence), ());
        assert_eq!(counts(), [0, 0, 1, 0]);
        drop(going_on);
        assert_eq!(counts(), [0, 1, 1, 0]);
        let ending = tokio_stream::once(Err::<ProstResponse<()>, _>(Status::unavailable("")));
        let mut body = watch
            .note(crate::transport::stream::respond(ending), ())
            .into_body();
        while std::future::poll_fn(|context| http_body::Body::poll_frame(Pin::new(&mut body), context))
            .await
            .is_some()
        {}
        drop(body);
        assert_eq!(counts(), [0, 1, 1, 1]);
    }
}
