//! Converts queued spans to OTLP and sends them to the collector in batches.

use super::queue::{SampledRequest, SpanBatches, TracingMetrics};
use almadia_etcd::spans::AttributeValue;
use almadia_pacing::LogThrottle;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTracePartialSuccess;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SpanData, SpanEvents, SpanLinks};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// Default timeout for one export, including connecting and retries. The batch is dropped when it expires.
pub(super) const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Backoff after a failed export, which prevents a busy loop if the collector rejects every batch.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Maximum length of a collector's message in the log; the rest is cut.
const MESSAGE_CHARS_MAX: usize = 512;

/// A connection to a collector. The SDK's trait of this name cannot report rejected spans.
pub(super) trait SpanExporter {
    /// Returns the collector's objections, which are empty if it accepted everything.
    async fn export(&mut self, spans: Vec<SpanData>) -> Result<ExportTracePartialSuccess, String>;
}

/// Exports batches until `stop` completes, then drains the queue unless an export fails.
pub(super) async fn run<E: SpanExporter>(
    mut batches: SpanBatches,
    connect: impl Fn() -> Result<E, String>,
    export_timeout: Duration,
    mut stop: oneshot::Receiver<()>,
) {
    let mut collector = Collector {
        connect,
        export_timeout,
        exporter: None,
        metrics: &batches.metrics.clone(),
        log_throttle: LogThrottle::new(2),
        logged_total: 0,
    };
    let mut batch = Vec::new();
    let mut pause = Duration::ZERO;
    loop {
        let filled = async {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            batches.fill(&mut batch).await;
        };
        tokio::select! {
            () = filled => {}
            _ = &mut stop => break,
        }
        let is_exported = collector.export(std::mem::take(&mut batch)).await;
        pause = if is_exported {
            Duration::ZERO
        } else {
            FAILURE_PAUSE
        };
    }
    loop {
        batches.fill_now(&mut batch);
        if batch.is_empty() || !collector.export(std::mem::take(&mut batch)).await {
            break;
        }
    }
}

/// The connection to the collector.
struct Collector<'a, C, E> {
    connect: C,
    export_timeout: Duration,
    exporter: Option<E>,
    metrics: &'a TracingMetrics,
    log_throttle: LogThrottle<String>,
    /// The number of dropped spans at the last warning.
    logged_total: u64,
}

impl<C: Fn() -> Result<E, String>, E: SpanExporter> Collector<'_, C, E> {
    /// Sends a batch, counts its spans, and returns whether the collector acknowledged it.
    async fn export(&mut self, batch: Vec<SampledRequest>) -> bool {
        let spans: Vec<SpanData> = batch.into_iter().flat_map(span_data).collect();
        let span_count = spans.len() as u64;
        let sent = self.send(spans).await;
        match &sent {
            Ok(response) => {
                let rejected_count = u64::try_from(response.rejected_spans)
                    .unwrap_or(0)
                    .min(span_count);
                self.metrics.rejected.inc_by(rejected_count);
                self.metrics.exported.inc_by(span_count - rejected_count);
                let message = shorten(&response.error_message);
                if rejected_count > 0 {
                    self.log_drops(&format!("the collector rejected them: {message}"));
                } else if !message.is_empty() && self.log_throttle.is_due("warning", Instant::now()) {
                    tracing::warn!(
                        warning = message,
                        "the collector accepted tracing spans with a warning"
                    );
                }
                self.log_drops("the export queue was full, or an earlier export failed");
            }
            Err(error) => {
                self.metrics.export_failed.inc_by(span_count);
                self.log_drops(&shorten(error));
            }
        }
        sent.is_ok()
    }

    /// Logs the spans that were dropped since the last warning, if any.
    fn log_drops(&mut self, cause: &str) {
        let metrics = self.metrics;
        let dropped_total = metrics.export_failed.get() + metrics.queue_full.get() + metrics.rejected.get();
        if dropped_total > self.logged_total && self.log_throttle.is_due("dropped", Instant::now()) {
            tracing::warn!(
                dropped = dropped_total - self.logged_total,
                cause,
                "dropped tracing spans; check the collector at --distributed-tracing-address"
            );
            self.logged_total = dropped_total;
        }
    }

    /// Sends the spans. Drops the connection on failure, because TCP takes minutes to detect a dead host.
    async fn send(&mut self, spans: Vec<SpanData>) -> Result<ExportTracePartialSuccess, String> {
        let mut exporter = self.exporter.take().map_or_else(&self.connect, Ok)?;
        let limit = self.export_timeout;
        let response = timeout(limit, exporter.export(spans))
            .await
            .map_err(|_| format!("the collector did not respond within {limit:?}"))??;
        self.exporter = Some(exporter);
        Ok(response)
    }
}

fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// Gives the spans of a request their IDs, and links each to its parent.
pub(super) fn span_data(request: SampledRequest) -> impl Iterator<Item = SpanData> {
    let SampledRequest {
        trace_id,
        parent,
        spans,
    } = request;
    let generator = RandomIdGenerator::default();
    let ids: Vec<SpanId> = spans.iter().map(|_| generator.new_span_id()).collect();
    let scope = InstrumentationScope::builder("almadia")
        .with_version(env!("CARGO_PKG_VERSION"))
        .build();
    spans.into_iter().enumerate().map(move |(position, span)| {
        let (parent_span_id, span_kind) = match span.parent {
            None => (parent.span_id(), SpanKind::Server),
            Some(position) => (ids[position], SpanKind::Internal),
        };
        let state = parent.trace_state().clone();
        SpanData {
            span_context: SpanContext::new(trace_id, ids[position], TraceFlags::SAMPLED, false, state),
            parent_span_id,
            parent_span_is_remote: span.parent.is_none() && parent.is_valid(),
            span_kind,
            name: span.name,
            start_time: span.start,
            end_time: span.end,
            attributes: span.attributes.into_iter().filter_map(key_value).collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: span.error.map_or(Status::Unset, Status::error),
            instrumentation_scope: scope.clone(),
        }
    })
}

fn key_value((key, value): (&'static str, AttributeValue)) -> Option<KeyValue> {
    match value {
        AttributeValue::Text(text) => Some(KeyValue::new(key, text)),
        AttributeValue::Number(number) => Some(KeyValue::new(key, number)),
        AttributeValue::Flag(flag) => Some(KeyValue::new(key, flag)),
        _ => None,
    }
}
