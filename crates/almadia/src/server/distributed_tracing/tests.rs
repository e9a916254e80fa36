//! Tests the settings, the sampling, and the export to collectors that work, fail or hang.

use super::config::MILLION;
use super::environment::OtelSettings;
use super::export::{self, EXPORT_TIMEOUT, SpanExporter};
use super::queue::{self, BATCH_DELAY, BATCH_REQUESTS_MAX, QUEUED_REQUESTS_MAX};
use super::sampler::ParentBasedTracer;
use super::{DistributedTracing, TracingConfig, TracingMetrics};
use crate::server::config::Settings;
use crate::server::tests::gather;
use almadia_etcd::spans::{AttributeValue, Span, Tracer};
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanId, SpanKind, Status};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTracePartialSuccess;
use opentelemetry_sdk::trace::SpanData;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tonic::codegen::http::HeaderMap;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER_ID: &str = "00f067aa0ba902b7";
pub(super) const ENABLE: &str = "--enable-distributed-tracing";

/// Loads the settings, and returns the tracing configuration and the startup warnings.
#[track_caller]
pub(super) fn load(
    line: &str,
    environment: &[(&str, &str)],
    file: &str,
) -> (Option<TracingConfig>, Vec<String>) {
    let values = gather(line, environment, file.as_bytes()).expect(line);
    let settings = Settings::from_values(&values).expect(line);
    (settings.tracing, settings.warnings)
}

fn config(endpoint: &str, service_name: &str, instance_id: Option<&str>, rate: u32) -> TracingConfig {
    TracingConfig {
        endpoint: endpoint.to_owned(),
        service_name: service_name.to_owned(),
        instance_id: instance_id.map(str::to_owned),
        samples_per_million: rate,
        otel: OtelSettings::read([].into(), false, &mut Vec::new()).unwrap(),
    }
}

#[test]
fn defaults_match_etcd() {
    assert_eq!(
        load("--distributed-tracing-sampling-rate=-1", &[], ""),
        (None, vec![])
    );
    let defaults = config("http://localhost:4317", "etcd", None, 0);
    assert_eq!(load(ENABLE, &[], ""), (Some(defaults), vec![]));
}

#[test]
fn tracing_settings_accept_both_names_from_every_source() {
    let expected = (Some(config("http://otel:1", "kv", Some("a"), 100)), vec![]);
    for prefix in ["", "experimental-"] {
        let settings = [
            ("enable-distributed-tracing", "true"),
            ("distributed-tracing-address", "otel:1"),
            ("distributed-tracing-service-name", "kv"),
            ("distributed-tracing-instance-id", "a"),
            ("distributed-tracing-sampling-rate", "100"),
        ];
        let line = settings.map(|(name, value)| format!("--{prefix}{name}={value} "));
        assert_eq!(load(&line.concat(), &[], ""), expected);
        let file = settings.map(|(name, value)| format!("{prefix}{name}: {value}\n"));
        assert_eq!(load("--config-file=etcd.yaml", &[], &file.concat()), expected);
        let names = settings.map(|(name, _)| format!("ETCD_{prefix}{name}").to_uppercase().replace('-', "_"));
        let environment: [_; 5] = std::array::from_fn(|at| (names[at].as_str(), settings[at].1));
        assert_eq!(load("", &environment, ""), expected);
    }
}

#[test]
fn common_address_formats_are_accepted() {
    for (address, endpoint) in [
        (" Otel.Example:4317 ", "http://otel.example:4317"),
        ("HTTP://otel:4317/", "http://otel:4317"),
        ("HTTPS://otel:4317", "https://otel:4317"),
        ("dns:///otel:4317", "http://otel:4317"),
        ("http:4317", "http://http:4317"),
        ("[::1]:4317", "http://[::1]:4317"),
        (":4317", "http://localhost:4317"),
        ("unix:///run/otel.sock", "unix:///run/otel.sock"),
        ("unix:/run/otel.sock", "unix:///run/otel.sock"),
    ] {
        let (config, warnings) = load(ENABLE, &[("ETCD_DISTRIBUTED_TRACING_ADDRESS", address)], "");
        assert_eq!(
            (config.expect(address).endpoint.as_str(), warnings),
            (endpoint, vec![])
        );
    }
}

