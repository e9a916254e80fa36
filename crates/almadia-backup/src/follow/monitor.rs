//! Reports the job's lag, gaps and failures, as metrics and in its log.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use almadia_archive::archive::{Chunk, Snapshot};
use almadia_client::error::CommandError;
use almadia_metrics::{Counter, Family, Gauge, MetricsWriter, metrics};
use futures_util::{StreamExt, stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::RETRY_PAUSE;

/// Interval between repeated log messages for a persistent failure.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of concurrent metrics connections. Further ones wait in the listen backlog.
const CONNECTIONS_MAX: usize = 16;

/// Maximum lifetime of a metrics connection.
const CONNECTION_MAX: Duration = Duration::from_secs(5);

/// An operation whose failures are tracked.
#[derive(Clone, Copy, Debug)]
pub(super) enum MonitoredOperation {
    Read,
    Store,
    Snapshot,
    Prune,
}

/// The label of each [`MonitoredOperation`], and its description in the log.
const OPERATIONS: [(&str, &str); 4] = [
    ("read", "read changes from the cluster"),
    ("store", "access the backup location"),
    ("snapshot", "store a snapshot"),
    ("prune", "delete old objects"),
];

metrics! {
    struct FollowMetrics {
        revision: Gauge => "almadia_backup_follow_revision", "The newest revision that can be restored.";
        timeline: Gauge => "almadia_backup_follow_timeline", "The number of the timeline that the job writes.";
        gaps: Counter => "almadia_backup_follow_gaps_total", "Gaps in the archive that this job has detected.";
        dropped_events: Counter => "almadia_backup_follow_dropped_lease_events_total",
            "Lease and compaction events that the cluster dropped before this job read them.";
        last_snapshot: Gauge => "almadia_backup_follow_last_snapshot_timestamp_seconds",
            "The cluster time of the newest snapshot in the archive; 0 if there is none.";
        stored_bytes: Counter => "almadia_backup_follow_stored_bytes_total", "Bytes of stored chunks and snapshots.";
        size_bytes: Gauge => "almadia_backup_follow_size_bytes", "The size of the archive at its last listing.";
        full: Gauge => "almadia_backup_follow_full", "1 while changes or a snapshot wait for space, and otherwise 0.";
        shortened: Counter => "almadia_backup_follow_shortened_total",
            "Times that the oldest points were dropped for lack of space, before --keep-for had passed.";
        errors: Family<Counter> = Family::new(&["operation"], Counter::default).showing(&OPERATIONS.map(|(label, _)| label))
            => "almadia_backup_follow_errors_total", "Failed attempts, which the job repeats.";
    }
}

/// Tracks the job's health. It never uses the local wall clock, which may differ from the cluster's.
pub(super) struct JobMonitor {
    metrics: FollowMetrics,
    /// The last observed cluster time, and when it was observed.
    cluster_time: Cell<(Duration, Instant)>,
    /// The age of the newest restorable point, and when it was measured.
    lag: Cell<(Duration, Instant)>,
    /// The time of the last log message for each failing operation.
    logged_at: [Cell<Option<Instant>>; 4],
    /// Whether each operation is waiting for space.
    is_full: [Cell<bool>; 4],
}

impl JobMonitor {
    pub(super) fn new() -> Self {
        let start = (Duration::ZERO, Instant::now());
        Self {
            metrics: FollowMetrics::default(),
            cluster_time: Cell::new(start),
            lag: Cell::new(start),
            logged_at: Default::default(),
            is_full: Default::default(),
        }
    }

    pub(super) fn note_cluster_time(&self, time_ms: u64) {
        self.cluster_time
            .set((Duration::from_millis(time_ms), Instant::now()));
    }

    /// Records the end of this chunk as the newest restorable point.
    pub(super) fn note_restorable(&self, head: &Chunk) {
        let age = current(&self.cluster_time).saturating_sub(Duration::from_millis(head.end.time_ms));
        self.lag.set((age, Instant::now()));
        self.metrics
            .revision
            .set(head.end.position.revision.unsigned_abs());
    }

    pub(super) fn note_snapshot(&self, snapshot: &Snapshot) {
        self.metrics.last_snapshot.set(snapshot.mark.time_ms / 1000);
    }

    pub(super) fn note_timeline(&self, number: u32) {
        self.metrics.timeline.set(number.into());
    }

    pub(super) fn note_stored(&self, bytes: u64) {
        self.metrics.stored_bytes.inc_by(bytes);
    }

    pub(super) fn note_size(&self, bytes: u64) {
        self.metrics.size_bytes.set(bytes);
    }

    pub(super) fn note_shortened(&self) {
        self.metrics.shortened.inc();
        tracing::warn!("dropped the oldest points of the archive for lack of space");
    }

    pub(super) fn note_full(&self, operation: MonitoredOperation, is_full: bool) {
        self.is_full[operation as usize].set(is_full);
        self.metrics.full.set(self.is_full.iter().any(Cell::get).into());
    }

    pub(super) fn is_full(&self, operation: MonitoredOperation) -> bool {
        self.is_full[operation as usize].get()
    }

    pub(super) fn note_dropped_event(&self) {
        self.metrics.dropped_events.inc();
    }

    pub(super) fn note_gap(&self) {
        self.metrics.gaps.inc();
    }

    pub(super) fn note_failure(&self, operation: MonitoredOperation, error: &CommandError) {
        let ((label, action), logged_at) = (
            OPERATIONS[operation as usize],
            &self.logged_at[operation as usize],
        );
        self.metrics.errors.with(&[label]).inc();
        if logged_at.get().is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at.set(Some(Instant::now()));
            tracing::warn!(%error, lag_seconds = current(&self.lag).as_secs(), "failed to {action}; retrying");
        }
    }

    pub(super) fn note_success(&self, operation: MonitoredOperation) {
        if self.logged_at[operation as usize].take().is_some() {
            tracing::info!(
                operation = OPERATIONS[operation as usize].0,
                "recovered from the failure"
            );
        }
    }

    /// Serves `/metrics` and `/livez`.
    pub(super) async fn serve(&self, listener: Option<TcpListener>) -> Infallible {
        if let Some(listener) = listener {
            let connections = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
            let serve = |accepted: std::io::Result<(TcpStream, _)>| async move {
                match accepted {
                    Ok((connection, _)) => self.serve_connection(connection).await,
                    // For example, there is no free file descriptor.
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            };
            connections.for_each_concurrent(CONNECTIONS_MAX, serve).await;
        }
        std::future::pending().await
    }

    async fn serve_connection(&self, connection: TcpStream) {
        let service = service_fn(|request| {
            let response = Response::builder().header(header::CONTENT_TYPE, MetricsWriter::CONTENT_TYPE);
            std::future::ready(match request.uri().path() {
                "/metrics" => response.body(self.text()),
                "/livez" => response.body("ok\n".to_owned()),
                _ => response.status(StatusCode::NOT_FOUND).body(String::new()),
            })
        });
        let served = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(connection), service);
        // A scraper reports its own failures.
        let _ = timeout(CONNECTION_MAX, served).await;
    }

    fn text(&self) -> String {
        let mut writer = MetricsWriter::default();
        writer.gauge(
            "almadia_backup_follow_lag_seconds",
            "The age of the newest restorable point; while there is none, the time since the job started.",
            current(&self.lag).as_millis() as f64 / 1000.0,
        );
        self.metrics.write(&mut writer, &[]);
        writer.into_text()
    }
}

/// Binds `--metrics-address`. Without a host, and for `[::]` on a machine without IPv6, it binds all IPv4 addresses.
pub(super) fn listen(address: &str) -> Result<TcpListener, CommandError> {
    let given = address.trim().trim_start_matches("http://").trim_end_matches('/');
    let listener = std::net::TcpListener::bind(given).or_else(|error| {
        match given.strip_prefix("[::]:").or(given.strip_prefix(':')) {
            Some(port) => std::net::TcpListener::bind(format!("0.0.0.0:{port}")),
            None => Err(error),
        }
    });
    let listener = listener.and_then(|listener| listener.set_nonblocking(true).map(|()| listener));
    listener.and_then(TcpListener::from_std).map_err(|error| {
        CommandError::usage(format!("cannot listen on --metrics-address {address}: {error}"))
    })
}

/// Returns a recorded duration plus the time elapsed since it was recorded.
fn current(noted: &Cell<(Duration, Instant)>) -> Duration {
    let (then, at) = noted.get();
    then + at.elapsed()
}
