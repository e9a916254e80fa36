//! Serves the Cluster service: lists and changes the members, on any member.
//!
//! Requests are validated here, and the leader decides whether to allow a change. As in etcd, headers have no revision.

mod urls;

use crate::backend::{ApiBackend, ClusterMember};
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::slow::request_trace;
use crate::transport::wire::ProstResponse;
use almadia_command::{MemberId, Revision};
use almadia_member::ChangeResult;
use almadia_member::access::Freshness;
use almadia_member::internal::{MembershipChange, RequestError};
use almadia_store::RequiredPermission;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    let shared = shared.as_ref();
    let response = match method {
        "MemberList" => call.unary(shared, member_list).await,
        "MemberAdd" => call.unary(shared, member_add).await,
        "MemberRemove" => call.unary(shared, member_remove).await,
        "MemberUpdate" => call.unary(shared, member_update).await,
        "MemberPromote" => call.unary(shared, member_promote).await,
        _ => return None,
    };
    Some(response)
}

/// Maximum time that a serializable member list waits for recovery after a start. It covers an election; without a
/// leader, the list from the last checkpoint is returned.
const RECOVERY_MAX: Duration = Duration::from_secs(3);

/// Lists the members in ID order. The read is linearizable only on request, and the header has no revision.
pub(crate) async fn member_list<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MemberListRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberListResponse>>, Status> {
    let freshness = if request.linearizable {
        Freshness::Linearizable
    } else {
        // The list of members is useful whatever else is wrong with this member's state.
        shared.catches_up_within(RECOVERY_MAX).await;
        Freshness::Local
    };
    let permit = shared
        .permit(&caller, freshness, RequiredPermission::User)
        .await?;
    let status = shared.backend.status(&permit);
    let response = pb::MemberListResponse {
        header: Some(shared.header(Revision(0), status.term)),
        members: by_id(status.members),
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

/// Adds a member; its name stays empty until it has started.
async fn member_add<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MemberAddRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberAddResponse>>, Status> {
    let peer_urls = urls::check(&request.peer_ur_ls)?;
    let change = MembershipChange::Add {
        peer_urls,
        is_learner: request.is_learner,
    };
    let ChangeResult { member, members } = shared.change_membership(&caller, change).await?;
    let members = by_id(members);
    let added = members.iter().find(|added| added.id == member.get()).cloned();
    let response = pb::MemberAddResponse {
        header: Some(shared.change_header()),
        member: added,
        members,
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

/// Removes a member permanently.
async fn member_remove<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MemberRemoveRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberRemoveResponse>>, Status> {
    let change = MembershipChange::Remove(MemberId(request.id));
    let changed = shared.change_membership(&caller, change).await?;
    let response = pb::MemberRemoveResponse {
        header: Some(shared.change_header()),
        members: by_id(changed.members),
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

/// Sets the URLs at which peers reach a member.
async fn member_update<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MemberUpdateRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberUpdateResponse>>, Status> {
    let peer_urls = urls::check(&request.peer_ur_ls)?;
    let change = MembershipChange::Update(MemberId(request.id), peer_urls);
    let changed = shared.change_membership(&caller, change).await?;
    let response = pb::MemberUpdateResponse {
        header: Some(shared.change_header()),
        members: by_id(changed.members),
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

/// Promotes a learner to a voter.
async fn member_promote<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::MemberPromoteRequest,
) -> Result<MethodResponse<ProstResponse<pb::MemberPromoteResponse>>, Status> {
    let change = MembershipChange::Promote(MemberId(request.id));
    let changed = shared.change_membership(&caller, change).await?;
    let response = pb::MemberPromoteResponse {
        header: Some(shared.change_header()),
        members: by_id(changed.members),
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

impl<B: ApiBackend> ServiceContext<B> {
    async fn change_membership(
        &self,
        caller: &Caller,
        change: MembershipChange,
    ) -> Result<ChangeResult, Status> {
        // Linearizable, because the leader rechecks the user but not the token.
        let root = self.root_permit(caller, Freshness::Linearizable).await?;
        let changed = request_trace::on_change(self.backend.change_membership(&root, change)).await;
        changed.map_err(|error| match error {
            RequestError::HistoryNotCopied => Status::failed_precondition(format!("almadia: {error}")),
            error => ApiError::from(error).into(),
        })
    }

    fn change_header(&self) -> pb::ResponseHeader {
        self.header(Revision(0), self.backend.raft_status().term)
    }
}

fn by_id(members: Vec<ClusterMember>) -> Vec<pb::Member> {
    let mut members: Vec<pb::Member> = members.into_iter().map(member).collect();
    members.sort_by_key(|member| member.id);
    members
}

pub(super) fn member(member: ClusterMember) -> pb::Member {
    pb::Member {
        id: member.id.get(),
        name: member.info.name,
        peer_ur_ls: member.info.peer_urls,
        client_ur_ls: member.info.client_urls,
        is_learner: member.is_learner,
    }
}
