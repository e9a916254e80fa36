//! Handles openraft's requests from peers, in one task per connection.
//!
//! A malformed frame only closes its connection and logs one warning.

mod append_lane;
mod control_lane;

pub use append_lane::serve_append;
pub use control_lane::{ControlService, ControlTraffic};

use crate::error::to_text;
use crate::network::Pipe;
use crate::raft::{RaftSnapshotMeta, RaftVote, from_position};
use crate::state_machine::{Raft, RaftSnapshot, SnapshotData};
use crate::storage_thread::StorageHandle;
use crate::wire::snapshot;
use crate::wire::snapshot::{FrameKind, SnapshotAck, SnapshotAckKind, SnapshotFrame};
use almadia_command::MemberId;
use almadia_store::disk::{DiskStore, MANIFEST_BYTES_MAX, SnapshotSink};
use bytes::{Bytes, BytesMut};
use openraft::storage::Snapshot;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Ensures that one snapshot is received at a time, because they share a directory. A newer snapshot cancels an older one that is
/// still in transfer, and waits until that one is cancelled or installed.
#[derive(Clone, Default)]
pub struct InboundSnapshots {
    newest: Arc<watch::Sender<u64>>,
    exclusive: Arc<tokio::sync::Mutex<()>>,
    shortage_logged: Arc<std::sync::Mutex<Option<tokio::time::Instant>>>,
}

impl InboundSnapshots {
    /// Returns true at most once a minute, because the leader retries an oversized snapshot every second.
    fn may_log_shortage(&self) -> bool {
        let mut logged = self
            .shortage_logged
            .lock()
            .expect("no panic while the time is locked");
        let now = tokio::time::Instant::now();
        let is_due = logged.is_none_or(|at| now >= at + Duration::from_secs(60));
        if is_due {
            *logged = Some(now);
        }
        is_due
    }

    /// Registers a new transfer. The returned receiver is notified when a newer one starts.
    fn begin(&self) -> watch::Receiver<u64> {
        self.newest.send_modify(|newest| *newest += 1);
        self.newest.subscribe()
    }
}

/// Receives one snapshot, writes its files on the storage thread and installs it.
pub async fn serve_snapshot(
    raft: Raft,
    keeper: StorageHandle,
    receptions: InboundSnapshots,
    from: MemberId,
    mut pipe: Pipe,
) {
    let mut newer = receptions.begin();
    // An installation can wait for a hung disk for any time, so only the newest reception waits for it.
    let _exclusive = tokio::select! {
        biased;
        exclusive = receptions.exclusive.lock() => exclusive,
        _ = newer.changed() => return,
    };
    let (mut bytes, started_at) = (0, tokio::time::Instant::now());
    let received = tokio::select! {
        received = receive_snapshot(&keeper, from, &mut pipe, &mut bytes) => received,
        _ = newer.changed() => Err("a newer snapshot takes its place".to_owned().into()),
    };
    let duration_ms = started_at.elapsed().as_millis() as u64;
    let installed = async {
        let (vote, sink) = received?;
        tracing::info!(peer = %from, bytes, duration_ms, "received snapshot");
        Ok(install(&raft, vote, to_snapshot(sink)?).await?)
    };
    let receipt = match installed.await {
        Ok(vote) => SnapshotAckKind::Done((&vote).into()).into(),
        Err(SnapshotRejection::Failed(reason)) => {
            tracing::warn!(peer = %from, bytes, duration_ms, reason, "failed to receive a snapshot; the leader will send it again");
            SnapshotAckKind::Failed(reason).into()
        }
        Err(SnapshotRejection::NoSpace { available_bytes }) => {
            if receptions.may_log_shortage() {
                tracing::error!(
                    peer = %from,
                    snapshot_bytes = bytes,
                    available_bytes,
                    "a snapshot does not fit on this volume, so this member cannot catch up. Enlarge the volume, compact the history, or \
                     replace the member. The leader compacts automatically if that is enough and --auto-compaction-retention is not set"
                );
            }
            SnapshotAck {
                available_bytes: Some(available_bytes),
                ..SnapshotAckKind::Failed("the snapshot does not fit on the receiver's volume".to_owned())
                    .into()
            }
        }
    };
    // If the sender has disconnected, it will retry.
    let _ = reply(&pipe, receipt).await;
}

/// Why a snapshot was not installed.
enum SnapshotRejection {
    NoSpace { available_bytes: u64 },
    Failed(String),
}

