//! Sends a snapshot of the latest state by streaming its immutable files in chunks.
//!
//! The receiver keeps and reports the files of an interrupted transfer, so only the missing bytes are resent. If it
//! lacks disk space, it reports how much is free; the leader then garbage-collects its files and may compact history.

use super::delivered::DeliveredSnapshots;
use crate::background::{BackgroundJob, Urgency};
use crate::metrics::RaftMetrics;
use crate::network::Pipe;
use crate::purge_guard::PurgeGuards;
use crate::raft::{RaftVote, TypeConfig};
use crate::storage_thread::{NewestView, StorageHandle};
use crate::wire::snapshot::{
    Chunk, FrameKind, SnapshotAck, SnapshotAckKind, SnapshotFrame, SnapshotHeader, decode,
};
use almadia_command::MemberId;
use almadia_pacing::LogThrottle;
use almadia_store::disk::SnapshotSource;
use bytes::Bytes;
use openraft::errors::{NetworkError, StreamingError};
use openraft::raft::SnapshotResponse;
use prost::Message;
use std::cmp::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Chunk size: large enough to amortize the overhead, and small enough not to delay frames for other peers.
const CHUNK_BYTES: usize = 512 * 1024;

/// Backoff after a receiver reports insufficient space. openraft retries immediately, with a checkpoint each time.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(1);

/// Lifetime of a low-space report, unless a snapshot is delivered earlier.
const SHORTAGE_LIFETIME: Duration = Duration::from_secs(5);

/// Timeout for a transfer without progress. It allows a resuming receiver to verify its existing files first.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for the receiver's error message after it has stopped reading.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of peers and causes for which a repeated failure is not logged again.
const LOGGED_FAILURES_MAX: usize = 16;

/// The resources needed to send this member's snapshots.
#[derive(Clone)]
pub struct OutboundSnapshotSource {
    /// The storage thread, which reads the files.
    pub keeper: StorageHandle,
    /// The view that snapshots are made from.
    pub newest: NewestView,
    /// Retains the log entries that follow a snapshot.
    pub purge_guards: PurgeGuards,
    /// Low-space reports from receivers.
    pub shortage: LowSpaceReport,
    pub(super) delivered: DeliveredSnapshots,
    logged_failures: Arc<Mutex<LogThrottle<(MemberId, String)>>>,
}

impl OutboundSnapshotSource {
    /// Creates a source with no purge guards or low-space reports.
    pub fn new(keeper: StorageHandle, newest: NewestView) -> Self {
        Self {
            keeper,
            newest,
            purge_guards: PurgeGuards::default(),
            shortage: LowSpaceReport::default(),
            delivered: DeliveredSnapshots::default(),
            logged_failures: Arc::new(Mutex::new(LogThrottle::new(LOGGED_FAILURES_MAX))),
        }
    }
}

/// The latest report from a receiver with insufficient disk space for a snapshot. Shared between clones.
#[derive(Clone, Debug, Default)]
pub struct LowSpaceReport(Arc<Mutex<Option<(u64, Instant)>>>);

impl LowSpaceReport {
    /// The size of the largest snapshot that would fit, if the report is recent.
    pub fn available_bytes(&self) -> Option<u64> {
        let (bytes, until) = (*self.report())?;
        (Instant::now() < until).then_some(bytes)
    }

    fn report(&self) -> MutexGuard<'_, Option<(u64, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why a transfer has failed.
struct TransferFailure {
    reason: String,
    /// Space available for a snapshot on the receiver, if the transfer failed for lack of disk space.
    available_bytes: Option<u64>,
}

fn failure(reason: impl ToString) -> TransferFailure {
    TransferFailure {
        reason: reason.to_string(),
        available_bytes: None,
    }
}

/// Records the end of a transfer when it is dropped, because openraft cancels a transfer by dropping it.
struct TransferLog<'a> {
    state: &'a OutboundSnapshotSource,
    metrics: &'a RaftMetrics,
    peer: MemberId,
    bytes: u64,
    started_at: Instant,
    failure: Option<String>,
}

