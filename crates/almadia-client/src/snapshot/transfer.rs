//! Receives a snapshot stream, and abandons it when it begins to harm an etcd.
//!
//! etcd holds a read transaction while it sends a snapshot. Meanwhile it reuses no freed page, so its database grows.
//! A defragmentation waits for that transaction, and all requests wait for the defragmentation.

use std::cell::Cell;
use std::time::Duration;

use almadia_proto::SNAPSHOT_WARNING;
use almadia_proto::almadia_v1::ClusterRequest;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{
    MemberListRequest, RangeRequest, SnapshotRequest, SnapshotResponse, StatusRequest,
};
use almadia_snapshot::etcd::is_bbolt;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Streaming};

use crate::background::BackgroundTask;
use crate::cluster::{Cluster, RetryPolicy, Service};
use crate::error::CommandError;
use crate::error_class::without_origin;
use crate::global::Address;
use crate::login::Connection;
use crate::quota_guard::quota_bytes;

/// Number of pieces that wait for the destination.
const QUEUED_PIECES_MAX: usize = 16;
/// Interval between observations of etcd.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long etcd may serve no read, unless the transfer will end within that time again.
const STALL_MAX: Duration = Duration::from_secs(3);

type PieceSender = mpsc::Sender<Result<SnapshotResponse, CommandError>>;

/// A snapshot stream from one member.
pub(super) struct SnapshotTransfer {
    /// A warning that the snapshot may lack acknowledged writes.
    pub warning: Option<String>,
    pieces: mpsc::Receiver<Result<SnapshotResponse, CommandError>>,
    _task: BackgroundTask,
}

impl SnapshotTransfer {
    pub(super) async fn open(
        request: fn() -> Request<SnapshotRequest>,
        cluster: &Cluster,
    ) -> Result<Self, CommandError> {
        let ((tx, pieces), (warn, warning)) = (mpsc::channel(QUEUED_PIECES_MAX), oneshot::channel());
        let task = BackgroundTask::spawn(cluster, async move |cluster| {
            if let Err(error) = receive(request, &cluster, warn, &tx).await {
                let _ = tx.send(Err(error)).await;
            }
        });
        Ok(Self {
            _task: task.await?,
            warning: warning.await.ok().flatten(),
            pieces,
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<SnapshotResponse>, CommandError> {
        self.pieces.recv().await.transpose()
    }
}

async fn receive(
    request: fn() -> Request<SnapshotRequest>,
    cluster: &Cluster,
    warn: oneshot::Sender<Option<String>>,
    tx: &PieceSender,
) -> Result<(), CommandError> {
    let call = |member: Connection| async move {
        let response = MaintenanceClient::on(member.clone()).snapshot(request()).await?;
        Ok(response.map(|pieces| (pieces, member)))
    };
    let (metadata, (mut pieces, member), _) = cluster.call(RetryPolicy::Freely, call).await?.into_parts();
    let warning = metadata
        .get(SNAPSHOT_WARNING)
        .and_then(|value| value.to_str().ok());
    let _ = warn.send(warning.map(str::to_owned));
    let mut received = next(&mut pieces, cluster.timeout()).await?;
    let may_be_etcd = received.as_ref().is_some_and(|first| is_bbolt(&first.blob));
    let remaining_bytes = Cell::new(0);
    let forward = async {
        while let Some(piece) = received {
            remaining_bytes.set(piece.remaining_bytes);
            // The task is cancelled with the receiver.
            let _ = tx.send(Ok(piece)).await;
            received = next(&mut pieces, cluster.timeout()).await?;
        }
        Ok(())
    };
    tokio::select! {
        outcome = forward => outcome,
        Some(harm) = watch_for_harm(&member, cluster.last_address(), &remaining_bytes), if may_be_etcd => {
            Err(CommandError::failed(format!("the snapshot was abandoned, because {harm}")))
        }
    }
}

async fn next(
    pieces: &mut Streaming<SnapshotResponse>,
    silence_max: Duration,
) -> Result<Option<SnapshotResponse>, CommandError> {
    let failed = |why: &str| {
        CommandError::failed(format!(
            "the snapshot transfer failed: {why}; no snapshot was saved, so try again or use another endpoint"
        ))
    };
    match timeout(silence_max, pieces.message()).await {
        Ok(Ok(piece)) => Ok(piece),
        Ok(Err(status)) => Err(failed(without_origin(status.message()))),
        Err(_) => Err(failed("timed out waiting for more data")),
    }
}

/// Returns why the transfer must end, or `None` at once if the member is not etcd.
async fn watch_for_harm(
    member: &Connection,
    address: &Address,
    remaining_bytes: &Cell<u64>,
) -> Option<&'static str> {
    let refusal = AdminClient::on(member.clone())
        .cluster(ClusterRequest::default())
        .await
        .err()?;
    if refusal.code() != Code::Unimplemented {
        return None;
    }
    tokio::select! {
        () = wait_for_stall(member, remaining_bytes) => Some(
            "etcd has stopped serving, as when a defragmentation waits for the snapshot; try again later",
        ),
        Some(()) = wait_for_growth(member, address, remaining_bytes) => Some(
            "etcd reuses no space while it sends one, and has used up half of what its quota had left; compact its \
             history or raise --quota-backend-bytes, and try again",
        ),
    }
}

async fn wait_for_stall(member: &Connection, remaining_bytes: &Cell<u64>) {
    let (mut keys, mut members) = (KvClient::on(member.clone()), ClusterClient::on(member.clone()));
    loop {
        let read = keys.range(RangeRequest {
            key: Bytes::from_static(b"\0"),
            serializable: true,
            count_only: true,
            ..RangeRequest::default()
        });
        let stalled = async {
            sleep(PROBE_INTERVAL).await;
            // This needs no database, so it tells a blocked etcd from a slow link.
            let _ = members.member_list(MemberListRequest::default()).await;
            loop {
                let before = remaining_bytes.get();
                sleep(STALL_MAX).await;
                if remaining_bytes.get() > before / 2 {
                    break;
                }
            }
        };
        tokio::select! {
            _ = read => sleep(PROBE_INTERVAL).await,
            () = stalled => return,
        }
    }
}

/// Returns `None` if the quota is unknown or already exceeded.
async fn wait_for_growth(member: &Connection, address: &Address, remaining_bytes: &Cell<u64>) -> Option<()> {
    let mut client = MaintenanceClient::on(member.clone());
    let start = client.status(StatusRequest {}).await.ok()?.into_inner();
    let quota = quota_bytes(address, &start)
        .await
        .filter(|quota| *quota > start.db_size && start.errors.is_empty())?;
    // Unlike the file's size, the space in use falls again afterwards, so that repeated attempts do not add up.
    let in_use_max = start.db_size_in_use.midpoint(quota);
    loop {
        sleep(PROBE_INTERVAL).await;
        let now = client.status(StatusRequest {}).await.ok()?.into_inner();
        if now.db_size_in_use > in_use_max && remaining_bytes.get() > 0 {
            return Some(());
        }
    }
}
