//! Serves the etcd-compatible Lock service, which implements locks using leased keys.
//!
//! Waiters are stored as keys under the lock's name, ordered by create revision ([`queue`]). A lock is granted only
//! after a linearizable read confirms that the key, and thus its lease, still exists. The create revision can be used
//! as a fencing token. A caller without a lease gets an implicit one, which is renewed only while the caller waits.

pub(crate) mod queue;
pub(crate) mod waiter;

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::v3lockpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{DeleteRange, Kind};
use prost::Message;
use queue::{LockQueue, service_status};
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use waiter::{WaitRequest, acquire};

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    let wants_leader = call.wants_leader();
    let response = match method {
        "Lock" => {
            call.unary(shared, |shared, caller, request| {
                lock(shared, caller, request, wants_leader)
            })
            .await
        }
        "Unlock" => call.unary(shared, unlock).await,
        _ => return None,
    };
    Some(response)
}

/// Waits until the caller's lease holds the lock. If the call ends otherwise, its key is deleted.
async fn lock<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::LockRequest,
    wants_leader: bool,
) -> Result<MethodResponse<ProstResponse<pb::LockResponse>>, Status> {
    let wait = WaitRequest {
        lease: request.lease,
        value: None,
        lost: ApiError::SessionExpired,
        wants_leader,
    };
    let position = acquire(LockQueue::new(shared, caller, &request.name), wait)
        .await?
        .position;
    Ok(MethodResponse::unlogged(ProstResponse(pb::LockResponse {
        header: Some(position.header),
        key: position.key,
    })))
}

/// Releases a lock. Succeeds even if the key does not exist.
async fn unlock<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::UnlockRequest,
) -> Result<MethodResponse<ProstResponse<pb::UnlockResponse>>, Status> {
    let len = request.encoded_len();
    let delete = DeleteRange {
        key: request.key,
        ..DeleteRange::default()
    };
    let written = shared.write_keys(&caller, Kind::DeleteRange(delete), len).await;
    let written = written.map_err(service_status)?;
    let answer = ProstResponse(pb::UnlockResponse {
        header: Some(written.header),
    });
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}