impl Drop for TransferLog<'_> {
    fn drop(&mut self) {
        let (peer, bytes, duration_ms) = (
            self.peer,
            self.bytes,
            self.started_at.elapsed().as_millis() as u64,
        );
        let Some(reason) = &self.failure else {
            self.metrics.record_snapshot_sent(peer);
            return tracing::info!(%peer, bytes, duration_ms, "sent snapshot");
        };
        self.metrics.snapshots_failed.inc();
        let mut logged = self
            .state
            .logged_failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if logged.is_due(&(peer, reason.clone()), Instant::now()) {
            tracing::warn!(%peer, bytes, duration_ms, reason, "failed to send a snapshot");
        }
    }
}

/// Sends the newest state and waits for the receiver's result.
pub async fn send(
    peer: MemberId,
    pipe: Pipe,
    vote: RaftVote,
    state: &OutboundSnapshotSource,
    metrics: &RaftMetrics,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let mut log = TransferLog {
        state,
        metrics,
        peer,
        bytes: 0,
        started_at: Instant::now(),
        failure: Some("the transfer was cancelled".to_owned()),
    };
    let TransferFailure {
        reason,
        available_bytes,
    } = match transfer(pipe, vote, state, &mut log).await {
        Ok(response) => {
            log.failure = None;
            state.shortage.report().take();
            return Ok(response);
        }
        Err(error) => error,
    };
    log.failure = Some(reason.clone());
    drop(log);
    if let Some(bytes) = available_bytes {
        *state.shortage.report() = Some((bytes, Instant::now() + SHORTAGE_LIFETIME));
        tokio::time::sleep(SHORTAGE_PAUSE).await;
        remove_garbage(state).await;
    }
    Err(StreamingError::Network(NetworkError::from_string(reason)))
}

/// Shrinks the next snapshot by rewriting the segments that regular garbage collection skips (less than half dead).
/// Does nothing if there was no compaction since the last call. On error, the snapshot is sent at its current size.
async fn remove_garbage(state: &OutboundSnapshotSource) {
    let compacted = state.newest.load().compacted();
    loop {
        let newest = state.newest.clone();
        let piece = state
            .keeper
            .run(move |keeper| keeper.defragment(&newest.load(), compacted));
        let piece = state
            .keeper
            .scheduler()
            .run(BackgroundJob::GarbageCollection, Urgency::High, piece);
        if !matches!(piece.await, Ok(Ok(true))) {
            return;
        }
    }
}

/// Transfers one snapshot.
async fn transfer(
    mut pipe: Pipe,
    vote: RaftVote,
    state: &OutboundSnapshotSource,
    log: &mut TransferLog<'_>,
) -> Result<SnapshotResponse<TypeConfig>, TransferFailure> {
    let newest = state.newest.clone();
    // If the checkpoint fails, as on a full volume, the receiver gets the last one and then the log after it.
    let opened = state
        .keeper
        .run(move |keeper| {
            keeper
                .snapshot(&newest.load())
                .or_else(|_| keeper.snapshot_of_checkpoint())
        })
        .await;
    let source = Arc::new(opened.map_err(failure)?.map_err(failure)?);
    let index = source.applied().0;
    log.bytes = source.bytes();
    // The files may hold deleted data, so a slow receiver keeps them no longer than it keeps the log. The next transfer
    // resumes with the files that the two snapshots share.
    let sending = send_files(&mut pipe, vote, state, source, log.peer);
    let sent = state.purge_guards.unless_overtaken(index, sending).await;
    sent.ok_or_else(|| failure("the log after the snapshot was purged during the transfer"))??;
    // This wait holds no file. With a deadline, an installation that takes longer would be repeated forever.
    match receive_receipt(&mut pipe).await?.kind {
        Some(SnapshotAckKind::Done(seen)) => {
            state.delivered.record(log.peer, index);
            Ok(SnapshotResponse::new(seen.into()))
        }
        other => Err(failure(format!(
            "unexpected response to the end of the snapshot: {other:?}"
        ))),
    }
}

