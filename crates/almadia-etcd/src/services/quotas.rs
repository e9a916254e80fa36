//! Serves Almadia's Quotas service: sets, deletes and lists quotas, for root only.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::messages::translate;
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use crate::usage::printable;
use almadia_command::{ControlKind, Priority, Quota};
use almadia_member::access::Freshness;
use almadia_member::internal::ExpectedSetting;
use almadia_proto::internal::QUOTA_PREFIX;
use almadia_proto::message;
use almadia_store::{QuotaStatus, QuotaTable, RequiredPermission};
use bytes::Bytes;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    mut call: Call,
) -> Option<Response<Body>> {
    let shared = shared.as_ref();
    Some(match method {
        "Set" => call.unary(shared, set).await,
        "Delete" => call.unary(shared, delete).await,
        "List" => {
            let metadata = call.metadata.take().unwrap_or_default();
            let prefix = metadata
                .get_bin(QUOTA_PREFIX)
                .and_then(|value| value.to_bytes().ok());
            call.unary(shared, |shared, caller, _: pb::QuotaListRequest| {
                list(shared, caller, prefix)
            })
            .await
        }
        _ => return None,
    })
}

async fn set<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::QuotaSetRequest,
) -> Result<MethodResponse<ProstResponse<pb::QuotaSetResponse>>, Status> {
    let permit = shared
        .permit(&caller, Freshness::CurrentAuth, RequiredPermission::Root)
        .await?;
    let view = || shared.reauthorize(&caller, &permit, RequiredPermission::Root);
    let quota = request
        .quota
        .ok_or_else(|| Status::invalid_argument("the quota is missing"))?;
    check(&quota, view()?.quotas())?;
    let expected = request.expected.map(|mut expected| {
        expected.prefix = quota.prefix.clone();
        ExpectedSetting::Quota(translate::quota(&expected))
    });
    let position = shared
        .control(&caller, ControlKind::SetQuota(translate::quota(&quota)), expected)
        .await?;
    let status = if position.is_some() {
        let usage = view()?.usage(&quota.prefix);
        Some(message!(pb::QuotaStatus {
            quota: Some(quota),
            used_bytes: usage.live_bytes,
            used_keys: usage.keys,
        }))
    } else {
        view()?.quotas().get(&quota.prefix).map(status_message)
    };
    let conflict = position.is_none();
    Ok(MethodResponse {
        answer: ProstResponse(message!(pb::QuotaSetResponse { status, conflict })),
        position,
    })
}

async fn delete<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::QuotaDeleteRequest,
) -> Result<MethodResponse<ProstResponse<pb::QuotaDeleteResponse>>, Status> {
    if shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?
        .quotas()
        .get(&request.prefix)
        .is_none()
    {
        let prefix = printable(&request.prefix[..request.prefix.len().min(QuotaTable::PREFIX_BYTES_MAX)]);
        return Err(Status::not_found(format!(
            "no quota is set for prefix \"{prefix}\""
        )));
    }
    let position = shared
        .control(&caller, ControlKind::DeleteQuota(request.prefix), None)
        .await?;
    Ok(MethodResponse {
        answer: ProstResponse(pb::QuotaDeleteResponse::default()),
        position,
    })
}

/// Returns the quota of `prefix`, or all. The read is linearizable, because clients change a quota based on it.
pub(crate) async fn list<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    prefix: Option<Bytes>,
) -> Result<MethodResponse<ProstResponse<pb::QuotaListResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    let quotas = match prefix {
        Some(prefix) => Vec::from_iter(view.quotas().get(&prefix).map(status_message)),
        None => view.quotas().iter().map(status_message).collect(),
    };
    Ok(MethodResponse::unlogged(ProstResponse(message!(
        pb::QuotaListResponse { quotas }
    ))))
}

/// Validates a quota. The store enforces the same two limits, but its errors do not say which was exceeded.
fn check(quota: &pb::Quota, quotas: &QuotaTable) -> Result<(), Status> {
    if quota.prefix.len() > QuotaTable::PREFIX_BYTES_MAX {
        let max = QuotaTable::PREFIX_BYTES_MAX;
        return Err(Status::invalid_argument(format!(
            "the prefix of a quota must not be longer than {max} bytes"
        )));
    }
    if quota
        .priority
        .is_some_and(|number| Priority::try_from(number).is_err())
    {
        return Err(Status::invalid_argument(
            "the priority must be high, normal or low",
        ));
    }
    if quota.writes_per_second == Some(0) {
        return Err(Status::invalid_argument(
            "the rate must be at least 1 write per second",
        ));
    }
    if quotas.len() >= QuotaTable::QUOTAS_MAX && quotas.get(&quota.prefix).is_none() {
        let max = QuotaTable::QUOTAS_MAX;
        return Err(Status::resource_exhausted(format!(
            "a cluster cannot have more than {max} quotas"
        )));
    }
    Ok(())
}

fn status_message(status: QuotaStatus<'_>) -> pb::QuotaStatus {
    message!(pb::QuotaStatus {
        quota: Some(to_message(status.quota)),
        used_bytes: status.used_bytes,
        used_keys: status.used_keys,
    })
}

fn to_message(quota: &Quota) -> pb::Quota {
    message!(pb::Quota {
        prefix: quota.prefix.clone(),
        bytes: quota.bytes,
        keys: quota.keys,
        priority: quota.priority,
        writes_per_second: quota.writes_per_second,
    })
}
