//! Streams the whole store in etcd's format or Almadia's, followed by its SHA-256.

use crate::backend::{ApiBackend, Backup};
use crate::context::{Call, Caller, RootPermit, ServiceContext};
use crate::error::ApiError;
use crate::proto::{SNAPSHOT_WARNING, etcdserverpb as pb};
use crate::transport::stream;
use crate::transport::wire::ProstResponse;
use almadia_member::access::Freshness;
use almadia_member::backup::UnconfirmedSnapshot;
use almadia_member::{BackgroundJob, BackgroundScheduler, Urgency};
use almadia_snapshot::etcd::Export;
use almadia_store::{ImportRefusal, RequiredPermission, View};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use std::cell::Cell;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

/// Chunk size, as in etcd.
const PIECE_BYTES: usize = 32 * 1024;

/// Size of each slice of an export.
const READ_BYTES: usize = 4 * PIECE_BYTES;

/// Size of each read from a backup. On a busy member, the hand-overs to the storage thread take longer than the read,
/// and count towards the backup's share of time.
const BACKUP_READ_BYTES: usize = 16 * PIECE_BYTES;

/// Maximum number of chunks queued for a slow client.
const PIECES_WAITING_MAX: usize = 1;

/// Time after which an export is aborted if the client reads nothing, because it holds a view and a thread.
const EXPORT_STALL_MAX: Duration = Duration::from_secs(300);

/// Minimum export rate, which bounds the view's age. An export that falls [`EXPORT_STALL_MAX`] behind it is aborted.
const EXPORT_BYTES_PER_SECOND_MIN: u32 = 256 * 1024;

/// Time after which a backup is aborted if the client reads nothing. There is no minimum rate, because a backup pins
/// only files and may be throttled by `--max-rate`.
const BACKUP_STALL_MAX: Duration = Duration::from_secs(3600);

/// Interval of the empty keep-alive chunks that are sent while the size of an export is computed.
const HEARTBEAT: Duration = Duration::from_millis(500);

type ChunkSender = mpsc::Sender<Result<ProstResponse<pb::SnapshotResponse>, Status>>;

/// A chunk of a file and the number of bytes remaining after it.
type Chunk = Result<(Bytes, u64), String>;

enum SnapshotSource {
    Backup { backup: Backup, offset: u64 },
    Export(mpsc::Receiver<Chunk>),
}

/// Opens a snapshot and streams it.
pub(crate) async fn serve<B: ApiBackend>(shared: &Arc<ServiceContext<B>>, call: Call) -> Response<Body> {
    let is_for_job = call.is_from_backup_job();
    let caller = call.caller();
    let (root, source, unconfirmed) = match open(shared, call).await {
        Ok(opened) => opened,
        Err(status) => return status.into_http(),
    };
    let (pieces, receive) = mpsc::channel(PIECES_WAITING_MAX);
    let version = shared.config.storage_version.clone();
    let probes = shared.metrics.probes.clone();
    let begun = Instant::now();
    let shared = shared.clone();
    tokio::spawn(async move {
        let check_access = || {
            shared
                .reauthorize(&caller, root.permit(), RequiredPermission::Root)
                .map(drop)
        };
        match send(source, &version, &pieces, check_access).await {
            Ok(()) => probes.note_backup(begun.elapsed(), is_for_job),
            Err(status) => drop(pieces.send(Err(status)).await),
        }
    });
    let mut response = stream::respond(ReceiverStream::new(receive));
    if let Some(warning) = unconfirmed {
        // etcd's clients ignore the metadata.
        tracing::warn!("{warning}");
        let value = warning.to_string().replace(char::is_control, " ").parse();
        let value = value.expect("a header value may contain anything but control characters");
        response.headers_mut().insert(SNAPSHOT_WARNING, value);
    }
    response
}

