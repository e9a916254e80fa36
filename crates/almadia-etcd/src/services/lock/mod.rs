//! Serves the etcd-compatible Lock service, which implements locks using leased keys.
//!
//! Waiters are stored as keys under the lock's name, ordered by create revision ([`queue`]). A lock is granted only
//! after a linearizable read confirms that the key, and thus its lease, still exists. The create revision can be used
//! as a fencing token. A caller without a lease gets an implicit one, which is renewed only while the caller waits.

pub(crate) mod queue;

use crate::backend::Backend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext, WriteError};
use crate::error::ApiError;
use crate::proto::v3lockpb as pb;
use crate::slow::request_trace;
use crate::transport::wire::ProstResponse;
use almadia_command::{DeleteRange, Kind};
use prost::Message;
use queue::{LockQueue, uncoded};
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: Backend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    let response = match method {
        "Lock" => call.unary(shared, lock).await,
        "Unlock" => call.unary(shared, unlock).await,
        _ => return None,
    };
    Some(response)
}

/// Waits until the caller's lease holds the lock. If the caller cancels first, its key is deleted.
async fn lock<B: Backend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::LockRequest,
) -> Result<MethodResponse<ProstResponse<pb::LockResponse>>, Status> {
    request_trace::waits();
    let queue = LockQueue::new(shared, caller, &request.name);
    let (give, take) = oneshot::channel();
    // In a task of its own, which outlives the caller, because it must delete the key that it has put.
    tokio::spawn(acquire(queue, request.lease, give));
    let locked = take
        .await
        .unwrap_or(Err(ApiError::Stopped.into()))
        .map_err(uncoded)?;
    Ok(MethodResponse::unlogged(ProstResponse(locked)))
}

async fn acquire<B: Backend>(
    queue: LockQueue<B>,
    lease: i64,
    mut give: oneshot::Sender<Result<pb::LockResponse, WriteError>>,
) {
    let place = match queue.enter(lease, &[]).await {
        Ok(place) => place,
        Err(error) => return drop(give.send(Err(error))),
    };
    let turn = async {
        if place.is_first {
            return Ok(place.header);
        }
        queue.wait_for_turn(place.created).await?;
        queue.confirm(&place, ApiError::SessionExpired).await
    };
    let header = tokio::select! {
        header = turn => header,
        () = give.closed() => Err(ApiError::TimedOut),
        never = queue.keep_session(&place) => match never {},
    };
    let failed = header.is_err();
    let locked = header.map(|header| pb::LockResponse {
        header: Some(header),
        key: place.key.clone(),
    });
    if give.send(locked.map_err(WriteError::from)).is_err() || failed {
        queue.give_up(&place).await;
    }
}

/// Releases a lock. Succeeds even if the key does not exist.
async fn unlock<B: Backend>(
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
    let written = written.map_err(uncoded)?;
    let answer = ProstResponse(pb::UnlockResponse {
        header: Some(written.header),
    });
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}
