//! Serves the Retention service: the policy and the extent of the retained history.

use super::selection::{KeySelection, ReadAccess};
use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::almadia_v1 as pb;
use crate::retention_defaults::unretained_prefixes;
use crate::transport::wire::ProstResponse;
use almadia_command::{ControlKind, RetentionChange, RetentionPolicy, Revision};
use almadia_member::access::{AuthorizedView, Freshness};
use almadia_member::internal::ExpectedSetting;
use almadia_proto::message;
use almadia_store::RequiredPermission;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

type StatusResponse = Result<MethodResponse<ProstResponse<pb::RetentionStatus>>, Status>;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    Some(match method {
        "Get" => call.unary(shared.as_ref(), get).await,
        "Set" => call.unary(shared.as_ref(), set).await,
        _ => return None,
    })
}

pub(crate) async fn get<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::RetentionGetRequest,
) -> StatusResponse {
    let freshness = if request.serializable {
        Freshness::Local
    } else {
        Freshness::Linearizable
    };
    let view = shared
        .authorize(&caller, freshness, RequiredPermission::User)
        .await?;
    Ok(MethodResponse::unlogged(ProstResponse(status(shared, &view)?)))
}

async fn set<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::RetentionSetRequest,
) -> StatusResponse {
    let authorize = || shared.authorize(&caller, Freshness::Linearizable, RequiredPermission::Root);
    let expected = request.expected.as_ref().map(policy_of);
    // The need for `erase` depends on the earlier policy, so every change is conditional.
    let position = loop {
        let earlier = authorize().await?.retention_policy();
        if expected.as_ref().is_some_and(|expected| *expected != earlier) {
            break None;
        }
        let change = ControlKind::Retention(change_of(&request, &earlier)?);
        let position = shared
            .control(&caller, change, Some(ExpectedSetting::Retention(earlier)))
            .await?;
        if position.is_some() {
            break position;
        }
    };
    let mut status = status(shared, &authorize().await?)?;
    status.conflict = position.is_none();
    Ok(MethodResponse {
        answer: ProstResponse(status),
        position,
    })
}

fn policy_of(policy: &pb::RetentionPolicy) -> RetentionPolicy {
    let sorted = |prefixes: &[Bytes]| Vec::from_iter(BTreeSet::from_iter(prefixes.iter().cloned()));
    message!(RetentionPolicy {
        duration_ms: policy.duration_ms,
        prefixes: sorted(&policy.prefixes),
        excluded: sorted(&policy.exclude_prefixes),
        disk_percent: policy.disk_percent,
    })
}

fn change_of(
    request: &pb::RetentionSetRequest,
    earlier: &RetentionPolicy,
) -> Result<RetentionChange, Status> {
    let policy = request.policy.as_ref().map(policy_of);
    policy
        .iter()
        .try_for_each(RetentionPolicy::check)
        .map_err(Status::invalid_argument)?;
    match &policy {
        None if !request.erase => Err(Status::invalid_argument("the policy is missing")),
        Some(policy) if !request.erase && earlier.is_enabled() && !policy.continues(earlier) => Err(
            Status::failed_precondition("this change discards the retained history; confirm it with --erase"),
        ),
        _ => Ok(message!(RetentionChange {
            policy,
            erase: request.erase
        })),
    }
}

fn status<B: ApiBackend>(
    shared: &ServiceContext<B>,
    view: &AuthorizedView,
) -> Result<pb::RetentionStatus, ApiError> {
    let visible = |mut prefixes: Vec<Bytes>| {
        let actor = view.permit().actor();
        prefixes.retain(|prefix| {
            ReadAccess::check(view, actor.cloned(), &KeySelection::under(prefix), false).is_ok()
        });
        prefixes
    };
    let (policy, usage) = (view.retention_policy(), view.retained_usage());
    let policy = message!(pb::RetentionPolicy {
        duration_ms: policy.duration_ms,
        prefixes: visible(policy.prefixes),
        exclude_prefixes: visible(policy.excluded),
        disk_percent: policy.disk_percent,
    });
    Ok(message!(pb::RetentionStatus {
        policy: Some(policy),
        retained_revision: view.oldest_retained_revision().map_or(0, Revision::get),
        retained_time_ms: view.oldest_retained_time_ms()?.unwrap_or(0),
        oldest_revision: view.compacted().get().max(1),
        oldest_time_ms: view.earliest_time_ms()?.unwrap_or(0),
        used_bytes: usage.bytes,
        limit_bytes: usage.bytes_max,
        is_incomplete: shared.backend.is_history_incomplete(),
        unretained_prefixes: visible(unretained_prefixes(view)),
        now_ms: super::now_ms(shared, view),
    }))
}
