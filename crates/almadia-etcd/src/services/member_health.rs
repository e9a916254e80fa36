//! Serves Almadia's MemberHealth service, which `almadia status` calls.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_member::access::Freshness;
use almadia_store::RequiredPermission;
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
    match method {
        "Get" => Some(call.unary(shared.as_ref(), get).await),
        _ => None,
    }
}

/// Returns this member's health. Like etcd's Status, it is available to every user.
async fn get<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::MemberHealthRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberHealthResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Local, RequiredPermission::User)
        .await?;
    let response = shared.backend.health_response(view.permit());
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}