/// A command line that was valid when these flags were ignored must still start.
#[test]
fn invalid_setting_disables_tracing_with_warning() {
    for (flag, value, reason) in [
        (ENABLE, "maybe", "true"),
        ("--distributed-tracing-sampling-rate", "-1", "from 0 to 1000000"),
        ("--distributed-tracing-sampling-rate", "0.5", "from 0 to 1000000"),
        (
            "--distributed-tracing-sampling-rate",
            "1000001",
            "from 0 to 1000000",
        ),
        ("--distributed-tracing-address", "otel", "HOST:PORT"),
        ("--distributed-tracing-address", "otel:0", "HOST:PORT"),
        ("--distributed-tracing-address", "<host>:4317", "HOST:PORT"),
        ("--distributed-tracing-address", "unix://", "HOST:PORT"),
        (
            "--distributed-tracing-address",
            "ann:secret@otel:4317",
            "HOST:PORT",
        ),
    ] {
        let (config, warnings) = load(&format!("{ENABLE} {flag}={value}"), &[], "");
        assert_eq!((config, warnings.len()), (None, 1), "{value}: {warnings:?}");
        let warning = &warnings[0];
        assert!(warning.contains(flag) && warning.contains(reason), "{warning}");
        assert!(!warning.contains("secret"), "{warning}");
    }
}

fn metadata(traceparent: &str, tracestate: &str) -> HeaderMap {
    let pairs = [("traceparent", traceparent), ("tracestate", tracestate)];
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    pairs
        .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()))
        .collect()
}

fn traceparent(flags: &str) -> String {
    format!("00-{TRACE_ID}-{CALLER_ID}-{flags}")
}

/// Submits a request span with one child span.
fn submit(tracer: &dyn Tracer, metadata: &HeaderMap) {
    let now = SystemTime::now();
    let (mut call, mut put) = (
        Span::new("call", None, now, now),
        Span::new("put", Some(0), now, now),
    );
    call.error = Some("no leader".to_owned());
    put.attributes = vec![
        ("key", AttributeValue::Text("k".into())),
        ("rev", AttributeValue::Number(7)),
        ("read_only", AttributeValue::Flag(true)),
    ];
    tracer.sample(metadata).unwrap().submit(vec![call, put]);
}

#[test]
fn sampling_follows_parent_or_configured_rate() {
    const REQUESTS: usize = 10_000;
    let sampled = |rate, traceparent: &str| {
        let tracer = ParentBasedTracer::new(rate, queue::bounded(Arc::default()).0);
        let metadata = metadata(traceparent, "");
        (0..REQUESTS).filter_map(|_| tracer.sample(&metadata)).count()
    };
    assert_eq!(sampled(0, &traceparent("01")), REQUESTS);
    assert_eq!(sampled(MILLION, &traceparent("00")), 0);
    let zero_trace_id = format!("00-{:032}-{CALLER_ID}-01", 0);
    for absent in ["", "nonsense", "é-é-é-01", &zero_trace_id] {
        assert_eq!(
            (sampled(0, absent), sampled(MILLION, absent)),
            (0, REQUESTS),
            "{absent}"
        );
    }
    // The standard deviation is 30.
    assert!((700..1300).contains(&sampled(MILLION / 10, "")));
}

#[test]
fn spans_continue_trace_of_caller() {
    let (queue, mut batches) = queue::bounded(Arc::default());
    let tracer = ParentBasedTracer::new(MILLION, queue);
    submit(&tracer, &metadata(&traceparent("01"), "vendor=a"));
    let long_state = ["a", "b", "c"].map(|key| format!("{key}={}", "x".repeat(200)));
    submit(&tracer, &metadata(&traceparent("01"), &long_state.join(",")));
    submit(&tracer, &HeaderMap::new());
    let mut batch = Vec::new();
    batches.fill_now(&mut batch);
    let spans: Vec<SpanData> = batch.into_iter().flat_map(export::span_data).collect();
    let [call, put, with_long_state, _, root, child] = &spans[..] else {
        panic!("{spans:?}");
    };
    let trace_id = |span: &SpanData| span.span_context.trace_id().to_string();
    assert_eq!([call, put, with_long_state].map(trace_id), [TRACE_ID; 3]);
    assert_eq!(call.parent_span_id.to_string(), CALLER_ID);
    assert_eq!(put.parent_span_id, call.span_context.span_id());
    assert_eq!(
        (&call.span_kind, &put.span_kind),
        (&SpanKind::Server, &SpanKind::Internal)
    );
    assert_eq!(
        (&call.status, &put.status),
        (&Status::error("no leader"), &Status::Unset)
    );
    let attributes = [
        KeyValue::new("key", "k"),
        KeyValue::new("rev", 7),
        KeyValue::new("read_only", true),
    ];
    assert_eq!(put.attributes, attributes);
    let state = |span: &SpanData| span.span_context.trace_state().header();
    assert_eq!([put, with_long_state].map(state), ["vendor=a", ""]);
    assert!(root.span_context.is_valid() && trace_id(root) != TRACE_ID);
    assert_eq!(
        (root.parent_span_id, trace_id(root)),
        (SpanId::INVALID, trace_id(child))
    );
}

/// Reports the number of spans in each batch, or never responds.
#[derive(Debug)]
struct TestExporter(Option<mpsc::UnboundedSender<usize>>);

