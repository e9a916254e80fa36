//! Resumes the archive's timeline if the cluster continues it, and otherwise starts a new one.

use std::cell::Cell;

use almadia_archive::archive::{
    Catalog, Chunk, HistoryFingerprint, RestorePoint, RestoreTarget, TimedPosition, Timeline, TimelineFilter,
};
use almadia_client::error::CommandError;
use almadia_command::ClusterVersion;
use almadia_proto::almadia_v1::RevisionAtResponse;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Code;

use super::monitor::MonitoredOperation;
use super::source::SourceError;
use super::{FollowJob, RETRY_PAUSE, TimelineProgress, writer};

/// The object store error codes for an invalid bucket name or invalid credentials.
const STORE_REFUSALS: [&str; 4] = [
    "NoSuchBucket",
    "AccessDenied",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
];

/// A timeline that this job could not continue.
pub(super) struct EndedTimeline {
    pub timeline: Timeline,
    pub reason: String,
}

/// An error opening a timeline.
enum OpenError {
    /// The job must not write to this location.
    Refused(CommandError),
    Failed(MonitoredOperation, CommandError),
}

/// Opens a timeline, waiting for the cluster and storage. At startup, a wrong bucket, password or permission is fatal.
pub(super) async fn open(
    job: &FollowJob<'_>,
    ended: Option<&EndedTimeline>,
) -> Result<TimelineProgress, CommandError> {
    loop {
        match try_open(job, ended).await {
            Ok(progress) => return Ok(progress),
            Err(OpenError::Refused(error)) => return Err(error),
            Err(OpenError::Failed(_, error)) if ended.is_none() && is_mistake(&error) => {
                return Err(explained(error));
            }
            Err(OpenError::Failed(operation, error)) => job.monitor.note_failure(operation, &error),
        }
        sleep(RETRY_PAUSE).await;
        job.source.switch_member();
    }
}

async fn try_open(job: &FollowJob<'_>, ended: Option<&EndedTimeline>) -> Result<TimelineProgress, OpenError> {
    let failed = |operation| move |error| OpenError::Failed(operation, error);
    let catalog = Catalog::load(&job.folder)
        .await
        .map_err(failed(MonitoredOperation::Store))?;
    let status = job
        .source
        .status()
        .await
        .map_err(failed(MonitoredOperation::Read))?;
    check_version(&status).map_err(failed(MonitoredOperation::Read))?;
    job.monitor.note_cluster_time(status.now_ms);
    let new = new_timeline(job, &catalog, &status);
    if !job.is_forced {
        check_location(job, &catalog, new).map_err(OpenError::Refused)?;
    }
    let is_same = |old: &Timeline| {
        Timeline {
            number: new.number,
            ..*old
        } == new
    };
    let resumable = catalog.timelines().into_iter().rfind(is_same);
    let mut gap = ended.map(|ended| ended.reason.clone());
    if let Some(head) = resumable.and_then(|timeline| catalog.head(timeline))
        && ended.is_none_or(|ended| ended.timeline != head.timeline)
    {
        match continuation(job.source.check(new, head.end, head.witness).await)? {
            Ok(()) => return Ok(resume(job, &catalog, head)),
            Err(reason) => gap = Some(reason),
        }
    }
    let previous = catalog.newest_timeline().and_then(|old| catalog.head(old));
    if let Some(old) = previous.filter(|old| ended.is_none() && old.timeline.differs_in_settings(new)) {
        match continuation(start_after(job, &old).await)? {
            Ok(start) => {
                let head = store_start(job, &catalog, new, start).await?;
                return Ok(begin(
                    job,
                    &catalog,
                    head,
                    "continuing in a new timeline with other settings",
                ));
            }
            Err(reason) => gap = Some(reason),
        }
    }
    let started = continuation(job.source.start_at(new, status.current_revision, u64::MAX).await)?;
    let (mut start, witness) = started
        .map_err(CommandError::failed)
        .map_err(failed(MonitoredOperation::Read))?;
    // A rollback also sets the log time back, and readers would take the timeline for a continuation.
    if let Some(old) = previous.filter(|old| old.timeline.differs_in_settings(new)) {
        start.time_ms = start.time_ms.max(status.now_ms.min(old.end.time_ms + 1));
    }
    let head = store_start(job, &catalog, new, (start, witness)).await?;
    report_gap(job, &catalog, &head, gap);
    Ok(begin(job, &catalog, head, "starting a new timeline"))
}

