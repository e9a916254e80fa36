//! Archives every change of a cluster: `almadia backup follow`.
//!
//! Three tasks share one thread. The [feed](feed) reads changes from a member into a bounded queue, the
//! [writer](writer) stores them as chunks, and [maintenance](maintenance) takes snapshots and deletes obsolete objects.
//! The job is stateless: after a restart, it derives the resume position from the archive's object names.

mod backlog;
mod etcd;
mod feed;
mod maintenance;
mod monitor;
mod snapshot;
mod source;
mod space;
mod timeline;
mod writer;

use std::cell::Cell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use almadia_archive::archive::{self, Chunk, Snapshot};
use almadia_archive::encryption::{RecipientArguments, Recipients};
use almadia_archive::location::BackupLocation;
use almadia_archive::point::{RequestedPoint, format_time, parse_time};
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::internal::{check_tls_files, named_path};
use almadia_client::interrupt::Interrupt;
use almadia_client::output::Report;
use bytes::Bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::feed::ChangeFeed;
use self::monitor::JobMonitor;
use self::source::HistorySource;
use self::space::ArchiveSpace;
use self::timeline::EndedTimeline;
use self::writer::ChunkWriter;
use crate::download::DownloadArguments;

/// Delay before retrying a failed operation. The job retries indefinitely.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time limit for the S3 client's internal retries, whose growing backoff would delay recovery from an outage.
const REQUEST_RETRY_MAX: Duration = Duration::from_secs(2);

const SNAPSHOT_INTERVAL_DEFAULT_MS: u64 = 6 * 3_600_000;
const SNAPSHOT_INTERVAL_MIN_MS: u64 = 1000;

/// Timeout for each shutdown step: reading the remaining changes, and finishing the first snapshot.
const STOP_STEP_MAX: Duration = Duration::from_secs(4);

/// Overall shutdown timeout, below Kubernetes' default grace period of 30 s.
const STOP_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Runs until it is stopped, and retries every failure. Requires root, and Almadia at cluster version 3 or etcd 3.5 to 3.7.
Stores the changes every second, in the folder 'archive' of the location. With S3, TMPDIR needs space for one snapshot,
and for one more if an archive of etcd is encrypted.

Examples:
  almadia backup follow s3://backups/prod --keep-for 7d
  almadia backup follow /var/backups/almadia --exclude /registry/events/ --recipients-file public-keys.txt")]
pub(crate) struct FollowArguments {
    /// Directory or s3://BUCKET/FOLDER to store the archive in. Use a separate location for each cluster.
    #[arg(value_name = "LOCATION", value_parser = named_path())]
    place: PathBuf,
    /// Keep every point of this period restorable, such as 36h or 7d, and delete older objects [default: keep all].
    #[arg(long, value_name = "TIME", value_parser = period_ms)]
    keep_for: Option<u64>,
    /// Maximum size of the archive, such as 20GiB; allow for three snapshots. At this size, or when its volume runs
    /// low, the job drops the oldest points if --keep-for is set, and otherwise pauses [default: only the volume].
    #[arg(long, value_name = "SIZE", value_parser = size_limit)]
    max_size: Option<u64>,
    /// Take a snapshot at least this often [default: 6h, or a quarter of --keep-for if that is shorter].
    #[arg(long, value_name = "TIME", value_parser = period_ms)]
    snapshot_every: Option<u64>,
    /// Do not archive the changes of keys with this prefix; a restore leaves these keys out. May be repeated.
    #[arg(long, value_name = "PREFIX", value_parser = OsStringValueParser::new().try_map(prefix))]
    exclude: Vec<Bytes>,
    #[command(flatten)]
    download: DownloadArguments,
    #[command(flatten)]
    recipients: RecipientArguments,
    /// Serve Prometheus metrics at /metrics on this address.
    #[arg(long, value_name = "HOST:PORT")]
    metrics_address: Option<String>,
    /// Write to the location even if its archive is of an unrelated cluster, or is encrypted and no recipient is given.
    #[arg(long)]
    force: bool,
}

/// The settings and connections of the running command.
struct FollowJob<'a> {
    cluster: &'a Cluster,
    source: HistorySource,
    /// The backup location, for messages.
    location: String,
    folder: BackupLocation,
    download: DownloadArguments,
    recipients: Recipients,
    /// The excluded prefixes, sorted, with none a prefix of another.
    excluded: Vec<Bytes>,
    keep_ms: Option<u64>,
    snapshot_interval_ms: u64,
    space: ArchiveSpace,
    is_forced: bool,
    monitor: JobMonitor,
}

/// State shared between the tasks that extend one timeline.
struct TimelineProgress {
    /// The last chunk that this job has stored, or resumed from.
    stored: watch::Sender<Chunk>,
    /// Whether `stored` can be restored from a snapshot and a contiguous chain of chunks.
    is_restorable: watch::Sender<bool>,
    /// The archive's retention clock at the last listing. Another job may have advanced it.
    listed_clock_ms: Cell<u64>,
    /// Sequence number of the last event dropped before it was archived. Only later snapshots have exact lease state.
    dropped_sequence: Cell<u64>,
    /// The timeline's oldest snapshot that this job has seen.
    first_snapshot: Cell<Option<Snapshot>>,
}

