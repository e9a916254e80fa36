//! Queues the spans of sampled requests for the export, and counts dropped spans.
//!
//! The SDK's `BatchSpanProcessor` does not report how many spans it drops, and it drops single spans of a request.

use almadia_etcd::spans::Span;
use almadia_metrics::{Counter, MetricsWriter, Source};
use opentelemetry::trace::{SpanContext, TraceId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Queue capacity, in requests. When the queue is full, the spans of new requests are dropped.
pub(super) const QUEUED_REQUESTS_MAX: usize = 2048;

/// Maximum number of requests per export. Even a worst-case batch stays below a collector's default 4 MiB limit.
pub(super) const BATCH_REQUESTS_MAX: usize = 256;

/// A batch that is not full is exported after this time.
pub(super) const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The spans of one request, and the trace that they belong to.
#[derive(Debug)]
pub(super) struct SampledRequest {
    pub(super) trace_id: TraceId,
    /// The caller's span; invalid if the trace begins here.
    pub(super) parent: SpanContext,
    pub(super) spans: Vec<Span>,
}

/// Counts exported and dropped spans.
#[derive(Debug, Default)]
pub(in crate::server) struct TracingMetrics {
    pub(super) exported: Counter,
    pub(super) queue_full: Counter,
    pub(super) export_failed: Counter,
    pub(super) rejected: Counter,
}

impl Source for TracingMetrics {
    #[rustfmt::skip] // One metric a line.
    fn write(&self, writer: &mut MetricsWriter) {
        writer.counter("almadia_tracing_spans_exported_total", "The total number of spans that were sent to the OpenTelemetry collector and acknowledged.", self.exported.get());
        for (reason, dropped) in [("export_failed", &self.export_failed), ("queue_full", &self.queue_full), ("rejected", &self.rejected)] {
            writer.counter_of("almadia_tracing_spans_dropped_total", "The total number of spans dropped because their export failed, the export queue was full or the collector rejected them.", &[("reason", reason)], dropped.get());
        }
    }
}

/// The sending half of the span queue, used by requests.
#[derive(Clone, Debug)]
pub(super) struct SpanQueue {
    tx: mpsc::Sender<SampledRequest>,
    batch_full: Arc<Notify>,
    metrics: Arc<TracingMetrics>,
}

/// The receiving half of the span queue, used by the exporter.
pub(super) struct SpanBatches {
    rx: mpsc::Receiver<SampledRequest>,
    batch_full: Arc<Notify>,
    pub(super) metrics: Arc<TracingMetrics>,
}

/// Creates the queue.
pub(super) fn bounded(metrics: Arc<TracingMetrics>) -> (SpanQueue, SpanBatches) {
    let (tx, rx) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let batch_full = Arc::new(Notify::new());
    let queue = SpanQueue {
        tx,
        batch_full: Arc::clone(&batch_full),
        metrics: Arc::clone(&metrics),
    };
    (
        queue,
        SpanBatches {
            rx,
            batch_full,
            metrics,
        },
    )
}

impl SpanQueue {
    /// Queues a request's spans without blocking.
    pub(super) fn push(&self, request: SampledRequest) {
        let span_count = request.spans.len() as u64;
        if self.tx.try_send(request).is_err() {
            self.metrics.queue_full.inc_by(span_count);
        } else if QUEUED_REQUESTS_MAX - self.tx.capacity() >= BATCH_REQUESTS_MAX - 1 {
            // Waking the exporter costs a system call, so it is not woken for every request. It holds one already.
            self.batch_full.notify_one();
        }
    }
}

impl SpanBatches {
    /// Fills an empty `batch`, and returns when it is full or [`BATCH_DELAY`] after its first request. No request is
    /// lost if this is cancelled.
    pub(super) async fn fill(&mut self, batch: &mut Vec<SampledRequest>) {
        if self.rx.recv_many(batch, 1).await == 0 {
            // The tracer is gone, so the member is about to stop.
            return std::future::pending().await;
        }
        let full = async {
            while batch.len() + self.rx.len() < BATCH_REQUESTS_MAX {
                self.batch_full.notified().await;
            }
        };
        let _ = tokio::time::timeout(BATCH_DELAY, full).await;
        self.fill_now(batch);
    }

    /// Adds the queued requests that fit into `batch`.
    pub(super) fn fill_now(&mut self, batch: &mut Vec<SampledRequest>) {
        let free = BATCH_REQUESTS_MAX - batch.len();
        batch.extend(std::iter::from_fn(|| self.rx.try_recv().ok()).take(free));
    }
}
