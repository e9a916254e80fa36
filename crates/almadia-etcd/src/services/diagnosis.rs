//! Serves Almadia's Diagnosis service, for `almadia doctor` and the console.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MemberQuery, MethodResponse, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_member::access::Freshness;
use almadia_proto::message;
use prost::Message;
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
        "Inspect" => Some(call.unary(shared.as_ref(), inspect).await),
        _ => None,
    }
}

/// Returns the facts of this member, followed by those of its peers if requested.
pub(crate) async fn inspect<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::InspectRequest,
) -> Result<MethodResponse<ProstResponse<pb::ClusterFacts>>, Status> {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    crate::slow::request_trace::waits();
    if request.data_files_of != 0 {
        let test = shared.query_data_files(&root, request.data_files_of).await;
        let data_file_test =
            Some(test.ok_or_else(|| Status::not_found("almadia: that member has not tested its files"))?);
        return Ok(MethodResponse::unlogged(ProstResponse(message!(
            pb::ClusterFacts { data_file_test }
        ))));
    }
    let responses = shared
        .query_members(&root, MemberQuery::Diagnosis, request.peers)
        .await;
    let members = responses.into_iter().map(|(member, response)| {
        let facts = response.and_then(|response| pb::MemberFacts::decode(response).ok());
        let mut facts = facts.unwrap_or_else(|| {
            message!(pb::MemberFacts {
                inspection_error: "no report, as from an overloaded member or an earlier release".to_owned(),
                inspection_error_cause: pb::FailureCause::Other.into(),
            })
        });
        let address = member
            .info
            .client_urls
            .first()
            .and_then(|url| url.split_once("://"));
        facts.endpoint = address.map_or("", |(_, address)| address).to_owned();
        facts.member = Some(super::cluster::member(member));
        facts
    });
    Ok(MethodResponse::unlogged(ProstResponse(message!(
        pb::ClusterFacts {
            time_ms: crate::auth::now_ms(),
            members: members.collect(),
        }
    ))))
}
