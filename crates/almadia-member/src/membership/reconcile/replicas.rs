//! Decides when the leader admits and removes the read replicas of a self-managed cluster.
//!
//! A replica is an automatically admitted learner named `SET-replica-N`. That name has no rank, so the voter plan
//! neither promotes it nor waits for it, even if the leader's release predates read replicas.

use super::plan::{
    ObservedCluster, ObservedMember, PendingMember, ReconcileStep, ReconcileWaitReason, RemovalReason,
};
use almadia_command::MemberId;
use std::time::Duration;

/// A replica that is unreachable for this long is removed, because it cannot leave by itself and blocks cluster version
/// upgrades. If it returns, it joins as a new member.
pub(super) const UNREACHABLE_MAX: Duration = Duration::from_secs(10 * 60);

/// The leader's observations of the replicas.
pub(super) struct ObservedReplicas<'a> {
    pub(super) observed: &'a ObservedCluster,
    /// Each replica, with the time since its last response.
    pub(super) replicas: Vec<(MemberId, Duration)>,
}

impl ObservedReplicas<'_> {
    /// Returns a replica step that overrides `for_voters`, if any. Replicas catch up concurrently.
    pub(super) fn next(&self, for_voters: &ReconcileStep) -> Option<ReconcileStep> {
        match for_voters {
            // These waits end only after the membership has been unchanged for a while, which a crashing replica would prevent.
            ReconcileStep::Wait(ReconcileWaitReason::UnderWay | ReconcileWaitReason::Coming(_)) => None,
            ReconcileStep::Rest | ReconcileStep::Wait(_) => self.expire().or_else(|| self.admit()),
            _ => None,
        }
    }

    fn expire(&self) -> Option<ReconcileStep> {
        let (id, _) = self
            .replicas
            .iter()
            .find(|(_, silent_for)| *silent_for >= UNREACHABLE_MAX)?;
        Some(ReconcileStep::Remove(*id, RemovalReason::Unreachable))
    }

    fn admit(&self) -> Option<ReconcileStep> {
        // The only requests without a rank that the leader keeps are those of replicas.
        let is_waiting = |one: &&PendingMember| one.rank.is_none() && !self.observed.is_let_in(one);
        let mut waiting = self.observed.pending_members.iter().filter(is_waiting);
        waiting.find_map(|new| match predecessor(self.observed, new) {
            None => Some(ReconcileStep::Admit(new.clone())),
            Some(old) => {
                let is_replica = self.replicas.iter().any(|(id, _)| *id == old.id);
                (is_replica && !old.is_heard && new.has_asked_since)
                    .then_some(ReconcileStep::Remove(old.id, RemovalReason::Superseded))
            }
        })
    }
}

/// Returns the reason why a replica cannot join yet, or `None` if it has joined or is about to.
pub(super) fn obstacle(observed: &ObservedCluster, new: &PendingMember) -> Option<ReconcileWaitReason> {
    let old = predecessor(observed, new).filter(|_| !observed.is_let_in(new))?;
    if old.votes || !old.is_unattended {
        return Some(ReconcileWaitReason::Conflict(new.name.clone(), old.id));
    }
    old.is_heard
        .then(|| ReconcileWaitReason::PredecessorReachable(new.name.clone()))
}

fn predecessor<'a>(observed: &'a ObservedCluster, new: &PendingMember) -> Option<&'a ObservedMember> {
    observed.members.iter().find(|one| one.name == new.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_changes_take_priority() {
        let observed = ObservedReplicas {
            observed: &ObservedCluster::default(),
            replicas: vec![(MemberId(7), UNREACHABLE_MAX)],
        };
        for busy in [
            ReconcileStep::Settle,
            ReconcileStep::Wait(ReconcileWaitReason::UnderWay),
            ReconcileStep::Wait(ReconcileWaitReason::Coming(String::new())),
        ] {
            assert_eq!(observed.next(&busy), None);
        }
        for idle in [
            ReconcileStep::Rest,
            ReconcileStep::Wait(ReconcileWaitReason::CatchingUp(String::new())),
        ] {
            assert_eq!(
                observed.next(&idle),
                Some(ReconcileStep::Remove(MemberId(7), RemovalReason::Unreachable))
            );
        }
    }

    #[test]
    fn replacement_ignores_voters_and_stale_requests() {
        for (votes, has_asked_since, is_replaced) in
            [(false, true, true), (true, true, false), (false, false, false)]
        {
            let old = ObservedMember {
                id: MemberId(7),
                votes,
                ..ObservedMember::default()
            };
            let replicas = Vec::from_iter((!votes).then_some((old.id, Duration::ZERO)));
            let observed = &ObservedCluster {
                members: vec![old],
                pending_members: vec![PendingMember {
                    instance: 8,
                    has_asked_since,
                    ..PendingMember::default()
                }],
                ..ObservedCluster::default()
            };
            let expected =
                is_replaced.then_some(ReconcileStep::Remove(MemberId(7), RemovalReason::Superseded));
            assert_eq!(
                ObservedReplicas { observed, replicas }.next(&ReconcileStep::Rest),
                expected
            );
        }
    }
}
