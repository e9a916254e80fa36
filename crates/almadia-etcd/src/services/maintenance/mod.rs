//! Serves the Maintenance service: status, alarms, hashes, backups.
//!
//! These calls do not block other requests: hashes come from a view, backups from immutable files.

mod alarm;
mod downgrade;
mod snapshot;
mod status;

pub(crate) use downgrade::cluster_version;

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::slow::request_trace;
use crate::transport::wire::ProstResponse;
use almadia_command::{MemberId, Revision};
use almadia_member::DefragmentError;
use almadia_member::access::Freshness;
use almadia_store::{HistoryHash, RequiredPermission, View};
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    if method == "Snapshot" {
        return Some(snapshot::serve(shared, call).await);
    }
    let shared = shared.as_ref();
    let response = match method {
        "Status" => call.unary(shared, status::status).await,
        "Alarm" => call.unary(shared, alarm::alarm).await,
        "Hash" => call.unary(shared, hash).await,
        "HashKV" => call.unary(shared, hash_kv).await,
        "Defragment" => call.unary(shared, defragment).await,
        "Downgrade" => call.unary(shared, downgrade::downgrade).await,
        "MoveLeader" => call.unary(shared, move_leader).await,
        _ => return None,
    };
    Some(response)
}

/// Transfers leadership if this member is the leader, and waits for the transfer to complete.
async fn move_leader<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MoveLeaderRequest,
) -> Result<MethodResponse<ProstResponse<pb::MoveLeaderResponse>>, Status> {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let moved = shared.backend.move_leader(&root, MemberId(request.target_id));
    request_trace::on_change(moved).await.map_err(ApiError::from)?;
    // etcd sends no header.
    Ok(MethodResponse::unlogged(ProstResponse(
        pb::MoveLeaderResponse::default(),
    )))
}

/// Waits until the space of all compacted revisions is reclaimed. The member keeps serving requests.
async fn defragment<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::DefragmentRequest,
) -> Result<MethodResponse<ProstResponse<pb::DefragmentResponse>>, Status> {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    request_trace::waits();
    match shared.backend.defragment(&root).await {
        Ok(()) => Ok(MethodResponse::unlogged(ProstResponse(
            pb::DefragmentResponse::default(),
        ))),
        Err(DefragmentError::Stopped(_)) => Err(ApiError::Stopped.into()),
        Err(DefragmentError::Files(error)) if error.is_no_space() => Err(Status::unknown(
            "etcdserver: failed to defragment: the data volume has no space to rewrite a file; delete keys and compact, \
             free up space, or enlarge the volume",
        )),
        Err(error) => Err(Status::unknown(format!(
            "etcdserver: failed to defragment: {error}"
        ))),
    }
}

/// Hashes this member's history up to a revision. 0 selects the current revision, and a negative one hashes nothing.
async fn hash_kv<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::HashKvRequest,
) -> Result<MethodResponse<ProstResponse<pb::HashKvResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::CurrentAuth, RequiredPermission::Root)
        .await?;
    let revision = match request.revision {
        0 => view.revision(),
        asked => Revision(asked),
    };
    let hash = if revision.0 < 0 {
        HistoryHash::default()
    } else {
        view.hash_at(revision).map_err(ApiError::from)?
    };
    let compacted = compacted_at(&view, request.revision).0;
    Ok(MethodResponse::unlogged(ProstResponse(pb::HashKvResponse {
        header: Some(shared.read_header(&view)),
        hash: hash.folded(),
        compact_revision: if compacted == 0 { -1 } else { compacted },
        hash_revision: revision.0,
    })))
}

/// Returns the compact revision to report with the hash at `asked`. etcd caches the hash that it computed during a
/// compaction, together with the previous compact revision.
fn compacted_at(view: &View, asked: i64) -> Revision {
    let compacted = view.compacted();
    match view.sealed() {
        Some(sealed) if asked == compacted.0 => sealed.compacted_before,
        _ => compacted,
    }
}

/// Hashes this member's entire store.
async fn hash<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::HashRequest,
) -> Result<MethodResponse<ProstResponse<pb::HashResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::CurrentAuth, RequiredPermission::Root)
        .await?;
    let hash = view.hash_at(view.revision()).map_err(ApiError::from)?.folded();
    Ok(MethodResponse::unlogged(ProstResponse(pb::HashResponse {
        header: Some(shared.read_header(&view)),
        hash,
    })))
}