async fn send_files(
    pipe: &mut Pipe,
    vote: RaftVote,
    state: &OutboundSnapshotSource,
    source: Arc<SnapshotSource>,
    peer: MemberId,
) -> Result<(), TransferFailure> {
    send_header(pipe, vote, source.header().clone()).await?;
    let receipt = unless_stalled(receive_receipt(pipe)).await??;
    let Some(SnapshotAckKind::ResumeAt(from)) = receipt.kind else {
        return Err(failure("unexpected response to the snapshot header"));
    };
    tracing::info!(%peer, index = %source.applied().0, bytes = source.bytes(), "sending snapshot");
    for (file, listed) in source.files().iter().enumerate() {
        let by_position = match file.cmp(&(from.file as usize)) {
            Ordering::Less => listed.bytes,
            Ordering::Equal => from.offset,
            Ordering::Greater => 0,
        };
        let offset = receipt.received.get(file).copied().unwrap_or(by_position);
        send_file(pipe, state, &source, (file, offset)).await?;
    }
    send_frame(pipe, FrameKind::End(true)).await
}

async fn unless_stalled<T>(step: impl Future<Output = T>) -> Result<T, TransferFailure> {
    tokio::time::timeout(STALL_TIMEOUT, step)
        .await
        .map_err(|_| failure("timed out waiting for the receiver"))
}

async fn send_header(pipe: &mut Pipe, vote: RaftVote, mut manifest: Bytes) -> Result<(), TransferFailure> {
    let first = manifest.split_to(manifest.len().min(CHUNK_BYTES));
    let header = SnapshotHeader {
        vote: (&vote).into(),
        manifest: first,
        manifest_left: manifest.len() as u64,
    };
    send_frame(pipe, FrameKind::Header(header)).await?;
    while !manifest.is_empty() {
        let more = manifest.split_to(manifest.len().min(CHUNK_BYTES));
        send_frame(pipe, FrameKind::Manifest(more)).await?;
    }
    Ok(())
}

async fn send_file(
    pipe: &mut Pipe,
    state: &OutboundSnapshotSource,
    source: &Arc<SnapshotSource>,
    (file, mut offset): (usize, u64),
) -> Result<(), TransferFailure> {
    while offset < source.files()[file].bytes {
        let reader = source.clone();
        let read = move || reader.read(file, offset, CHUNK_BYTES);
        let read = state.keeper.read_out(state.newest.clone(), read);
        let data = state
            .keeper
            .scheduler()
            .run(BackgroundJob::CatchUp, Urgency::High, read)
            .await;
        let data = data.map_err(failure)?;
        if data.is_empty() {
            return Err(failure(
                "a snapshot file is shorter than the size in its manifest",
            ));
        }
        let len = data.len() as u64;
        let file = u32::try_from(file).expect("a snapshot has at most thousands of files");
        send_frame(pipe, FrameKind::Chunk(Chunk { file, offset, data })).await?;
        offset += len;
    }
    Ok(())
}

async fn send_frame(pipe: &mut Pipe, kind: FrameKind) -> Result<(), TransferFailure> {
    let frame = SnapshotFrame { kind: Some(kind) }.encode_to_vec().into();
    if unless_stalled(pipe.send.send(frame)).await?.is_ok() {
        return Ok(());
    }
    // A receiver that gives up sends the reason before it closes the connection.
    let reason = tokio::time::timeout(REASON_TIMEOUT, receive_receipt(pipe)).await;
    let reason = reason.ok().and_then(Result::err);
    Err(reason.unwrap_or_else(|| failure("the receiver closed the connection")))
}

async fn receive_receipt(pipe: &mut Pipe) -> Result<SnapshotAck, TransferFailure> {
    let frame = pipe
        .receive
        .recv()
        .await
        .ok_or_else(|| failure("the receiver closed the connection"))?;
    let receipt = decode::<SnapshotAck>(frame).map_err(failure)?;
    match receipt.kind {
        Some(SnapshotAckKind::Failed(reason)) => Err(TransferFailure {
            reason,
            available_bytes: receipt.available_bytes,
        }),
        _ => Ok(receipt),
    }
}