/// Maps a history discontinuity to the inner error, and any other failure to the outer error.
fn continuation<T>(outcome: Result<T, SourceError>) -> Result<Result<T, String>, OpenError> {
    match outcome {
        Ok(value) => Ok(Ok(value)),
        Err(SourceError::Discontinued(reason) | SourceError::EventsDropped(reason)) => Ok(Err(reason)),
        Err(SourceError::Failed(error)) => Err(OpenError::Failed(MonitoredOperation::Read, error)),
    }
}

/// Returns the start of a timeline that continues from `old` after a settings change.
async fn start_after(
    job: &FollowJob<'_>,
    old: &Chunk,
) -> Result<(TimedPosition, HistoryFingerprint), SourceError> {
    let (cluster_id, end) = (old.timeline.cluster_id, RestorePoint::at(old.timeline, old.end));
    if old.timeline.is_etcd() {
        return match job.source.check(old.timeline, old.end, old.witness).await {
            // The witness depends on the recipients.
            Err(SourceError::Discontinued(reason)) => Err(SourceError::Discontinued(format!(
                "the recipients have changed, or {reason}"
            ))),
            checked => checked.map(|()| (old.end, old.witness)),
        };
    }
    job.source.check_times(cluster_id, old.end, old.witness).await?;
    let (_, witness) = job
        .source
        .start_at(old.timeline, end.revision, end.sequence)
        .await?;
    job.source.check(old.timeline, end.mark(), witness).await?;
    Ok((end.mark(), witness))
}

/// Stores an empty first chunk, from which another job, or this one after a restart, can resume.
async fn store_start(
    job: &FollowJob<'_>,
    catalog: &Catalog,
    timeline: Timeline,
    (start, witness): (TimedPosition, HistoryFingerprint),
) -> Result<Chunk, OpenError> {
    let head = Chunk {
        timeline,
        start,
        end: start,
        witness,
        clock_ms: catalog.clock_ms(),
        bytes: 0,
    };
    let stored = writer::store(job, &head, None, &[]).await;
    stored
        .map(|()| head)
        .map_err(|error| OpenError::Failed(MonitoredOperation::Store, error))
}

fn resume(job: &FollowJob<'_>, catalog: &Catalog, head: Chunk) -> TimelineProgress {
    if !catalog.snapshots_of(head.timeline).is_empty()
        && catalog.base(head.timeline, head.end.position).is_none()
    {
        job.monitor.note_gap();
        tracing::warn!(reason = "a chunk is missing", "the archive has a gap");
    }
    begin(job, catalog, head, "resuming the archive")
}

fn check_version(status: &RevisionAtResponse) -> Result<(), CommandError> {
    let (version, needed) = (status.cluster_version, ClusterVersion::HISTORY.0);
    if version >= needed || status.lineage == Timeline::ETCD_LINEAGE {
        return Ok(());
    }
    Err(CommandError::failed(format!(
        "continuous backup requires cluster version {needed}, but the cluster is at version {version}; upgrade all \
         members, and remove --max-cluster-version"
    )))
}

