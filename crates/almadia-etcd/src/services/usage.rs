//! Serves Almadia's Usage service, for `almadia du` and `almadia top`.
//!
//! Both methods show the key names of all users, so they require root.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext, read_freshness};
use crate::error::ApiError;
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_member::access::Freshness;
use almadia_proto::message;
use almadia_store::{RequiredPermission, Usage, UsageQuery};
use bytes::Bytes;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// The number of rows if a request has no limit.
const ROWS_DEFAULT: usize = 50;

/// Maximum number of rows. Higher limits are clamped to it.
const ROWS_MAX: usize = 100_000;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    let shared = shared.as_ref();
    Some(match method {
        "DiskUsage" => call.unary(shared, disk_usage).await,
        "Top" => call.unary(shared, top).await,
        _ => return None,
    })
}

/// Returns key counts and sizes by prefix. A member without a leader reports its own state.
pub(crate) async fn disk_usage<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::DiskUsageRequest,
) -> Result<MethodResponse<ProstResponse<pb::DiskUsageResponse>>, Status> {
    shared.root_permit(&caller, Freshness::Local).await?;
    let separator = match request.separator[..] {
        [] => b'/',
        [separator] => separator,
        _ => return Err(Status::invalid_argument("the separator must be a single byte")),
    };
    let turn = shared.usage_reports.clone().acquire_owned().await;
    let freshness = read_freshness(!shared.backend.has_leader());
    let view = shared
        .authorize(&caller, freshness, RequiredPermission::Root)
        .await?;
    let response = spawn_blocking(move || {
        let _turn = turn;
        let mut query = UsageQuery::new(&request.prefix, request.depth as usize, rows(request.limit));
        query.separator = separator;
        let report = view.usage_by_prefix(query);
        let prefixes = report.prefixes.into_iter();
        message!(pb::DiskUsageResponse {
            revision: view.revision().get(),
            total: Some(prefix_usage(request.prefix, report.total)),
            prefixes: prefixes
                .map(|(prefix, usage)| prefix_usage(prefix.into(), usage))
                .collect(),
            other_prefixes: report.other_prefixes,
        })
    });
    let response = response.await.map_err(|_| ApiError::Stopped)?;
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

/// Returns the busiest prefixes, keys and clients of this member in the last few seconds.
pub(crate) async fn top<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::TopRequest,
) -> Result<MethodResponse<ProstResponse<pb::TopResponse>>, Status> {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let response = shared.recent_requests(&root).top(rows(request.limit)).await;
    let mut response = response.ok_or(ApiError::Stopped)?;
    response.member_id = shared.backend.identity().member.get();
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

fn rows(limit: u32) -> usize {
    match limit {
        0 => ROWS_DEFAULT,
        limit => ROWS_MAX.min(limit as usize),
    }
}

fn prefix_usage(prefix: Bytes, usage: Usage) -> pb::PrefixUsage {
    message!(pb::PrefixUsage {
        prefix,
        keys: usage.keys,
        live_bytes: usage.live_bytes,
        history_bytes: usage.history_bytes,
    })
}
