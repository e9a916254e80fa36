//! Serves the History service: changes with their time and author, and lookups by time.
//!
//! `docs/internals/api.md` explains a stream's limits and the guarantees of its position.

mod body;
mod encode;
mod reader;
pub(crate) mod retention;
mod selection;
mod session;

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::Revision;
use almadia_member::access::Freshness;
use almadia_proto::message;
use almadia_store::{Refusal, RequiredPermission, View};
use session::HistorySession;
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
    Some(match method {
        "Changes" => changes(shared, call).await.unwrap_or_else(Status::into_http),
        "RevisionAt" => call.unary(shared.as_ref(), revision_at).await,
        _ => return None,
    })
}

async fn changes<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    call: Call,
) -> Result<Response<Body>, Status> {
    let (caller, wants_leader) = (call.caller(), call.wants_leader());
    let request = call.message(shared).await?;
    let session = HistorySession::begin(shared.clone(), caller.clone(), request, wants_leader).await?;
    Ok(shared.paced(&caller, body::respond(session, shared.config.limits.body_timeout)))
}

/// Converts an error of the retained history. An unreadable file says nothing about the store or the other members.
fn retained_status(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Corrupt => Status::unavailable(
            "almadia: this member cannot read a file of its retained history; use another endpoint, or retry when it has copied the file from a peer",
        ),
        other => ApiError::from(other).into(),
    }
}

fn now_ms<B: ApiBackend>(shared: &ServiceContext<B>, view: &View) -> u64 {
    let now_ms = shared.backend.cluster_time_ms();
    now_ms.unwrap_or_else(crate::auth::now_ms).max(view.time_ms())
}

/// Resolves a time to a revision. Any user may call this, because response headers expose the revision too.
async fn revision_at<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::RevisionAtRequest,
) -> Result<MethodResponse<ProstResponse<pb::RevisionAtResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::User)
        .await?;
    let now_ms = now_ms(shared, &view);
    let time_ms = match request.time_ms {
        0 => now_ms.saturating_sub(request.age_ms),
        time_ms => time_ms,
    };
    let revision = match view.revision_at(time_ms).map_err(ApiError::from)? {
        None if request.retained => view.retained_revision_at(time_ms).map_err(retained_status)?,
        found => found,
    };
    let oldest_time_ms = view.earliest_time_ms().map_err(ApiError::from)?;
    Ok(MethodResponse::unlogged(ProstResponse(message!(
        pb::RevisionAtResponse {
            cluster_id: shared.backend.identity().cluster.get(),
            revision: revision.map_or(0, Revision::get),
            time_ms,
            now_ms,
            oldest_revision: view.compacted().get().max(1),
            oldest_time_ms: oldest_time_ms.unwrap_or(0),
            current_revision: view.revision().get(),
            cluster_version: view.cluster_version().0,
            lineage: view.lineage(),
        }
    ))))
}
