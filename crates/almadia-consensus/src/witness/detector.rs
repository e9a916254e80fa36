//! Decides when one of two voters stops waiting for the other.
//!
//! A wrong suspicion costs only a brief period with one copy.

use super::local::LocalState;
use crate::raft_handle::RaftHandle;
use crate::voters::health_of;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use std::time::Duration;
use tokio::time::Instant;

/// The silence that a leader tolerates, in leases. It is the shortest, so the leader usually wins in a partition.
const LEADER_SILENCE: f64 = 1.25;

/// The same for a follower. A leader that receives nothing pauses its heartbeats for two leases at a time.
const FOLLOWER_SILENCE: f64 = 1.6;

/// The same if the peer responds to campaigns, so that an election may succeed.
const ELECTION_SILENCE: f64 = 4.0;

/// Time for which a responsive peer may acknowledge nothing, in addition to several of the leader's own syncs.
const BLOCKED_MAX: Duration = Duration::from_secs(5);
const BLOCKED_SYNCS_MAX: u32 = 5;

/// Why a member takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TakeoverCause {
    #[error("the peer does not respond")]
    Silent,
    #[error("there is no leader")]
    NoLeader,
    #[error("the peer's disk is stalled or full")]
    Stalled,
    #[error("the peer acknowledges no entries")]
    BlocksCommits,
    #[error("the peer is stopping")]
    Requested,
}

/// Observes the peer of a paired member.
#[derive(Default)]
pub(super) struct FailureDetector {
    /// The term that this member leads, if any, and since when that holds.
    period: Option<(Option<Term>, Instant)>,
    /// The match index of a peer that is behind, and since when it has not changed.
    blocked: Option<(LogIndex, Instant)>,
}

impl FailureDetector {
    pub(super) fn check(&mut self, handle: &RaftHandle, local: &LocalState) -> Option<TakeoverCause> {
        let led_term = local.is_leader().then_some(Term(local.vote.leader_id.term));
        if !local.is_paired() || self.period.is_some_and(|(term, _)| term != led_term) {
            *self = Self::default();
            return None;
        }
        let (_, since) = *self.period.get_or_insert((led_term, Instant::now()));
        let (liveness, peer) = (&handle.liveness, local.peer());
        let is_silent = |leases: f64| {
            let limit = liveness.lease.mul_f64(leases) + liveness.round_trip();
            since.elapsed() > limit && !liveness.witness.has_contact(peer, limit)
        };
        let Some(term) = led_term else {
            let responds = liveness.contacts.is_reachable(peer, liveness.lease * 3 / 2);
            let is_electing = !liveness.pacing.may_campaign() || liveness.syncs.is_blocking();
            let leases = if responds {
                ELECTION_SILENCE
            } else {
                FOLLOWER_SILENCE
            };
            let waits = is_electing || Mutant::SilentLeaderAwaited.is_planted();
            return (is_silent(leases) && !waits).then_some(TakeoverCause::NoLeader);
        };
        if liveness
            .witness
            .of(peer, liveness.lease)
            .is_some_and(|report| report.is_stopping)
        {
            Some(TakeoverCause::Requested)
        } else if is_silent(LEADER_SILENCE) {
            Some(TakeoverCause::Silent)
        } else if health_of(handle, peer, term).is_some_and(|health| health.is_stalled) {
            Some(TakeoverCause::Stalled)
        } else {
            self.blocks_commits(handle, MemberId(peer))
                .then_some(TakeoverCause::BlocksCommits)
        }
    }

    fn blocks_commits(&mut self, handle: &RaftHandle, peer: MemberId) -> bool {
        let matched = handle.match_index(peer);
        let unchanged = self.blocked.filter(|(index, _)| *index == matched);
        self.blocked = (matched < handle.match_index(handle.own))
            .then(|| unchanged.unwrap_or((matched, Instant::now())));
        let limit = BLOCKED_MAX + handle.liveness.health().sync_latency * BLOCKED_SYNCS_MAX;
        self.blocked.is_some_and(|(_, since)| since.elapsed() > limit)
    }
}
