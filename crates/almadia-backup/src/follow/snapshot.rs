//! Adds a snapshot to the timeline while archiving continues.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use almadia_archive::archive::{Snapshot, TimedPosition, Timeline, TimelinePosition};
use almadia_archive::cannot_use;
use almadia_archive::location::BackupLocation;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::snapshot::WriteBehind;
use almadia_client::snapshot::save;
use almadia_proto::etcdserverpb::StatusRequest;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_snapshot::etcd::EtcdSnapshot;
use almadia_snapshot::internal::{SpaceGuard, check_space};
use almadia_store::disk;
use tokio::time::timeout;

use super::monitor::MonitoredOperation;
use super::space::{SpaceNeed, SpaceReservation};
use super::{FollowJob, TimelineProgress, source};

/// Timeout per member, which allows for the checkpoint that precedes the first byte.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Timeout for the cluster time to advance after a snapshot.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(5);

/// The cluster is considered idle if a snapshot's log time is older than this.
const IDLE_MS: u64 = 2000;

/// Maximum number of bytes to buffer for the manifest, over twice its maximum size. Beyond that the snapshot is
/// invalid.
const FRONT_BYTES_MAX: usize = 160 << 20;

/// Forwards a snapshot to a writer, and reads its position from the leading manifest.
struct ManifestReader<W> {
    out: W,
    /// The buffered start of the snapshot. Empty once the manifest has been read.
    front: Vec<u8>,
    /// The buffer size at the last parse attempt. Parsing is retried whenever `front` has doubled.
    tried_bytes: usize,
    state: Option<SnapshotState>,
}

/// Forwards a snapshot to a writer, and optionally to a file.
struct CopyingWriter<W> {
    out: W,
    copy: Option<SpaceGuard<File>>,
}

#[derive(Clone, Copy)]
struct SnapshotState {
    mark: TimedPosition,
    is_importing: bool,
}

/// Downloads, encrypts and stores a snapshot.
pub(super) async fn take(job: &FollowJob<'_>, progress: &TimelineProgress) -> Result<Snapshot, CommandError> {
    let before = *progress.stored.borrow();
    let cluster = job.cluster.again().with_attempt_max(ATTEMPT_MAX, SILENCE_MAX);
    // This also finds a working member, which the next two calls use.
    let now_ms = source::status(&cluster).await?.now_ms;
    let file = job.folder.stage()?;
    let path = file.path().to_owned();
    let reservation = reserve(job, &cluster, before.timeline, &path).await?;
    let mut out = job
        .recipients
        .encrypt(WriteBehind::new(file.as_file()))
        .map_err(cannot_use(&path))?;
    let (mut mark, is_complete) = match before.timeline.is_etcd() {
        true => (
            TimedPosition {
                position: download_etcd(job, &cluster, &mut out, &path).await?,
                time_ms: now_ms,
            },
            true,
        ),
        false => download(job, &cluster, &mut out, &path).await?,
    };
    let written = out.finish().and_then(|_| file.as_file().metadata());
    let bytes = written.map_err(cannot_use(&path))?.len();
    job.space.snapshot_bytes.set(Some(bytes));
    let cluster_id = source::status(&cluster).await?.cluster_id;
    if !is_complete || cluster_id != before.timeline.cluster_id || mark.position < before.end.position {
        return Err(invalid("the member has no quorum, or belongs to another cluster"));
    }
    let written_ms = job.source.written_ms(cluster_id, mark.position.revision).await;
    // Only the chunks prove that the snapshot belongs to this timeline.
    let mut stored = progress.stored.subscribe();
    let _ = stored.wait_for(|head| head.end.position >= mark.position).await;
    // The log time of a restored cluster is that of its backup, and would make the timeline begin in the past. The
    // member's own reading is trusted only as far as the log confirms it.
    if now_ms > mark.time_ms + IDLE_MS {
        let _ = timeout(
            CLOCK_WAIT_MAX,
            stored.wait_for(|head| head.end.time_ms > mark.time_ms),
        )
        .await;
        mark.time_ms = mark.time_ms.max(now_ms.min(stored.borrow().end.time_ms));
    }
    mark.time_ms = mark.time_ms.max(before.end.time_ms);
    let snapshot = Snapshot {
        timeline: before.timeline,
        mark,
        written_ms,
        clock_ms: stored.borrow().clock_ms.max(progress.listed_clock_ms.get()),
        bytes,
    };
    drop(reservation);
    let need = SpaceNeed {
        object_bytes: snapshot.bytes,
        volume_bytes: 0,
    };
    job.make_room(before.timeline, need).await??;
    let _reservation = job.space.reserve(snapshot.bytes);
    job.folder.store(file, &snapshot.name()).await?;
    job.note_stored(snapshot.bytes);
    tracing::info!(
        revision = mark.position.revision,
        bytes = snapshot.bytes,
        "stored a snapshot"
    );
    Ok(snapshot)
}