fn new_timeline(job: &FollowJob<'_>, catalog: &Catalog, status: &RevisionAtResponse) -> Timeline {
    let recipients: Vec<_> = job.recipients.keys().collect();
    let mut settings = crc32c::crc32c(&status.cluster_id.to_le_bytes());
    let excluded = job.excluded.iter().map(|prefix| &prefix[..]);
    // No prefix is empty, so an empty item separates the two lists.
    for item in excluded
        .chain([&[][..]])
        .chain(recipients.iter().map(|key| key.as_bytes()))
    {
        settings = crc32c::crc32c_append(settings, &(item.len() as u64).to_le_bytes());
        settings = crc32c::crc32c_append(settings, item);
    }
    Timeline {
        number: catalog
            .timelines()
            .last()
            .map_or(0, |last| last.number)
            .saturating_add(1),
        cluster_id: status.cluster_id,
        lineage: status.lineage,
        settings,
        is_encrypted: !recipients.is_empty(),
    }
}

/// Rejects archiving an unrelated cluster, whose data a restore would select, or accidentally disabling encryption.
fn check_location(job: &FollowJob<'_>, catalog: &Catalog, new: Timeline) -> Result<(), CommandError> {
    let (timelines, location) = (catalog.timelines(), &job.location);
    let Some(last) = timelines.last() else {
        return Ok(());
    };
    let cause = if !timelines
        .iter()
        .any(|old| old.is_related(new.cluster_id, new.lineage))
    {
        format!(
            "{location} is the archive of another cluster ({:016x}, not {:016x}): use a separate location, or add \
             --force to start a new timeline in it",
            last.cluster_id, new.cluster_id
        )
    } else if last.is_encrypted && !new.is_encrypted {
        format!(
            "the archive {location} is encrypted: specify --recipient, or add --force to continue unencrypted"
        )
    } else {
        return Ok(());
    };
    Err(catalog.error_near(RestoreTarget::Newest, TimelineFilter::default(), cause))
}

fn report_gap(job: &FollowJob<'_>, catalog: &Catalog, head: &Chunk, reason: Option<String>) {
    let Some(old) = catalog.newest_timeline() else {
        return;
    };
    let (cluster, previous) = (head.timeline.cluster_id, old.cluster_id);
    let has_archived_cluster = catalog.timelines().iter().any(|one| one.cluster_id == cluster);
    if !has_archived_cluster {
        tracing::info!(
            cluster = %format_args!("{cluster:016x}"),
            previous = %format_args!("{previous:016x}"),
            "the cluster ID has changed, as after a restore"
        );
    } else {
        let after = catalog
            .head(old)
            .map(|last| tracing::field::display(RestorePoint::at(old, last.end)));
        let until = RestorePoint::at(head.timeline, head.end);
        let reason = reason.as_deref().unwrap_or("no timeline can be continued");
        job.monitor.note_gap();
        tracing::warn!(after, %until, reason, "the archive has a gap");
    }
}

fn begin(job: &FollowJob<'_>, catalog: &Catalog, head: Chunk, event: &str) -> TimelineProgress {
    let (timeline, revision) = (head.timeline.number, head.end.position.revision);
    tracing::info!(location = job.location, timeline, revision, "{event}");
    if head.timeline.is_etcd() {
        tracing::info!(
            "archiving etcd: times are those of arrival, authors are unknown, and only snapshots have users and leases"
        );
    }
    job.monitor.note_timeline(timeline);
    TimelineProgress {
        stored: watch::Sender::new(head),
        is_restorable: watch::Sender::new(false),
        listed_clock_ms: Cell::new(catalog.clock_ms()),
        dropped_sequence: Cell::new(0),
        first_snapshot: Cell::new(None),
    }
}

fn is_mistake(error: &CommandError) -> bool {
    match error {
        CommandError::Usage(_) => true,
        CommandError::Refused { code, .. } => *code != Code::ResourceExhausted,
        CommandError::Failed(text) => STORE_REFUSALS.iter().any(|code| text.contains(code)),
        _ => false,
    }
}

fn explained(error: CommandError) -> CommandError {
    match error {
        CommandError::Refused {
            code: Code::Unimplemented,
            ..
        } => CommandError::failed(
            "continuous backup requires cluster version 3, but the member is an earlier Almadia release; \
             upgrade all members, or use 'almadia backup create'",
        ),
        error => error,
    }
}
