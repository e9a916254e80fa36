//! Evaluates the health of the other voters from their heartbeat responses.

use crate::liveness::{
    HeartbeatResponse, PeerHealth, QuorumHealth, Resources, Voter, is_majority, majority_bound,
};
use crate::raft_handle::RaftHandle;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::time::Duration;

/// Time that a follower may take to acknowledge an entry, in addition to two syncs and two round trips.
const LAG_SLACK: Duration = Duration::from_millis(750);

/// Returns the best transfer target, preferring healthy voters and then the most up-to-date log. Priority breaks ties
/// between voters that have all committed entries.
pub(crate) fn successor(handle: &RaftHandle) -> Option<MemberId> {
    let (term, committed) = (handle.standing.borrow().term, handle.progress().committed);
    let (responsive, quorum) = (responsive_voters(handle, term), handle.liveness.quorum());
    let rank = |(id, matched): &(MemberId, LogIndex)| {
        let voter = responsive.iter().find(|voter| voter.id == *id);
        let healthy = voter.filter(|voter| quorum.is_some_and(|quorum| voter.is_healthy(quorum)));
        let complete = healthy.filter(|_| *matched >= committed);
        let priority = complete.map(|voter| voter.health.leader_priority);
        (healthy.is_some(), priority, *matched)
    };
    other_voters(handle)
        .into_iter()
        .max_by_key(rank)
        .map(|(id, _)| id)
}

/// Returns the other voters and their match indexes.
fn other_voters(handle: &RaftHandle) -> Vec<(MemberId, LogIndex)> {
    let membership = handle.raft.metrics().borrow_watched().membership_config.clone();
    let is_voter = |id: MemberId| membership.voter_ids().any(|voter| voter == id.0);
    let mut replicated = handle.replicated();
    replicated.retain(|(id, _)| *id != handle.own && is_voter(*id));
    replicated
}

pub(crate) fn responsive_voters(handle: &RaftHandle, term: Term) -> Vec<Voter> {
    let voter = |(id, matched): (MemberId, LogIndex)| {
        let health = reported_health(&handle.last_heartbeat(id.0, term)?);
        let is_caught_up = behind_for(handle, id).is_none();
        Some(Voter {
            id,
            health,
            matched,
            is_caught_up,
        })
    };
    other_voters(handle).into_iter().filter_map(voter).collect()
}

/// Returns the time within which a follower that has caught up acknowledges a new entry.
pub(crate) fn lag_max(handle: &RaftHandle, id: MemberId) -> Duration {
    let liveness = &handle.liveness;
    let response = liveness.contacts.heartbeat(id.0, liveness.lease);
    let working = response
        .and_then(|last| last.health)
        .filter(|health| !health.is_stalled);
    let of_quorum = liveness.quorum().map(|quorum| quorum.sync_latency);
    let sync_latency = of_quorum.max(working.map(|health| health.sync_latency));
    let round_trip = response.map(|last| last.round_trip().min(liveness.lease));
    LAG_SLACK + 2 * (sync_latency.unwrap_or_default() + round_trip.unwrap_or_default())
}

pub(crate) fn observe_replication(handle: &RaftHandle, term: Term) {
    let followers = handle
        .replicated()
        .into_iter()
        .filter(|(id, _)| *id != handle.own);
    let samples = Vec::from_iter(followers.map(|(id, matched)| (id, matched, lag_max(handle, id))));
    handle
        .liveness
        .replication
        .observe(term, handle.progress().last, &samples);
}

/// Returns for how long a member has been behind this leader, or `None` if it has caught up.
pub(crate) fn behind_for(handle: &RaftHandle, id: MemberId) -> Option<Duration> {
    let lacking = handle.progress().last.0.saturating_sub(handle.match_index(id).0);
    if id == handle.own || lacking == 0 || lacking <= 1000 && Mutant::CaughtUpByCount.is_planted() {
        return None;
    }
    handle
        .liveness
        .replication
        .behind_for(handle.standing.borrow().term, id)
}

