//! Serves the Status method.

use super::cluster_version;
use crate::backend::{self, ApiBackend, IsolatedPeers, active_alarms};
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::error::{ApiError, NO_LEADER};
use crate::proto::etcdserverpb as pb;
use crate::services::faults;
use crate::transport::wire::ProstResponse;
use almadia_command::Revision;
use almadia_member::access::Freshness;
use almadia_store::{RequiredPermission, View};
use std::time::Duration;
use tonic::Status;

/// Maximum time that a request waits for the member to catch up after startup. It is below typical client timeouts,
/// because operators need the status of a member without a quorum.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

/// The revision of a store that has never changed.
const EMPTY_REVISION: Revision = Revision(1);

const CATCHING_UP: &str = "etcdserver: member is catching up with the leader";

/// Returns this member's local status.
///
/// Clients assume that the revision is recent, because etcd serves only after catching up. A member that is still
/// catching up reports that in `errors`. If it has neither data nor an alarm to report, the request fails.
pub(crate) async fn status<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::StatusRequest,
) -> Result<MethodResponse<ProstResponse<pb::StatusResponse>>, Status> {
    let is_behind = !shared.catches_up_within(CATCH_UP_WAIT).await;
    // Open to any user, like the alarm list, because a non-root kube-apiserver needs the version and size. Only etcd
    // 3.5.28 to 3.5.30 required the role root.
    let view = match shared
        .authorize(&caller, Freshness::Local, RequiredPermission::User)
        .await
    {
        Err(ApiError::TimedOut) if is_behind => return Err(Status::unavailable(CATCHING_UP)),
        view => view?,
    };
    let mut member = shared.backend.status(view.permit());
    if !shared.backend.has_leader() {
        // The last known leader is no longer confirmed.
        member.leader = None;
    }
    let revision = view.revision();
    let mut errors = errors(shared, &member, &view);
    if is_behind && member.leader.is_some() {
        if revision == EMPTY_REVISION && active_alarms(&member, &view).is_empty() {
            return Err(Status::unavailable(CATCHING_UP));
        }
        errors.push(CATCHING_UP.to_owned());
    }
    let size = shared.backend.database_size();
    let response = pb::StatusResponse {
        header: Some(shared.header(revision, member.term)),
        version: shared.config.version.clone(),
        db_size: bytes(size.total_bytes),
        leader: member.leader.unwrap_or_default().get(),
        raft_index: member.committed.get(),
        raft_term: member.term.get(),
        raft_applied_index: member.applied.get(),
        errors,
        db_size_in_use: bytes(size.in_use_bytes),
        is_learner: member.is_learner,
        storage_version: cluster_version(view.downgrade().target(), &shared.config).to_owned(),
        db_size_quota: match shared.config.quota_bytes {
            0 => bytes(size.quota_bytes),
            quota => quota,
        },
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: !view.downgrade().target().is_empty(),
            target_version: view.downgrade().target().to_owned(),
        }),
    };
    Ok(MethodResponse::unlogged(ProstResponse(response)))
}

fn errors<B: ApiBackend>(shared: &ServiceContext<B>, member: &backend::Status, view: &View) -> Vec<String> {
    let mut errors = Vec::new();
    if let Some(cut_off) = shared.cut_off() {
        errors.push(faults::ENABLED.to_owned());
        if cut_off != IsolatedPeers::Nobody {
            errors.push(faults::CUT_OFF.to_owned());
        }
    }
    if member.leader.is_none() {
        errors.push(NO_LEADER.to_owned());
    }
    if let Some(problem) = shared.backend.health().problem {
        errors.push(format!("member is unhealthy: {problem}"));
    }
    for alarm in active_alarms(member, view) {
        let kind = pb::AlarmType::try_from(alarm.kind).map_or("UNKNOWN", |kind| kind.as_str_name());
        errors.push(format!("memberID:{} alarm:{kind}", alarm.member.get()));
    }
    errors
}

fn bytes(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
