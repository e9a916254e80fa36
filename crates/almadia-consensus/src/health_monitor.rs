//! Checks this member's health periodically, and transfers leadership when the placement says so.

use crate::consensus::Consensus;
use crate::error::Ended;
use crate::liveness::{Health, HeartbeatResponse, LeaderLossCause, PeerHealth, QuorumHealth, Resources};
use crate::liveness::{HealthProblem, Placement, TransferReason, Voter, health, is_majority, majority_bound};
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A disk counts as stalled for this long after it last was, so that readiness does not flap with each slow sync.
const STALL_HOLD: Duration = Duration::from_secs(3);

/// Between two requests to a successor that has not taken over.
const TRANSFER_RETRY: Duration = Duration::from_millis(500);

/// Evaluates the health of one member. Call [`HealthMonitor::check`] every [`HealthMonitor::INTERVAL`].
pub struct HealthMonitor {
    consensus: Consensus,
    stalled_until: Option<Instant>,
    /// The term that `placement` has observed.
    term: Term,
    placement: Placement,
    transferred_at: Option<Instant>,
}

impl HealthMonitor {
    /// The time between two checks.
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// A monitor of this member.
    pub fn new(consensus: Consensus) -> Self {
        Self {
            consensus,
            stalled_until: None,
            term: Term(0),
            placement: Placement::default(),
            transferred_at: None,
        }
    }

    /// Updates and returns the member's health. On a leader it may start a transfer of leadership, which needs no disk.
    ///
    /// # Errors
    /// [`Ended`] when consensus has ended.
    pub async fn check(&mut self, resources: Resources) -> Result<Health, Ended> {
        let standing = *self.consensus.standing.borrow();
        if standing.leading {
            self.consensus.update_quorum_health(standing.term, resources);
        }
        let health = self.update_health(resources);
        if standing.leading {
            self.place_leader(standing.term, &health).await?;
        }
        Ok(health)
    }

    fn update_health(&mut self, resources: Resources) -> Health {
        let (liveness, now) = (&self.consensus.liveness, Instant::now());
        let ((unsynced_age, sync_latency), quorum) = (liveness.syncs.sample(), liveness.quorum());
        if health::is_stalled(unsynced_age, quorum) {
            self.stalled_until = Some(now + STALL_HOLD);
        }
        let is_stalled = self.stalled_until.is_some_and(|until| now < until);
        let has_stopped_applying =
            health::is_stalled(liveness.applies.overdue(), quorum) && !Mutant::ApplyStallIgnored.is_planted();
        let updated = Health {
            unsynced_age,
            sync_latency,
            low_on_space: resources.low_on_space,
            low_on_memory: resources.low_on_memory,
            problem: match has_stopped_applying && !is_stalled {
                true => Some(HealthProblem::ApplyStalled),
                false => health::problem(is_stalled, resources, quorum),
            },
            ..Health::default()
        };
        liveness.set_health(updated, resources.declines_leadership)
    }

    async fn place_leader(&mut self, term: Term, health: &Health) -> Result<(), Ended> {
        if self.term != term {
            (self.term, self.placement, self.transferred_at) = (term, Placement::default(), None);
        }
        let consensus = &self.consensus;
        let Some(quorum) = consensus.liveness.quorum() else {
            return Ok(());
        };
        let now = (consensus.progress().last, Instant::now());
        let voters = consensus.responsive_voters(term);
        let Some((successor, reason)) = self.placement.decide(health, quorum, &voters, now) else {
            return Ok(());
        };
        if self
            .transferred_at
            .is_some_and(|at| at.elapsed() < TRANSFER_RETRY)
        {
            return Ok(());
        }
        match reason {
            // The election and the next leader would depend on this member's disk.
            TransferReason::Problem(_) if !consensus.has_healthy_majority_of_peers(term) => return Ok(()),
            TransferReason::Problem(problem) => {
                tracing::warn!(%term, to = %successor, cause = %problem, "leadership transfer starting");
            }
            TransferReason::Priority => {
                let cause = "the peer has a higher --leader-priority";
                tracing::info!(%term, to = %successor, cause, "leadership transfer starting");
            }
        }
        self.transferred_at = Some(now.1);
        consensus.transfer_to(successor).await
    }
}

impl Consensus {
    /// This member's health as of the last [`HealthMonitor::check`].
    pub fn health(&self) -> Health {
        self.liveness.health()
    }

    /// Sets this member's priority for leadership. The default is 0, the lowest.
    pub fn set_leader_priority(&self, priority: u32) {
        self.liveness.set_leader_priority(priority);
    }