pub(crate) fn has_healthy_majority_of_peers(handle: &RaftHandle, term: Term) -> bool {
    let membership = handle.raft.metrics().borrow_watched().membership_config.clone();
    can_serve(handle, membership.membership().get_joint_config(), |id| {
        let response = handle.last_heartbeat(id, term);
        response.is_some_and(|response| !reported_health(&response).is_stalled)
    })
}

/// Whether the voters that satisfy `counts` could serve without the others: as a majority, or by a takeover.
fn can_serve(handle: &RaftHandle, voters: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    is_majority(voters, &counts) || able_to_take_over(handle, voters).any(counts)
}

fn able_to_take_over(handle: &RaftHandle, voters: &[BTreeSet<u64>]) -> impl Iterator<Item = u64> {
    let is_able = |id: &u64| handle.can_take_over(*id) && !Mutant::PairJudgedBySlower.is_planted();
    voters.iter().flatten().copied().filter(is_able)
}

/// Whether this member leads, and has a majority only with a voter that is [backlogged](PeerHealth::is_backlogged).
pub(crate) fn needs_backlogged_voter(handle: &RaftHandle) -> bool {
    let standing = *handle.standing.borrow();
    let membership = handle.raft.metrics().borrow_watched().membership_config.clone();
    let fails = |id| health_of(handle, id, standing.term).map(|health| health.is_backlogged);
    let is_sound = |id| id == handle.own.0 || fails(id) == Some(false);
    standing.leading
        && membership.voter_ids().any(|id| fails(id) == Some(true))
        && !is_majority(membership.membership().get_joint_config(), is_sound)
}

/// The health that a peer has recently reported to this member as the leader of `term`.
pub(crate) fn health_of(handle: &RaftHandle, peer: u64, term: Term) -> Option<PeerHealth> {
    handle.last_heartbeat(peer, term)?.health
}

/// Computes the health of a majority from the responses to this leader, if a majority responds.
pub(crate) fn update_quorum_health(handle: &RaftHandle, term: Term, resources: Resources) {
    let membership = handle.raft.metrics().borrow_watched().membership_config.clone();
    let voters = membership.membership().get_joint_config();
    let own = PeerHealth {
        lacks_capacity: resources.low_on_space
            || resources.low_on_memory
            || handle.liveness.health().checkpoints_lag,
        ..handle.liveness.report()
    };
    let measured = |id| match id == handle.own.0 {
        true => Some((own, Duration::ZERO)),
        false => (handle.last_heartbeat(id, term)).map(|last| (reported_health(&last), last.round_trip())),
    };
    let latency_of = |id| Some(measured(id)?.0.sync_latency);
    let alone = able_to_take_over(handle, voters).filter_map(latency_of);
    let sync_latency = alone.chain(majority_bound(voters, latency_of)).min();
    let round_trip = majority_bound(voters, |id| Some(measured(id)?.1));
    let floor_of = |id| measured(id).map(|_| handle.liveness.contacts.round_trip_min(id));
    let has_capacity = |(health, _): (PeerHealth, _)| !health.lacks_capacity && !health.is_stalled;
    if let (Some(sync_latency), Some(round_trip)) = (sync_latency, round_trip) {
        handle.liveness.set_quorum(QuorumHealth {
            sync_latency,
            round_trip,
            round_trip_min: majority_bound(voters, floor_of).unwrap_or_default(),
            has_capacity: can_serve(handle, voters, |id| measured(id).is_some_and(has_capacity)),
        });
    }
}

/// Returns a peer's health. Earlier releases report none but respond after syncing, so their round-trip time is used.
fn reported_health(response: &HeartbeatResponse) -> PeerHealth {
    response.health.unwrap_or(PeerHealth {
        sync_latency: response.round_trip(),
        ..PeerHealth::default()
    })
}