impl From<String> for SnapshotRejection {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// Sets `bytes` to the size of the snapshot as soon as it is known.
async fn receive_snapshot(
    keeper: &StorageHandle,
    from: MemberId,
    pipe: &mut Pipe,
    bytes: &mut u64,
) -> Result<(RaftVote, SnapshotSink), SnapshotRejection> {
    let FrameKind::Header(header) = next_frame(pipe).await? else {
        return Err("protocol error: the snapshot does not start with a header"
            .to_owned()
            .into());
    };
    let vote: RaftVote = header.vote.into();
    let manifest = receive_manifest(pipe, header).await?;
    let resume = move |keeper: &mut DiskStore| {
        keeper.resume(&manifest).map(|sink| {
            let Some(shortage) = sink.shortage() else {
                return Ok(sink);
            };
            sink.discard();
            Err(shortage)
        })
    };
    let resumed = keeper.run(resume).await.map_err(to_text)?.map_err(to_text)?;
    let sink = resumed.map_err(|shortage| {
        *bytes = shortage.snapshot_bytes;
        SnapshotRejection::NoSpace {
            available_bytes: shortage.available_bytes,
        }
    })?;
    *bytes = sink
        .files()
        .iter()
        .map(|file| file.bytes)
        .fold(0, u64::saturating_add);
    tracing::info!(peer = %from, index = %sink.applied().0, bytes = *bytes, "receiving snapshot");
    let (file, offset) = sink.next().unwrap_or((sink.files().len(), 0));
    let file = u32::try_from(file).map_err(to_text)?;
    let receipt = SnapshotAck {
        received: received_bytes(&sink).collect(),
        ..SnapshotAckKind::ResumeAt(snapshot::FileOffset { file, offset }).into()
    };
    reply(pipe, receipt).await?;
    let mut sink = receive_files(keeper, pipe, sink).await?;
    // openraft treats corruption found during installation as fatal.
    let verify = move |_: &mut DiskStore| sink.verify_resumed_files().map(|()| sink);
    Ok((vote, keeper.run(verify).await.map_err(to_text)?.map_err(to_text)?))
}

async fn receive_files(
    keeper: &StorageHandle,
    pipe: &mut Pipe,
    mut sink: SnapshotSink,
) -> Result<SnapshotSink, SnapshotRejection> {
    loop {
        let chunk = match next_frame(pipe).await? {
            FrameKind::Chunk(chunk) => chunk,
            FrameKind::End(_) if sink.next().is_none() => return Ok(sink),
            FrameKind::End(_) => {
                return Err("the sender ended the transfer before all files were complete"
                    .to_owned()
                    .into());
            }
            FrameKind::Header(_) | FrameKind::Manifest(_) => {
                return Err("protocol error: received a second snapshot header"
                    .to_owned()
                    .into());
            }
        };
        // Earlier releases send every file after the first incomplete one from its beginning.
        let file = chunk.file as usize;
        let duplicate_bytes = sink.received(file).unwrap_or(0).saturating_sub(chunk.offset);
        if duplicate_bytes > 0 && duplicate_bytes >= chunk.data.len() as u64 {
            continue;
        }
        let write = move |_: &mut DiskStore| {
            let written = sink.write(
                file,
                chunk.offset + duplicate_bytes,
                &chunk.data[duplicate_bytes as usize..],
            );
            match written {
                Ok(()) => Ok(sink),
                // The volume has filled meanwhile, or does not report its size. The installation needs space too.
                Err(error) if error.is_no_space() => Err(SnapshotRejection::NoSpace {
                    available_bytes: received_bytes(&sink).sum::<u64>() / 8 * 7,
                }),
                Err(error) => Err(to_text(error).into()),
            }
        };
        sink = keeper.run(write).await.map_err(to_text)??;
    }
}

fn received_bytes(sink: &SnapshotSink) -> impl Iterator<Item = u64> {
    (0..sink.files().len()).filter_map(|file| sink.received(file))
}

/// Receives the manifest, which starts in the header. Memory is allocated as the bytes arrive, not for the announced size.
async fn receive_manifest(pipe: &mut Pipe, header: snapshot::SnapshotHeader) -> Result<Bytes, String> {
    if header.manifest_left == 0 {
        return Ok(header.manifest);
    }
    let mut manifest = BytesMut::from(header.manifest);
    let bytes = header.manifest_left.saturating_add(manifest.len() as u64);
    if bytes > MANIFEST_BYTES_MAX {
        return Err(format!(
            "the snapshot manifest has {bytes} bytes, which exceeds the limit of {MANIFEST_BYTES_MAX}"
        ));
    }
    while (manifest.len() as u64) < bytes {
        let FrameKind::Manifest(more) = next_frame(pipe).await? else {
            return Err("the snapshot manifest is incomplete".to_owned());
        };
        manifest.extend_from_slice(&more);
    }
    Ok(manifest.freeze())
}

pub(crate) fn to_snapshot(sink: SnapshotSink) -> Result<RaftSnapshot, String> {
    let (index, term) = sink.applied();
    let last_membership = crate::membership::decode_stored(sink.membership()).map_err(to_text)?;
    let meta = RaftSnapshotMeta {
        last_log_id: from_position(index, term),
        last_membership,
    };
    Ok(Snapshot {
        meta,
        snapshot: SnapshotData::Received(Box::new(sink)),
    })
}

pub(crate) async fn install(raft: &Raft, vote: RaftVote, snapshot: RaftSnapshot) -> Result<RaftVote, String> {
    let response = raft
        .install_full_snapshot(vote, snapshot)
        .await
        .map_err(to_text)?;
    Ok(response.vote)
}

async fn next_frame(pipe: &mut Pipe) -> Result<FrameKind, String> {
    let frame = pipe
        .receive
        .recv()
        .await
        .ok_or("the sender closed the connection")?;
    let frame = snapshot::decode::<SnapshotFrame>(frame).map_err(to_text)?;
    frame
        .kind
        .ok_or_else(|| "protocol error: received an empty snapshot frame".to_owned())
}

async fn reply(pipe: &Pipe, receipt: SnapshotAck) -> Result<(), String> {
    let frame = receipt.encode_to_vec().into();
    pipe.send
        .send(frame)
        .await
        .map_err(|_| "the sender closed the connection".to_owned())
}
