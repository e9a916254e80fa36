//! Decides when a leader transfers its leadership, and to which voter.
//!
//! Health takes precedence over priority: only a healthy, caught-up voter can be a successor.

use super::health::{Health, HealthProblem, PeerHealth, QuorumHealth};
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum duration of a problem before a transfer, so that members with the same problem have time to report it.
const PROBLEM_MIN: Duration = Duration::from_millis(500);

/// Minimum time that a higher-priority voter must be eligible, so that a flapping voter does not cause transfers.
const STABLE_MIN: Duration = Duration::from_secs(10);

/// Maximum sync latency for priority-based transfers. On slower disks, another voter could win the election before the
/// successor has synced its log and vote, which would trigger yet another transfer.
const PRIORITY_SYNC_MAX: Duration = Duration::from_millis(250);

/// A successor's sync latency may be at most twice the majority's plus this margin.
const SYNC_SLACK: Duration = Duration::from_millis(250);

/// A voter that responds to the leader's heartbeats.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Voter {
    pub(crate) id: MemberId,
    pub(crate) health: PeerHealth,
    /// The last entry that the voter has persisted.
    pub(crate) matched: LogIndex,
    pub(crate) is_caught_up: bool,
}

impl Voter {
    /// Returns whether the voter is healthy enough to lead, regardless of its log.
    pub(crate) fn is_healthy(&self, quorum: QuorumHealth) -> bool {
        let health = self.health;
        !(health.lacks_capacity || health.is_stalled || health.declines_leadership)
            && health.sync_latency <= 2 * quorum.sync_latency + SYNC_SLACK
    }
}

/// Why a leader transfers its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferReason {
    Problem(HealthProblem),
    Priority,
}

/// Per-term state from which the leader decides on a leadership transfer.
#[derive(Debug, Default)]
pub(crate) struct LeaderPlacement {
    problem_since: Option<Instant>,
    eligible_since: BTreeMap<MemberId, Instant>,
}

impl LeaderPlacement {
    /// Updates the state and returns the transfer to start, if any.
    pub(crate) fn decide(
        &mut self,
        own: &Health,
        quorum: QuorumHealth,
        voters: &[Voter],
        now: Instant,
    ) -> Option<(MemberId, TransferReason)> {
        let eligible = voters
            .iter()
            .filter(|voter| voter.is_caught_up && voter.is_healthy(quorum));
        let since = |voter: &Voter| (voter.id, *self.eligible_since.get(&voter.id).unwrap_or(&now));
        self.eligible_since = eligible.map(since).collect();
        self.problem_since = own.problem.map(|_| self.problem_since.unwrap_or(now));
        let has_lasted = |since: Option<Instant>, time| since.is_some_and(|since| now - since >= time);
        let best = |eligible_for| {
            let is_eligible =
                |voter: &&Voter| has_lasted(self.eligible_since.get(&voter.id).copied(), eligible_for);
            let eligible = voters.iter().filter(is_eligible);
            eligible.max_by_key(|voter| (voter.health.leader_priority, voter.matched))
        };
        match own.problem {
            Some(problem) if is_ignored(problem) || !has_lasted(self.problem_since, PROBLEM_MIN) => None,
            Some(problem) => Some((best(Duration::ZERO)?.id, TransferReason::Problem(problem))),
            None if quorum.sync_latency > PRIORITY_SYNC_MAX => None,
            None => best(STABLE_MIN)
                .filter(|voter| voter.health.leader_priority > own.leader_priority)
                .map(|voter| (voter.id, TransferReason::Priority)),
        }
    }
}

fn is_ignored(problem: HealthProblem) -> bool {
    match problem {
        HealthProblem::DiskStalled => Mutant::StalledLeaderStays.is_planted(),
        _ => Mutant::FullLeaderStays.is_planted(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(id: u64, leader_priority: u32) -> Voter {
        let health = PeerHealth {
            leader_priority,
            ..PeerHealth::default()
        };
        Voter {
            id: MemberId(id),
            health,
            matched: LogIndex(100),
            is_caught_up: true,
        }
    }

    /// Simulates one minute and returns the successor and the decision time. `voters` gets the elapsed milliseconds.
    fn transfer(problem: Option<HealthProblem>, voters: impl Fn(u64) -> Vec<Voter>) -> Option<(u64, u64)> {
        let own = Health {
            problem,
            leader_priority: 1,
            ..Health::default()
        };
        let (mut placement, start) = (LeaderPlacement::default(), Instant::now());
        (0..60_000).step_by(100).find_map(|ms| {
            let now = start + Duration::from_millis(ms);
            let (to, _) = placement.decide(&own, QuorumHealth::default(), &voters(ms), now)?;
            Some((to.0, ms))
        })
    }

    #[test]
    fn healthy_leader_yields_only_to_stable_higher_priority() {
        assert_eq!(transfer(None, |_| vec![voter(2, 1), voter(3, 0)]), None);
        assert_eq!(
            transfer(None, |_| vec![voter(2, 2), voter(3, 7)]),
            Some((3, 10_000))
        );
        let flapping = |ms| Vec::from_iter((ms % 9000 != 0).then(|| voter(3, 7)));
        assert_eq!(transfer(None, flapping), None);
    }

    #[test]
    fn priority_transfer_waits_while_majority_disks_are_slow() {
        let (mut placement, start) = (LeaderPlacement::default(), Instant::now());
        let mut decide = |sync_latency, elapsed| {
            let quorum = QuorumHealth {
                round_trip_min: Duration::ZERO,
                sync_latency,
                ..QuorumHealth::default()
            };
            placement.decide(&Health::default(), quorum, &[voter(3, 7)], start + elapsed)
        };
        for elapsed in [Duration::ZERO, STABLE_MIN] {
            assert_eq!(decide(2 * PRIORITY_SYNC_MAX, elapsed), None);
        }
        assert_eq!(
            decide(PRIORITY_SYNC_MAX, STABLE_MIN),
            Some((MemberId(3), TransferReason::Priority))
        );
    }

    #[test]
    fn health_takes_precedence_over_priority() {
        let defects: [fn(&mut Voter); 5] = [
            |voter| voter.health.lacks_capacity = true,
            |voter| voter.health.is_stalled = true,
            |voter| voter.health.declines_leadership = true,
            |voter| voter.health.sync_latency = Duration::from_millis(300),
            |voter| voter.is_caught_up = false,
        ];
        let stalled = Some(HealthProblem::DiskStalled);
        assert_eq!(
            transfer(stalled, |_| vec![voter(2, 0), voter(3, 7)]),
            Some((3, 500))
        );
        for defect in defects {
            let mut preferred = voter(3, 7);
            defect(&mut preferred);
            assert_eq!(
                transfer(stalled, |_| vec![voter(2, 0), preferred]),
                Some((2, 500))
            );
            assert_eq!(transfer(stalled, |_| vec![preferred]), None);
            assert_eq!(transfer(None, |_| vec![voter(2, 0), preferred]), None);
        }
    }
}
