//! Converts queued spans to OTLP and sends them to the collector in batches.

use super::config::TracingConfig;
use super::queue::{SampledRequest, SpanBatches, TracingMetrics};
use almadia_etcd::spans::AttributeValue;
use almadia_pacing::LogThrottle;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::WithExportConfig;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{
    IdGenerator, RandomIdGenerator, SpanData, SpanEvents, SpanExporter, SpanLinks,
};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for one export, including connecting and retries. The batch is dropped when it expires.
pub(super) const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Backoff after a failed export, which prevents a busy loop if the collector rejects every batch.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Creates an exporter, which connects at its first export.
pub(super) fn connect(config: &TracingConfig) -> Result<opentelemetry_otlp::SpanExporter, String> {
    let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic();
    let builder = builder
        .with_endpoint(&config.endpoint)
        .with_timeout(EXPORT_TIMEOUT);
    let mut exporter = builder.build().map_err(|error| error.to_string())?;
    let instance = config
        .instance_id
        .clone()
        .map(|id| KeyValue::new("service.instance.id", id));
    let resource = Resource::builder_empty()
        .with_service_name(config.service_name.clone())
        .with_attributes(instance);
    exporter.set_resource(&resource.build());
    Ok(exporter)
}

/// Exports batches until `stop` completes, then drains the queue unless an export fails.
pub(super) async fn run<E: SpanExporter>(
    mut batches: SpanBatches,
    connect: impl Fn() -> Result<E, String>,
    mut stop: oneshot::Receiver<()>,
) {
    let mut collector = Collector {
        connect,
        exporter: None,
        metrics: &batches.metrics.clone(),
        log_throttle: LogThrottle::new(1),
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
    exporter: Option<E>,
    metrics: &'a TracingMetrics,
    log_throttle: LogThrottle<()>,
    /// The number of dropped spans at the last warning.
    logged_total: u64,
}

impl<C: Fn() -> Result<E, String>, E: SpanExporter> Collector<'_, C, E> {
    /// Sends a batch, counts its spans, and returns whether the collector acknowledged it.
    async fn export(&mut self, batch: Vec<SampledRequest>) -> bool {
        let spans: Vec<SpanData> = batch.into_iter().flat_map(span_data).collect();
        let span_count = spans.len() as u64;
        let sent = self.send(spans).await;
        match sent {
            Ok(()) => self.metrics.exported.inc_by(span_count),
            Err(_) => self.metrics.export_failed.inc_by(span_count),
        }
        let dropped_total = self.metrics.export_failed.get() + self.metrics.queue_full.get();
        if dropped_total > self.logged_total && self.log_throttle.is_due(&(), Instant::now()) {
            tracing::warn!(
                dropped = dropped_total - self.logged_total,
                cause = sent.as_ref().err().map_or(
                    "the export queue was full, or an earlier export failed",
                    String::as_str
                ),
                "dropped tracing spans; check the collector at --distributed-tracing-address"
            );
            self.logged_total = dropped_total;
        }
        sent.is_ok()
    }

    /// Sends the spans. Drops the connection on failure, because TCP takes minutes to detect a dead host.
    async fn send(&mut self, spans: Vec<SpanData>) -> Result<(), String> {
        let exporter = self.exporter.take().map_or_else(&self.connect, Ok)?;
        timeout(EXPORT_TIMEOUT, exporter.export(spans))
            .await
            .map_err(|_| format!("the collector did not respond within {EXPORT_TIMEOUT:?}"))?
            .map_err(|error| error.to_string())?;
        self.exporter = Some(exporter);
        Ok(())
    }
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
