//! Exports the spans of sampled requests to an OpenTelemetry collector.
//!
//! A request only samples itself and puts its spans into a bounded queue. A separate thread converts and sends them,
//! so no request waits for the collector.

mod config;
mod export;
mod queue;
mod sampler;
#[cfg(test)]
mod tests;

pub(super) use config::TracingConfig;
pub(super) use queue::TracingMetrics;

use almadia_etcd::spans::Tracer;
use sampler::ParentBasedTracer;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

/// A stopping member waits this long for the export of its last spans, and then abandons them.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Distributed tracing, enabled or not.
#[derive(Default)]
pub(super) struct DistributedTracing {
    /// `None` if tracing is disabled.
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) metrics: Arc<TracingMetrics>,
    thread: Option<ExportThread>,
}

struct ExportThread {
    /// Dropped to request the stop.
    stop: oneshot::Sender<()>,
    /// Disconnected when the thread has finished.
    finished: mpsc::Receiver<()>,
}

impl DistributedTracing {
    /// Starts the export if it is configured. A member that cannot start it serves without it.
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
            service_name = %config.service_name,
            samples_per_million = config.samples_per_million,
            "distributed tracing enabled"
        );
        let export = move || {
            runtime.block_on(export::run(batches, || export::connect(&config), stopped));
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