/// Runs until a signal arrives or the job is rejected.
pub(crate) async fn run(arguments: &FollowArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let mut interrupt = Interrupt::new()?;
    let job = FollowJob::new(arguments, cluster)?;
    let listener = arguments
        .metrics_address
        .as_deref()
        .map(monitor::listen)
        .transpose()?;
    let stop = watch::Sender::new(false);
    let forced_stop = async {
        interrupt.wait().await;
        stop.send_replace(true);
        // A second signal does not wait.
        let _ = timeout(STOP_MAX, interrupt.wait()).await;
        CommandError::failed(format!(
            "stopped before the last changes were stored in {}",
            job.location
        ))
    };
    tokio::select! {
        outcome = job.follow(&stop) => outcome.map(|()| Report::printed()),
        error = forced_stop => Err(error),
        never = job.monitor.serve(listener) => match never {},
    }
}

impl<'a> FollowJob<'a> {
    fn new(arguments: &FollowArguments, cluster: &'a Cluster) -> Result<Self, CommandError> {
        check_tls_files(cluster.addresses())?;
        let place = BackupLocation::open(&arguments.place, REQUEST_RETRY_MAX)?;
        let mut excluded = arguments.exclude.clone();
        excluded.sort_unstable();
        excluded.dedup_by(|later, earlier| later.starts_with(earlier));
        let usual_ms = SNAPSHOT_INTERVAL_DEFAULT_MS.min(arguments.keep_for.unwrap_or(u64::MAX) / 4);
        let recipients = arguments.recipients.load()?;
        let job = Self {
            cluster,
            source: HistorySource::new(cluster, excluded.clone(), &recipients),
            location: place.to_string(),
            folder: place.subfolder(archive::FOLDER),
            download: arguments.download,
            recipients,
            excluded,
            keep_ms: arguments.keep_for,
            snapshot_interval_ms: arguments
                .snapshot_every
                .unwrap_or(usual_ms)
                .max(SNAPSHOT_INTERVAL_MIN_MS),
            space: ArchiveSpace::new(arguments.max_size),
            is_forced: arguments.force,
            monitor: JobMonitor::new(),
        };
        // A directory that is not writable is a mistake, not an outage.
        job.folder.stage()?;
        Ok(job)
    }

    /// Archives changes, starting a new timeline whenever the current one ends.
    async fn follow(&self, stop: &watch::Sender<bool>) -> Result<(), CommandError> {
        let mut ended = None;
        loop {
            let progress = tokio::select! {
                progress = timeline::open(self, ended.as_ref()) => progress?,
                () = wait_until_true(stop) => return Ok(()),
            };
            ended = tokio::select! {
                ended = self.extend(&progress, stop) => ended,
                never = maintenance::run(self, &progress) => match never {},
            };
            if ended.is_none() {
                self.finish(&progress).await;
                return Ok(());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Archives changes until the timeline cannot be continued. Returns `None` if stopped by a signal.
    async fn extend(&self, progress: &TimelineProgress, stop: &watch::Sender<bool>) -> Option<EndedTimeline> {
        let head = *progress.stored.borrow();
        let (mut feed, queue) = ChangeFeed::after(self, progress);
        // The queue closes when the feed is dropped.
        let reading = async move {
            tokio::select! {
                reason = feed.follow() => return Some(EndedTimeline { timeline: head.timeline, reason }),
                () = wait_until_true(stop) => {}
            }
            if !matches!(timeout(STOP_STEP_MAX, feed.catch_up()).await, Ok(Ok(()))) {
                tracing::warn!("failed to read the last changes before stopping");
            }
            let _ = timeout(STOP_STEP_MAX, wait_until_true(&progress.is_restorable)).await;
            None
        };
        tokio::join!(reading, ChunkWriter::new(self, progress).run(queue)).0
    }

    async fn finish(&self, progress: &TimelineProgress) {
        // The next run deletes what is left.
        let _ = timeout(STOP_STEP_MAX, maintenance::delete_covered(self)).await;
        let head = *progress.stored.borrow();
        if *progress.is_restorable.borrow() {
            let (revision, time) = (head.end.position.revision, format_time(head.end.time_ms));
            tracing::info!(revision, %time, "stopped");
        } else {
            tracing::warn!(
                timeline = head.timeline.number,
                "stopped before a snapshot was stored"
            );
        }
    }
}

async fn wait_until_true(flag: &watch::Sender<bool>) {
    // It cannot fail, because the sender is borrowed.
    let _ = flag.subscribe().wait_for(|is_set| *is_set).await;
}

fn period_ms(text: &str) -> Result<u64, &'static str> {
    match parse_time("", text) {
        Ok(RequestedPoint::Age(period_ms)) if period_ms > 0 => Ok(period_ms),
        _ => Err("expected a duration above zero, such as 90m, 36h or 7d"),
    }
}

fn size_limit(text: &str) -> Result<u64, &'static str> {
    match almadia_client::parse::size(text)? {
        bytes if bytes < 1 << 20 => Err("expected at least 1MiB"),
        bytes => Ok(bytes),
    }
}

fn prefix(text: OsString) -> Result<Bytes, &'static str> {
    match text.as_bytes() {
        [] => Err("an empty prefix would exclude every key"),
        prefix => Ok(Bytes::copy_from_slice(prefix)),
    }
}