impl SpanExporter for TestExporter {
    async fn export(&mut self, batch: Vec<SpanData>) -> Result<ExportTracePartialSuccess, String> {
        let Some(tx) = &self.0 else {
            return std::future::pending().await;
        };
        tx.send(batch.len()).unwrap();
        Ok(ExportTracePartialSuccess::default())
    }
}

struct Pipeline {
    tracer: ParentBasedTracer,
    metrics: Arc<TracingMetrics>,
    exported: mpsc::UnboundedReceiver<usize>,
    stop: Option<oneshot::Sender<()>>,
}

impl Pipeline {
    /// The first `hung_count` connections never respond.
    fn start(hung_count: usize) -> Self {
        let metrics = Arc::<TracingMetrics>::default();
        let (queue, batches) = queue::bounded(Arc::clone(&metrics));
        let ((tx, exported), (stop, stopped)) = (mpsc::unbounded_channel(), oneshot::channel());
        let connections = AtomicUsize::new(0);
        let connect = move || {
            let responds = connections.fetch_add(1, Ordering::Relaxed) >= hung_count;
            Ok(TestExporter(responds.then(|| tx.clone())))
        };
        tokio::spawn(export::run(batches, connect, EXPORT_TIMEOUT, stopped));
        Self {
            tracer: ParentBasedTracer::new(MILLION, queue),
            metrics,
            exported,
            stop: Some(stop),
        }
    }

    fn submit(&self, request_count: usize) {
        (0..request_count).for_each(|_| submit(&self.tracer, &HeaderMap::new()));
    }

    /// Returns the numbers of requests exported, dropped on a full queue, and dropped by a failed export.
    fn counts(&self) -> [usize; 3] {
        let metrics = &self.metrics;
        [&metrics.exported, &metrics.queue_full, &metrics.export_failed].map(|spans| spans.get() as usize / 2)
    }
}

#[tokio::test(start_paused = true)]
async fn batch_is_exported_when_full_on_timeout_and_on_shutdown() {
    let (mut pipeline, started) = (Pipeline::start(0), Instant::now());
    pipeline.submit(1);
    tokio::task::yield_now().await;
    pipeline.submit(BATCH_REQUESTS_MAX + 2);
    assert_eq!(pipeline.exported.recv().await, Some(2 * BATCH_REQUESTS_MAX));
    assert_eq!(started.elapsed(), Duration::ZERO);
    assert_eq!(pipeline.exported.recv().await, Some(2 * 3));
    assert_eq!(started.elapsed(), BATCH_DELAY);
    pipeline.submit(5);
    tokio::task::yield_now().await;
    pipeline.stop = None;
    assert_eq!(pipeline.exported.recv().await, Some(2 * 5));
    assert_eq!(pipeline.exported.recv().await, None);
    assert_eq!(started.elapsed(), BATCH_DELAY);
}

/// Memory must stay bounded, and the export must recover.
#[tokio::test(start_paused = true)]
async fn spans_are_dropped_and_counted_while_collector_hangs() {
    let pipeline = Pipeline::start(1);
    pipeline.submit(BATCH_REQUESTS_MAX);
    sleep(EXPORT_TIMEOUT / 2).await;
    pipeline.submit(QUEUED_REQUESTS_MAX + 10);
    assert_eq!(pipeline.counts(), [0, 10, 0]);
    sleep(EXPORT_TIMEOUT).await;
    assert_eq!(pipeline.counts(), [QUEUED_REQUESTS_MAX, 10, BATCH_REQUESTS_MAX]);
}

#[test]
fn hung_collector_does_not_block_shutdown() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let tracing = DistributedTracing::start(Some(config(&endpoint, "etcd", None, MILLION)));
    submit(tracing.tracer.as_deref().unwrap(), &HeaderMap::new());
    let metrics = Arc::clone(&tracing.metrics);
    tracing.shut_down();
    assert_eq!((metrics.exported.get(), metrics.export_failed.get()), (0, 0));
}

impl SpanExporter for ExportTracePartialSuccess {
    async fn export(&mut self, _: Vec<SpanData>) -> Result<Self, String> {
        Ok(self.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_spans_do_not_count_as_exported() {
    for (rejected_spans, expected) in [(0, (2, 0)), (1, (1, 1)), (9, (0, 2)), (-1, (2, 0))] {
        let metrics = Arc::<TracingMetrics>::default();
        let (queue, batches) = queue::bounded(Arc::clone(&metrics));
        submit(&ParentBasedTracer::new(MILLION, queue), &HeaderMap::new());
        let connect = || {
            Ok(ExportTracePartialSuccess {
                rejected_spans,
                error_message: "over quota".to_owned(),
            })
        };
        let (_, stopped) = oneshot::channel();
        export::run(batches, connect, EXPORT_TIMEOUT, stopped).await;
        assert_eq!((metrics.exported.get(), metrics.rejected.get()), expected);
    }
}
