//! Isolates, heals and crashes a member on request, for drills and tests.
//!
//! This can break the quorum, so it requires `--enable-fault-injection` and, if auth is enabled, the root role. The
//! binary's [`FaultSwitch`] injects the faults.

use crate::backend::{ApiBackend, FaultSwitch, IsolatedPeers};
use crate::context::{Caller, MethodResponse, RootPermit, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::MemberId;
use almadia_member::access::Freshness;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::Status;

/// Maximum duration of an isolation. It exceeds any drill and does not overflow timers.
const HEAL_AFTER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum number of peers in a request, which exceeds any cluster size.
const PEERS_MAX: usize = 64;

/// Status message reported while fault injection is enabled.
pub(crate) const ENABLED: &str = "fault injection is enabled (--enable-fault-injection)";
/// Status message reported while the member is isolated.
pub(crate) const CUT_OFF: &str = "cut off from peers by fault injection";

type FaultsResult = Result<MethodResponse<ProstResponse<pb::FaultsResponse>>, Status>;

/// Isolates this member from its peers.
pub(crate) async fn isolate<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::IsolateRequest,
) -> FaultsResult {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    let switch = switch(shared, &root)?;
    let own = shared.backend.identity().member;
    let peers: BTreeSet<MemberId> = request.peers.into_iter().map(MemberId).collect();
    if peers.len() > PEERS_MAX {
        return Err(Status::invalid_argument(format!(
            "too many peers (limit {PEERS_MAX}); omit the list to isolate the member from all peers"
        )));
    }
    let known = shared.backend.status(root.permit()).members;
    if let Some(stranger) = peers
        .iter()
        .find(|peer| !known.iter().any(|member| member.id == **peer))
    {
        return Err(Status::not_found(format!("member {stranger} not found")));
    }
    if peers.contains(&own) {
        return Err(Status::invalid_argument(
            "a member cannot be isolated from itself",
        ));
    }
    let heal_after = Duration::from_millis(request.heal_after_ms);
    if heal_after > HEAL_AFTER_MAX {
        return Err(Status::invalid_argument(
            "the isolation timeout must not exceed 24 hours",
        ));
    }
    let from = if peers.is_empty() {
        IsolatedPeers::All
    } else {
        IsolatedPeers::Some(peers)
    };
    switch.cut(from, Some(heal_after).filter(|time| !time.is_zero()));
    Ok(answer(shared, &root))
}

/// Reverts [`isolate`].
pub(crate) async fn heal<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::HealRequest,
) -> FaultsResult {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    switch(shared, &root)?.cut(IsolatedPeers::Nobody, None);
    Ok(answer(shared, &root))
}

/// Returns the state of fault injection. Requires root, because it lists the member's peers.
pub(crate) async fn faults<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::FaultsRequest,
) -> FaultsResult {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    Ok(answer(shared, &root))
}

/// Kills this member's process.
pub(crate) async fn crash<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::CrashRequest,
) -> FaultsResult {
    let root = shared.root_permit(&caller, Freshness::CurrentAuth).await?;
    switch(shared, &root)?.crash();
    Ok(answer(shared, &root))
}

/// Returns the fault injector, or an error if fault injection is disabled.
fn switch<'a, B: ApiBackend>(
    shared: &'a ServiceContext<B>,
    root: &RootPermit,
) -> Result<&'a dyn FaultSwitch, Status> {
    shared.fault_switch(root).ok_or_else(|| {
        Status::failed_precondition(
            "fault injection is not enabled on this member; start it with --enable-fault-injection (do not use it in production)",
        )
    })
}

fn answer<B: ApiBackend>(
    shared: &ServiceContext<B>,
    root: &RootPermit,
) -> MethodResponse<ProstResponse<pb::FaultsResponse>> {
    let member = shared.backend.status(root.permit());
    let cut_off = shared.cut_off();
    let cut_from = match &cut_off {
        Some(IsolatedPeers::Some(peers)) => peers.iter().map(|peer| peer.get()).collect(),
        _ => Vec::new(),
    };
    MethodResponse::unlogged(ProstResponse(pb::FaultsResponse {
        member_id: member.member.get(),
        name: member.name,
        enabled: cut_off.is_some(),
        isolated: cut_off == Some(IsolatedPeers::All),
        cut_from,
    }))
}