async fn open<B: ApiBackend>(
    shared: &ServiceContext<B>,
    call: Call,
) -> Result<(RootPermit, SnapshotSource, Option<UnconfirmedSnapshot>), Status> {
    let (caller, is_own_client) = (call.caller(), call.is_from_almadia());
    let _: pb::SnapshotRequest = call.message(shared).await?;
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let unconfirmed = shared.backend.confirm_snapshot(&root).await.err();
    let source = open_source(shared, &caller, &root, is_own_client).await?;
    // The member may have caught up meanwhile, so the token must be valid in the state of the snapshot too.
    let root = shared.root_permit(&caller, Freshness::Local).await?;
    Ok((root, source, unconfirmed))
}

async fn open_source<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    root: &RootPermit,
    is_own_client: bool,
) -> Result<SnapshotSource, Status> {
    let cannot =
        |reason: String| Status::unavailable(format!("etcdserver: failed to create snapshot: {reason}"));
    if is_own_client {
        return Ok(SnapshotSource::Backup {
            backup: shared.backend.backup(root).await.map_err(cannot)?,
            offset: 0,
        });
    }
    let permit = shared.exports.clone().acquire_owned().await;
    let view = shared.reauthorize(caller, root.permit(), RequiredPermission::Root)?;
    if view.is_importing() {
        return Err(ApiError::Import(ImportRefusal::InProgress).into());
    }
    let (chunks, receive) = mpsc::channel(PIECES_WAITING_MAX);
    let scheduler = shared.backend.scheduler();
    // Not the runtime's blocking threads: reads of evicted values need those.
    let thread = std::thread::Builder::new()
        .name("export".to_owned())
        .spawn(move || {
            if let Err(error) = export(&view, &chunks, &scheduler) {
                let _ = chunks.blocking_send(Err(error.to_string()));
            }
            drop(permit);
        });
    thread.map_err(|error| cannot(error.to_string()))?;
    Ok(SnapshotSource::Export(receive))
}

fn export(view: &View, chunks: &mpsc::Sender<Chunk>, scheduler: &BackgroundScheduler) -> io::Result<()> {
    let slice = Cell::new(Some(scheduler.begin(BackgroundJob::Snapshot)));
    // The wait for a slow client is no work, and counts towards the pause.
    let end_slice = |chunk: Option<(&[u8], u64)>| {
        let resume_at = Instant::now()
            + slice
                .take()
                .map_or(Duration::ZERO, |slice| slice.end(Urgency::Low));
        if let Some((bytes, remaining)) = chunk {
            chunks
                .blocking_send(Ok((Bytes::copy_from_slice(bytes), remaining)))
                .map_err(io::Error::other)?;
        }
        std::thread::sleep(resume_at.saturating_duration_since(Instant::now()));
        slice.set(Some(scheduler.begin(BackgroundJob::Snapshot)));
        Ok(())
    };
    let (mut sent_at, mut slice_bytes) = (Instant::now(), 0);
    let mut discard = CallbackWriter(|bytes: &[u8]| {
        slice_bytes += bytes.len();
        if sent_at.elapsed() >= HEARTBEAT {
            sent_at = Instant::now();
            end_slice(Some((&[], view.sizes().bytes.max(1))))
        } else if slice_bytes >= READ_BYTES {
            slice_bytes = 0;
            end_slice(None)
        } else {
            Ok(())
        }
    });
    let export = Export::measure(view, &mut discard)?;
    let mut remaining = export.bytes();
    let out = CallbackWriter(|bytes: &[u8]| {
        end_slice(Some((bytes, remaining - bytes.len() as u64)))?;
        remaining -= bytes.len() as u64;
        Ok(())
    });
    let mut out = BufWriter::with_capacity(READ_BYTES, out);
    export.write(&mut out)?;
    out.flush()
}