    /// Sets the source of the time of day, in milliseconds since 1970, unless the start options had one. The first call counts.
    pub fn set_wall_clock(&self, clock: fn() -> u64) {
        self.liveness.clock.set_wall_clock(Arc::new(clock));
    }

    /// How far a peer's wall clock is at least ahead of this leader's; negative when it is behind.
    pub fn clock_skew_ms(&self, peer: MemberId) -> Option<i64> {
        let liveness = &self.liveness;
        liveness.contacts.heartbeat(peer.0, liveness.lease)?.clock_skew_ms
    }

    /// Whether a peer has responded to this member lately. Only leaders and members without a leader send requests.
    pub fn is_reachable(&self, peer: MemberId) -> bool {
        // A leader without a majority pauses its heartbeats for two leases at a time.
        self.liveness
            .contacts
            .is_reachable(peer.0, self.liveness.lease * 3)
    }

    /// Why the leader of `term` was lost.
    pub fn leader_loss_cause(&self, term: Term) -> LeaderLossCause {
        self.liveness.leader_loss_cause(term)
    }

    /// The voter that should take over from this leader now: a healthy one if there is any, and then the most caught-up.
    /// Among those that have all committed entries, the priority decides.
    pub(crate) fn successor(&self) -> Option<MemberId> {
        let (term, committed) = (self.standing.borrow().term, self.progress().committed);
        let (responsive, quorum) = (self.responsive_voters(term), self.liveness.quorum());
        let rank = |(id, matched): &(MemberId, LogIndex)| {
            let voter = responsive.iter().find(|voter| voter.id == *id);
            let healthy = voter.filter(|voter| quorum.is_some_and(|quorum| voter.is_healthy(quorum)));
            let caught_up = healthy.filter(|_| *matched >= committed);
            let priority = caught_up.map(|voter| voter.health.leader_priority);
            (healthy.is_some(), priority, *matched)
        };
        self.other_voters().into_iter().max_by_key(rank).map(|(id, _)| id)
    }

    /// The other voters with the last entry that each has persisted, as this leader knows them.
    fn other_voters(&self) -> Vec<(MemberId, LogIndex)> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let is_voter = |id: MemberId| membership.voter_ids().any(|voter| voter == id.0);
        let mut replicated = self.replicated();
        replicated.retain(|(id, _)| *id != self.own && is_voter(*id));
        replicated
    }

    fn responsive_voters(&self, term: Term) -> Vec<Voter> {
        let voter = |(id, matched): (MemberId, LogIndex)| {
            let health = reported_health(&self.last_heartbeat(id.0, term)?);
            Some(Voter { id, health, matched })
        };
        self.other_voters().into_iter().filter_map(voter).collect()
    }

    pub(crate) fn last_heartbeat(&self, peer: u64, term: Term) -> Option<HeartbeatResponse> {
        let last = self.liveness.contacts.heartbeat(peer, self.liveness.lease);
        last.filter(|response| response.term == term)
    }

    fn has_healthy_majority_of_peers(&self, term: Term) -> bool {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        is_majority(membership.membership().get_joint_config(), |id| {
            let response = self.last_heartbeat(id, term);
            response.is_some_and(|response| !reported_health(&response).is_stalled)
        })
    }

    /// Computes the health of a majority from the responses to this leader, if a majority responds.
    fn update_quorum_health(&self, term: Term, resources: Resources) {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let voters = membership.membership().get_joint_config();
        let own = PeerHealth {
            lacks_capacity: resources.low_on_space || resources.low_on_memory,
            ..self.liveness.report()
        };
        let measured = |id| match id == self.own.0 {
            true => Some((own, Duration::ZERO)),
            false => (self.last_heartbeat(id, term)).map(|last| (reported_health(&last), last.round_trip())),
        };
        let sync_latency = majority_bound(voters, |id| Some(measured(id)?.0.sync_latency));
        let round_trip = majority_bound(voters, |id| Some(measured(id)?.1));
        let has_capacity = |(health, _): (PeerHealth, _)| !health.lacks_capacity && !health.is_stalled;
        if let (Some(sync_latency), Some(round_trip)) = (sync_latency, round_trip) {
            self.liveness.set_quorum(QuorumHealth {
                sync_latency,
                round_trip,
                has_capacity: is_majority(voters, |id| measured(id).is_some_and(has_capacity)),
            });
        }
    }
}

/// A release that reports no health responds to a heartbeat only after its pending syncs, so its round trip includes them.
fn reported_health(response: &HeartbeatResponse) -> PeerHealth {
    response.health.unwrap_or(PeerHealth {
        sync_latency: response.round_trip(),
        ..PeerHealth::default()
    })
}
