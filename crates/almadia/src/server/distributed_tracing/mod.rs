//! Exports the spans of sampled requests to an OpenTelemetry collector.
//!
//! The request path only makes the sampling decision and pushes spans to a bounded queue. A separate thread converts
//! and sends them, so requests never wait for the collector.

mod config;
mod environment;
mod export;
mod otlp;
#[cfg(test)]
mod otlp_tests;
mod queue;
mod sampler;
#[cfg(test)]
mod tests;

pub(super) use config::TracingConfig;
pub(super) use environment::variables;
pub(super) use queue::TracingMetrics;

use almadia_etcd::spans::Tracer;
use sampler::ParentBasedTracer;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

/// Timeout for exporting the remaining spans at shutdown, after which they are dropped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Owns the tracer and the export thread, if tracing is enabled.
#[derive(Default)]
pub(super) struct DistributedTracing {
    /// `None` if tracing is disabled.
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Arc<TracingMetrics>,
    thread: Option<ExportThread>,
}

struct ExportThread {
    /// Dropped to signal the thread to stop.
    stop: oneshot::Sender<()>,
    /// Disconnected when the thread has finished.
    finished: mpsc::Receiver<()>,
}

impl DistributedTracing {
    /// Starts the exporter if configured. On failure, the member runs without tracing.
    pub(super) fn start(config: Option<TracingConfig>) -> Self {
        let started = config.map(Self::spawn).transpose().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to start the span exporter; distributed tracing is disabled");
            None
        });
        started.unwrap_or_default()
    }

    fn spawn(config: TracingConfig) -> std::io::Result<Self> {
        let metrics = Arc::<TracingMetrics>::default();
        let (queue, batches) = queue::bounded(Arc::clone(&metrics));
        let tracer = ParentBasedTracer::new(config.samples_per_million, queue);
        let (stop, stopped) = oneshot::channel();
        let (running, finished) = mpsc::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        tracing::info!(
            collector = %config.endpoint,
            tls = config.otel.tls.is_some(),
            service_name = %config.service_name,
            samples_per_million = config.samples_per_million,
            "distributed tracing enabled"
        );
        let export = move || {
            let connect = || otlp::OtlpExporter::new(&config);
            runtime.block_on(export::run(batches, connect, config.otel.timeout, stopped));
            drop(running);
        };
        std::thread::Builder::new()
            .name("tracing".to_owned())
            .spawn(export)?;
        Ok(Self {
            tracer: Some(Arc::new(tracer)),
            metrics,
            thread: Some(ExportThread { stop, finished }),
        })
    }

    /// Exports the queued spans, for at most [`SHUTDOWN_TIMEOUT`].
    pub(super) fn shut_down(self) {
        let Some(ExportThread { stop, finished }) = self.thread else {
            return;
        };
        drop(stop);
        if finished.recv_timeout(SHUTDOWN_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("timed out exporting the last spans; continuing shutdown");
        }
    }
}