async fn send(
    mut source: SnapshotSource,
    version: &str,
    pieces: &ChunkSender,
    check_access: impl Fn() -> Result<(), ApiError>,
) -> Result<(), Status> {
    let is_export = matches!(source, SnapshotSource::Export(_));
    let mut sender = PacedChunkSender {
        pieces,
        version,
        export_allowance: is_export.then_some(EXPORT_STALL_MAX),
    };
    let mut digest = Context::new(&SHA256);
    loop {
        let (mut chunk, remaining) = source.next().await.map_err(Status::data_loss)?;
        loop {
            check_access()?;
            // Hashed piece by piece, so that requests run in between.
            let piece = chunk.split_to(chunk.len().min(PIECE_BYTES));
            digest.update(&piece);
            sender.send(piece, remaining + chunk.len() as u64).await?;
            if chunk.is_empty() {
                break;
            }
        }
        if remaining == 0 {
            return sender
                .send(Bytes::copy_from_slice(digest.finish().as_ref()), 0)
                .await;
        }
    }
}

/// Sends chunks, and aborts if the client is too slow.
struct PacedChunkSender<'a> {
    pieces: &'a ChunkSender,
    version: &'a str,
    /// The time that an export may still wait for its client; `None` for a backup.
    export_allowance: Option<Duration>,
}

impl PacedChunkSender<'_> {
    async fn send(&mut self, blob: Bytes, remaining_bytes: u64) -> Result<(), Status> {
        let earned = Duration::from_secs(blob.len() as u64) / EXPORT_BYTES_PER_SECOND_MIN;
        let response = pb::SnapshotResponse {
            header: None,
            remaining_bytes,
            blob,
            version: self.version.to_owned(),
        };
        let wait_max = self
            .export_allowance
            .map_or(BACKUP_STALL_MAX, |left| left.min(EXPORT_STALL_MAX));
        let started_at = tokio::time::Instant::now();
        let sent = self
            .pieces
            .send_timeout(Ok(ProstResponse(response)), wait_max)
            .await;
        if let Some(left) = &mut self.export_allowance {
            *left = left.saturating_sub(started_at.elapsed()) + earned;
        }
        sent.map_err(|_| Status::deadline_exceeded("the client has stopped reading the snapshot, or reads too slowly; use 'almadia snapshot save' on a slow link"))
    }
}

impl SnapshotSource {
    async fn next(&mut self) -> Chunk {
        let chunk = match self {
            Self::Export(chunks) => chunks.recv().await.transpose()?,
            Self::Backup { backup, offset } => {
                let read = backup.read(*offset, BACKUP_READ_BYTES).await?;
                *offset += read.len() as u64;
                (!read.is_empty()).then(|| (read, backup.bytes() - *offset))
            }
        };
        chunk.ok_or_else(|| "the snapshot ended before its expected size".to_owned())
    }
}

struct CallbackWriter<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for CallbackWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.0)(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a transfer of 5000 chunks completes if the client reads one chunk per `interval`.
    async fn completes(is_export: bool, interval: Duration) -> bool {
        let (tx, mut rx) = mpsc::channel(PIECES_WAITING_MAX);
        tokio::spawn(async move {
            while rx.recv().await.is_some() {
                tokio::time::sleep(interval).await;
            }
        });
        let mut sender = PacedChunkSender {
            pieces: &tx,
            version: "",
            export_allowance: is_export.then_some(EXPORT_STALL_MAX),
        };
        let piece = Bytes::from(vec![0; PIECE_BYTES]);
        for _ in 0..5000 {
            if sender.send(piece.clone(), 1).await.is_err() {
                return false;
            }
        }
        true
    }

    #[tokio::test(start_paused = true)]
    async fn minimum_rate_applies_only_to_exports() {
        assert!(completes(true, Duration::from_millis(120)).await);
        assert!(!completes(true, Duration::from_secs(1)).await);
        assert!(completes(false, Duration::from_secs(600)).await);
        assert!(!completes(false, 2 * BACKUP_STALL_MAX).await);
    }
}