/// Makes room for a snapshot, before the member is asked for one. `staged` is the file that will receive it.
async fn reserve<'a>(
    job: &'a FollowJob<'_>,
    cluster: &Cluster,
    timeline: Timeline,
    staged: &Path,
) -> Result<SpaceReservation<'a>, CommandError> {
    let status = cluster
        .ask(RetryPolicy::Freely, StatusRequest {}, MaintenanceClient::status)
        .await?;
    let database_bytes = status.get_ref().db_size.unsigned_abs();
    // Almadia's snapshots are compressed, so its database size is only an upper bound.
    let expected_bytes = match timeline.is_etcd() {
        true => database_bytes,
        false => job
            .space
            .snapshot_bytes
            .get()
            .unwrap_or(0)
            .clamp(database_bytes / 8, database_bytes),
    };
    // For encryption, and for the writes until the download ends.
    let object_bytes = expected_bytes + expected_bytes / 16;
    let (temporary, has_copy) = (std::env::temp_dir(), timeline.is_etcd() && timeline.is_encrypted);
    let device = |path: &Path| path.metadata().ok().map(|file| file.dev());
    let is_copy_beside = has_copy && device(&temporary) == device(staged);
    let volume_bytes = object_bytes.saturating_mul(1 + u64::from(is_copy_beside));
    let room = job
        .make_room(
            timeline,
            SpaceNeed {
                object_bytes,
                volume_bytes,
            },
        )
        .await?;
    let room = room.and_then(
        |()| match has_copy || matches!(job.folder, BackupLocation::Bucket(_)) {
            true => check_space(&temporary, volume_bytes).map_err(cannot_use(&temporary)),
            false => Ok(()),
        },
    );
    job.monitor.note_full(MonitoredOperation::Snapshot, room.is_err());
    room?;
    // The guess for the next attempt, unless this one completes.
    job.space.snapshot_bytes.set(Some(object_bytes.saturating_mul(2)));
    Ok(job.space.reserve(object_bytes))
}

/// Returns the snapshot's mark, and whether the member had all acknowledged writes.
async fn download(
    job: &FollowJob<'_>,
    cluster: &Cluster,
    out: impl Write + Send,
    path: &Path,
) -> Result<(TimedPosition, bool), CommandError> {
    let mut reader = ManifestReader {
        out,
        front: Vec::new(),
        tried_bytes: 0,
        state: None,
    };
    let is_complete = save::stream_for_backup_at(job.download.max_rate, &mut reader, path, cluster).await?;
    reader.try_front();
    match reader.state {
        None => Err(invalid("it has no valid manifest")),
        Some(state) if state.is_importing => Err(invalid("an import is in progress")),
        Some(state) => Ok((state.mark, is_complete)),
    }
}

/// Returns the snapshot's position, which only the whole file reveals. The job cannot read back what it encrypts, so it
/// then also writes an unnamed copy to `TMPDIR`.
async fn download_etcd(
    job: &FollowJob<'_>,
    cluster: &Cluster,
    out: impl Write + Send,
    path: &Path,
) -> Result<TimelinePosition, CommandError> {
    let temporary = std::env::temp_dir();
    let copy = (!job.recipients.is_empty()).then(tempfile::tempfile).transpose();
    let mut writer = CopyingWriter {
        out,
        copy: copy
            .map_err(cannot_use(&temporary))?
            .map(|copy| SpaceGuard::new(copy, &temporary)),
    };
    save::stream_for_backup_at(job.download.max_rate, &mut writer, path, cluster).await?;
    let plain = writer
        .copy
        .map_or_else(|| File::open(path), |copy| Ok(copy.into_inner()))
        .map_err(cannot_use(path))?;
    let opened = tokio::task::spawn_blocking(|| EtcdSnapshot::open(plain)).await;
    let (_, state) = opened.map_err(CommandError::failed)?.map_err(invalid)?;
    Ok(TimelinePosition::new(state.revision.get(), 0))
}

fn invalid(why: impl std::fmt::Display) -> CommandError {
    CommandError::failed(format!("the snapshot cannot be used: {why}"))
}

impl<W: Write> Write for CopyingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(copy) = &mut self.copy {
            copy.write_all(bytes)
                .map_err(|error| io::Error::other(format!("its copy in TMPDIR: {error}")))?;
        }
        self.out.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W> ManifestReader<W> {
    fn try_front(&mut self) {
        self.tried_bytes = self.front.len();
        if let Ok(tables) = disk::Archive::open(&self.front[..]).and_then(|snapshot| snapshot.tables()) {
            self.state = Some(SnapshotState {
                mark: TimedPosition {
                    position: TimelinePosition::new(
                        tables.revision().get(),
                        tables.journal().last_sequence(),
                    ),
                    time_ms: tables.time_ms(),
                },
                is_importing: tables.is_importing(),
            });
            self.front = Vec::new();
        }
    }
}

impl<W: Write> Write for ManifestReader<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        if self.state.is_none() && self.front.len() < FRONT_BYTES_MAX {
            self.front.extend_from_slice(bytes);
            if self.front.len() >= 2 * self.tried_bytes {
                self.try_front();
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
