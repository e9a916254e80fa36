//! Serves Almadia's Admin service: log, slow requests, cluster state, imports, fault injection.
//!
//! Used by `almadia log`, `slow`, `status`, `migrate` and `fault`.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::services::faults;
use crate::slow::{SlowRequest, in_words, request_trace};
use crate::transport::wire::ProstResponse;
use almadia_command::{Import, Kind, LogIndex};
use almadia_member::access::Freshness;
use almadia_member::log_dump::LogRow;
use almadia_member::membership::reconcile::MemberStatus;
use almadia_store::{CommandResponse, RequiredPermission};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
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
        "Log" => call.unary(shared, log).await,
        "Cluster" => call.unary(shared, cluster).await,
        "Slow" => call.unary(shared, slow).await,
        "Import" => call.unary(shared, import).await,
        "ReportBackup" => call.unary(shared, report_backup).await,
        "Isolate" => call.unary(shared, faults::isolate).await,
        "Heal" => call.unary(shared, faults::heal).await,
        "Faults" => call.unary(shared, faults::faults).await,
        "Crash" => call.unary(shared, faults::crash).await,
        _ => return None,
    };
    Some(response)
}

/// Returns a page of this member's log. Entries after the commit index may still change.
pub(crate) async fn log<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::LogRequest,
) -> Result<MethodResponse<ProstResponse<pb::LogResponse>>, Status> {
    // The log contains all users' keys and values.
    let root = shared.root_permit(&caller, Freshness::Local).await?;
    let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
    let page = shared
        .backend
        .log(&root, LogIndex(request.from), limit)
        .await
        .map_err(Status::unavailable)?;
    // The log may be ahead of the view that authorized the request.
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let member = shared.backend.status(root.permit());
    Ok(MethodResponse::unlogged(ProstResponse(pb::LogResponse {
        member_id: member.member.get(),
        name: member.name,
        first: page.first.get(),
        last: page.last.get(),
        committed: page.committed.get(),
        entries: page.rows.into_iter().map(entry).collect(),
    })))
}

/// Returns the leader's view of the cluster. Requires permission to list the members.
pub(crate) async fn cluster<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::ClusterRequest,
) -> Result<MethodResponse<ProstResponse<pb::ClusterResponse>>, Status> {
    let permit = shared
        .permit(&caller, Freshness::CurrentAuth, RequiredPermission::User)
        .await?;
    let survey = request_trace::on_leader(shared.backend.cluster_status(&permit)).await;
    let survey = survey.map_err(|error| Status::unavailable(error.to_string()))?;
    let member = |one: MemberStatus| pb::ClusterMember {
        member_id: one.member,
        name: one.name,
        ordinal: one.rank,
        votes: one.votes,
        lag: one.lag,
        heard: one.is_heard,
    };
    Ok(MethodResponse::unlogged(ProstResponse(pb::ClusterResponse {
        members: survey.members.into_iter().map(member).collect(),
        unattended: survey.is_unattended,
        wished_size: survey.wished,
        doing: survey.doing,
        events: survey.history.into_iter().map(|line| line.words).collect(),
    })))
}

/// Returns this member's recent slow requests and their counts by cause.
pub(crate) async fn slow<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::SlowRequest,
) -> Result<MethodResponse<ProstResponse<pb::SlowResponse>>, Status> {
    // Slow requests reveal keys.
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let slow = shared.slow_log(&root);
    let counts = slow.counts().map(|(part, count)| pb::SlowCount {
        part: part.to_owned(),
        words: in_words(part).to_owned(),
        count,
    });
    Ok(MethodResponse::unlogged(ProstResponse(pb::SlowResponse {
        member_id: shared.backend.identity().member.get(),
        counts: counts.into(),
        recent: slow.recent().into_iter().map(slow_call).collect(),
    })))
}

/// Proposes a step of an import.
async fn import<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::ImportRequest,
) -> Result<MethodResponse<ProstResponse<pb::ImportResponse>>, Status> {
    let root = shared.root_permit(&caller, Freshness::Linearizable).await?;
    let has_import = shared
        .reauthorize(&caller, root.permit(), RequiredPermission::Root)?
        .has_import();
    if !has_import && let Some(peer) = request_trace::on_leader(shared.backend.older_peer(&root)).await {
        let reason = "is unreachable or runs an older release; start or upgrade it before migrating";
        return Err(Status::failed_precondition(format!("member {peer} {reason}")));
    }
    let pb::ImportRequest {
        source,
        importer,
        step,
        part,
        is_last_part,
    } = request;
    let bytes = part.len();
    let written = shared
        .write(
            &caller,
            Kind::Import(Import {
                source,
                importer,
                step,
                part,
                is_last_part,
            }),
            bytes,
        )
        .await?;
    Ok(MethodResponse {
        answer: ProstResponse(pb::ImportResponse {
            revision: written.header.revision,
            is_finished: written.answer == CommandResponse::Import { is_finished: true },
        }),
        position: Some(written.position),
    })
}

async fn report_backup<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    result: pb::ReportBackupRequest,
) -> Result<MethodResponse<ProstResponse<pb::ReportBackupResponse>>, Status> {
    shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    shared.metrics.probes.note_backup_job(result);
    Ok(MethodResponse::unlogged(ProstResponse(
        pb::ReportBackupResponse {},
    )))
}

fn slow_call(request: SlowRequest) -> pb::SlowCall {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let since = request.at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let part = |(name, time): (&str, Duration)| pb::SlowPart {
        part: name.to_owned(),
        micros: us(time),
    };
    pb::SlowCall {
        ended_unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
        method: request.method,
        key: request.key,
        client: request.client,
        micros: us(request.took),
        parts: request.parts.each().map(part).into(),
        words: in_words(request.parts.longest()).to_owned(),
    }
}

fn entry(row: LogRow) -> pb::LogEntry {
    // The numbers of the kinds are the same in the log and in the protocol file.
    pb::LogEntry {
        index: row.index.get(),
        term: row.term.get(),
        kind: row.kind as i32,
        checksum: row.checksum,
        bytes: row.bytes,
        description: row.description,
    }
}
