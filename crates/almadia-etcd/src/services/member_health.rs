//! Serves Almadia's MemberHealth service, which `almadia status` calls.

use crate::backend::{Backend, Health};
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_member::access::Freshness;
use almadia_store::RequiredPermission;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: Backend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    match method {
        "Get" => Some(call.unary(shared.as_ref(), get).await),
        _ => None,
    }
}

/// Returns this member's health. Like etcd's Status, it is available to every user.
async fn get<B: Backend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::MemberHealthRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberHealthResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Local, RequiredPermission::User)
        .await?;
    let mut response = response(shared.backend.health());
    response.member_id = shared.backend.identity().member.get();
    response.is_migrating = view.is_importing();
    response.leadership_age_ms = shared.backend.leadership_age(view.permit()).map(millis);
    if let Some(status) = shared.backend.cluster_version_status() {
        response.cluster_version = status.version.0;
        response.max_cluster_version = status.version_max.0;
        response.cluster_version_hold = status.hold.unwrap_or_default();
    }
    if let Some(state) = shared.backend.witness_state() {
        response.witness_state = state.name().to_owned();
        response.witness_description = state.to_string();
    }
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

fn response(health: Health) -> pb::MemberHealthResponse {
    let texts = health
        .problem
        .map(|problem| (problem.name().to_owned(), problem.to_string()));
    // The message is non-exhaustive, so it has no struct expression outside its crate.
    let mut response = pb::MemberHealthResponse::default();
    (response.problem, response.description) = texts.unwrap_or_default();
    response.fails_readiness = !health.is_ready();
    response.unsynced_age_ms = millis(health.unsynced_age);
    response.sync_latency_ms = millis(health.sync_latency);
    response.low_on_space = health.low_on_space;
    response.low_on_memory = health.low_on_memory;
    response.leader_priority = health.leader_priority;
    response
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
