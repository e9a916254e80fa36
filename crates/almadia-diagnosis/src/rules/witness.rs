//! Reports whether a pair with a witness would survive the loss of a member.

use crate::facts::{ClusterState, MemberState};
use crate::finding::Finding;
use crate::finding::Severity::{Note, Problem, Warning};
use crate::report::WitnessState::{self, Degraded, NoFailover, Protected, Unused, Waiting};
use crate::thresholds::{DEMOTION_COUNT, ELECTION_WINDOW_MINUTES};

impl<'a> MemberState<'a> {
    /// Without a login there are only metrics, which have no description.
    fn witness_description_or(&self, fallback: &'a str) -> &'a str {
        self.facts
            .health
            .as_ref()
            .map_or(fallback, |health| &health.witness_description)
    }
}

impl<'a> ClusterState<'a> {
    /// Returns the first member that reports this state of the witness.
    fn reporting(&self, state: WitnessState) -> Option<&MemberState<'a>> {
        self.members().find(|member| member.report.witness == Some(state))
    }

    /// Whether one member of a pair has taken over. The member list then still shows two voters.
    pub(crate) fn has_sole_voter(&self) -> bool {
        self.reporting(Degraded).or(self.reporting(Waiting)).is_some()
    }

    /// Returns how many voters must keep working: a quorum, or one that the witness lets take over.
    pub(crate) fn survivors_needed(&self) -> usize {
        if self.is_protected() { 1 } else { self.quorum() }
    }

    /// One report suffices, because it covers the peer too. A read replica has no say.
    pub(crate) fn is_protected(&self) -> bool {
        let mut states = self.members().filter_map(|member| member.report.witness);
        self.reporting(Protected).is_some() && states.all(|state| [Protected, Unused].contains(&state))
    }
}

pub(super) fn waiting(cluster: &ClusterState<'_>) -> Option<Finding> {
    let member = cluster.reporting(Waiting)?;
    let description = member.witness_description_or("waiting for its peer, which may have newer writes");
    Some(member.fault("witness_waiting", format!("is {description}")).advise(match cluster.has_leader() {
        true => "repair the network between the two members; this one then catches up by itself",
        false => "start that member with its data, or repair the network to it. Use --force-new-cluster on the waiting \
                  member only if that data is gone for good: it loses every write since the takeover",
    }))
}

/// Reads the event log of the member that lost its vote. That log ends with its process, so crashes and planned stops do
/// not add up, as they do in its peer's count of takeovers.
pub(super) fn frequent_takeovers(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    member.report.witness.filter(|state| *state != Unused)?;
    let ages_ms = member.report.raft.demotion_ages_ms.iter();
    let count = ages_ms
        .filter(|age_ms| **age_ms <= ELECTION_WINDOW_MINUTES * 60_000)
        .count();
    let predicate = format!(
        "has lost its vote {count} times in {ELECTION_WINDOW_MINUTES} minutes, without a restart in between"
    );
    (count >= DEMOTION_COUNT).then(|| member.finding(Warning, "frequent_takeovers", predicate).advise(
        "read the cause in its peer's log message 'took over as the sole voter'. If this member pauses or lacks CPU time, \
         or the link drops out, raise --election-timeout on both members; a real failure then pauses writes for longer",
    ))
}

pub(super) fn degraded(cluster: &ClusterState<'_>) -> Option<Finding> {
    // Its peer may have been forced, and then has writes of its own.
    if !cluster.foreign.is_empty() {
        return None;
    }
    let description = cluster
        .reporting(Degraded)?
        .witness_description_or("degraded: only the leader has the newest writes");
    Some(Finding::new(Problem, "witness_degraded", format!("the pair is {description}")).advise(
        "keep that member running, and start, reconnect or replace its peer, which regains its vote after catching up. \
         Take a backup if that takes long",
    ))
}

pub(super) fn no_failover(cluster: &ClusterState<'_>) -> Option<Finding> {
    let members = cluster
        .members()
        .filter(|member| member.report.witness == Some(NoFailover));
    let descriptions =
        members.map(|member| member.witness_description_or("no failover: the members' logs have the reason"));
    let mut reasons = Vec::from_iter(descriptions.map(|text| text.trim_start_matches("no failover: ")));
    reasons.dedup();
    let message = format!("the cluster has no failover: {}", reasons.join("; "));
    (!reasons.is_empty()).then(|| Finding::new(Problem, "witness_no_failover", message).advise(match cluster.has_leader() {
        true => "two voters need the same --witness, and 'almadia witness check' must pass on both machines. Until then, \
                 the cluster may serve nothing if a member fails",
        false => "start the other member, or repair the witness; never restore its record from a backup. That \
                  member may have taken over, and --force-new-cluster would then lose every write since the takeover",
    }))
}

pub(super) fn summary(cluster: &ClusterState<'_>) -> Option<Finding> {
    if cluster.is_protected() {
        return Some(Finding::new(
            Note,
            "witness_protected",
            "the pair is protected: the witness lets either member take over",
        ));
    }
    let member = cluster.reporting(Unused).filter(|_| cluster.voter_count() > 2)?;
    let message = format!("the witness is {}", member.witness_description_or("unused"));
    Some(
        Finding::new(Warning, "witness_unused", message)
            .advise("remove --witness, unless the cluster will shrink to two voters"),
    )
}
