//! Combines the available sources into each member's state, and counts the quorum.

use almadia_proto::almadia_v1::{
    ClusterFacts, ClusterMember, ClusterResponse, FailureCause, LinkTest, MemberFacts,
};
use almadia_proto::internal::{failure_cause, link_failure_cause};

use crate::metrics::samples;

pub(crate) const ETCDCTL: &str = "etcdctl";

const HAS_LEADER: &str = "etcd_server_has_leader";

pub(crate) struct ClusterState<'a> {
    pub(crate) facts: &'a ClusterFacts,
    members: Vec<MemberState<'a>>,
    /// The endpoints of other clusters, which only one rule examines.
    pub(crate) foreign: Vec<MemberState<'a>>,
}

pub(crate) struct MemberState<'a> {
    pub(crate) facts: &'a MemberFacts,
    /// 0 if unknown.
    pub(crate) id: u64,
    /// The name, or else the endpoint or the ID.
    pub(crate) name: String,
    pub(crate) presence: Presence,
    /// False for an endpoint at which the cluster lists no member.
    pub(crate) votes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The member responds to the observer or to a peer.
    Running,
    /// The member is loading its data, or waits to bootstrap or join.
    Starting,
    /// The member runs without the data that it had.
    Wiped,
    Down,
}

/// Returns how many more voters can fail without a loss of the quorum, or `None` if there is no quorum.
pub fn failure_tolerance(facts: &ClusterFacts) -> Option<usize> {
    let cluster = ClusterState::new(facts);
    let voters = cluster
        .leader_view()?
        .members
        .iter()
        .filter(|member| member.votes && member.heard);
    voters.count().checked_sub(cluster.survivors_needed())
}

/// Returns whether a started member has provided any of these facts.
pub fn is_running(facts: &MemberFacts) -> bool {
    facts.health.is_some() || facts.status.is_some() || samples(facts, HAS_LEADER).next().is_some()
}

/// Returns the ID that the member at an endpoint has reported.
pub fn member_id(facts: &MemberFacts) -> Option<u64> {
    let health = facts
        .health
        .as_ref()
        .map(|health| health.member_id)
        .filter(|id| *id != 0);
    health
        .or_else(|| Some(facts.status.as_ref()?.header?.member_id))
        .or_else(|| u64::from_str_radix(samples(facts, "etcd_server_id").next()?.label(), 16).ok())
}

/// Returns the ID of the cluster that the member at an endpoint has reported.
pub fn cluster_id(facts: &MemberFacts) -> Option<u64> {
    Some(facts.status.as_ref()?.header?.cluster_id)
}

/// Returns whether every voter has passed its read test.
pub fn has_served(facts: &ClusterFacts) -> bool {
    let cluster = ClusterState::new(facts);
    cluster.is_listed()
        && cluster
            .members()
            .all(|member| !member.votes || member.read_error() == Some(""))
}

/// Returns the voters to which a suggested command can be sent.
pub fn serving_members(facts: &ClusterFacts) -> Vec<&MemberFacts> {
    let members = ClusterState::new(facts).members.into_iter();
    let serving =
        members.filter(|member| member.votes && is_running(member.facts) && member.facts.error.is_empty());
    serving.map(|member| member.facts).collect()
}

/// Without metrics, as behind etcd's `--listen-client-http-urls`, etcd is what has none of Almadia's services.
pub(crate) fn is_etcd(facts: &MemberFacts) -> bool {
    match facts.metrics.is_empty() {
        true => facts.status.is_some() && facts.health.is_none() && facts.slow_requests.is_none(),
        false => samples(facts, "etcd_server_go_version").next().is_some(),
    }
}

pub(crate) fn error_cause(facts: &MemberFacts) -> FailureCause {
    recorded_cause(facts.error_cause(), &facts.error)
}

pub(crate) fn inspection_error_cause(facts: &MemberFacts) -> FailureCause {
    recorded_cause(facts.inspection_error_cause(), &facts.inspection_error)
}

/// Returns why the link to the member named `peer` has failed.
pub(crate) fn link_cause(link: &LinkTest, peer: &str) -> FailureCause {
    match link.error_cause() {
        FailureCause::Unspecified => link_failure_cause(&link.error, peer),
        cause => cause,
    }
}

/// Falls back to the message for the facts of an earlier release.
fn recorded_cause(cause: FailureCause, message: &str) -> FailureCause {
    match cause {
        FailureCause::Unspecified => failure_cause(message),
        cause => cause,
    }
}

fn quorum_of(voter_count: usize) -> usize {
    voter_count / 2 + 1
}

impl<'a> ClusterState<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts) -> Self {
        let own = facts
            .members
            .iter()
            .filter(|facts| facts.member.is_some())
            .find_map(cluster_id);
        let (foreign, members) = facts
            .members
            .iter()
            .map(|member| MemberState::new(facts, member))
            .partition(|member| {
                own.zip(cluster_id(member.facts))
                    .is_some_and(|(own, id)| own != id)
            });
        Self {
            facts,
            members,
            foreign,
        }
    }

    pub(crate) fn etcd_members(&self) -> impl Iterator<Item = &MemberState<'a>> {
        self.members().filter(|member| is_etcd(member.facts))
    }

    pub(crate) fn is_etcd(&self) -> bool {
        self.etcd_members().next().is_some()
    }

    /// Returns the program for the commands that both programs have.
    pub(crate) fn tool(&self) -> &'static str {
        if self.is_etcd() { ETCDCTL } else { "almadia" }
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberState<'a>> + Clone {
        self.members.iter()
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &MemberState<'a>> + Clone {
        self.members()
            .filter(|member| member.presence == Presence::Running)
    }

    /// Whether the membership is known. Otherwise there are only endpoints.
    pub(crate) fn is_listed(&self) -> bool {
        self.members().any(|member| member.facts.member.is_some())
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.leader_view().is_some() || self.members().any(|member| member.has_leader() == Some(true))
    }

    pub(crate) fn leader(&self) -> Option<&MemberState<'a>> {
        self.members()
            .find(|member| member.is_set("etcd_server_is_leader") && member.is_set(HAS_LEADER))
    }

    pub(crate) fn leader_view(&self) -> Option<&ClusterResponse> {
        self.facts
            .leader_view
            .as_ref()
            .filter(|view| !view.members.is_empty())
    }

    pub(crate) fn voter_count(&self) -> usize {
        match self.leader_view() {
            Some(view) => view.members.iter().filter(|member| member.votes).count(),
            None if self.is_listed() => self.members().filter(|member| member.votes).count(),
            None => self.highest("almadia_cluster_voters").unwrap_or(0.0) as usize,
        }
    }

    pub(crate) fn quorum(&self) -> usize {
        quorum_of(self.voter_count())
    }

    /// Counts the voters that can acknowledge a write, or returns `None` without the leader's view.
    pub(crate) fn working_voter_count(&self) -> Option<usize> {
        let has_failed = |id| {
            self.members()
                .any(|member| member.id == id && !member.is_working())
        };
        let voters = self.leader_view()?.members.iter().filter(|member| member.votes);
        Some(
            voters
                .filter(|voter| voter.heard && !has_failed(voter.member_id))
                .count(),
        )
    }

    /// Returns the highest value of a metric on any member.
    pub(crate) fn highest(&self, name: &str) -> Option<f64> {
        self.members()
            .filter_map(|member| member.metric(name))
            .reduce(f64::max)
    }

    pub(crate) fn now_seconds(&self) -> f64 {
        self.facts.time_ms as f64 / 1000.0
    }
}

impl<'a> MemberState<'a> {
    fn new(cluster: &ClusterFacts, facts: &'a MemberFacts) -> Self {
        let listed = facts.member.as_ref();
        let id = listed.map(|member| member.id).or(member_id(facts)).unwrap_or(0);
        let mut names = listed
            .map(|member| &member.name)
            .into_iter()
            .chain([&facts.endpoint]);
        let mut view = cluster.leader_view.iter().flat_map(|view| &view.members);
        let seen = view.find(|seen| seen.member_id == id);
        Self {
            facts,
            id,
            name: names
                .find(|name| !name.is_empty())
                .cloned()
                .unwrap_or_else(|| format!("{id:x}")),
            presence: presence(cluster, facts, id, seen),
            votes: listed.is_some_and(|member| seen.map_or(!member.is_learner, |seen| seen.votes)),
        }
    }

    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        samples(self.facts, name).next().map(|sample| sample.value)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.metric(name).is_some_and(|value| value > 0.0)
    }

    pub(crate) fn has_leader(&self) -> Option<bool> {
        let status = self.facts.status.as_ref().map(|status| status.leader != 0);
        self.metric(HAS_LEADER).map(|value| value > 0.0).or(status)
    }

    /// Returns the name of the member's health problem.
    pub(crate) fn health_problem(&self) -> Option<&'a str> {
        let mut metrics = samples(self.facts, "almadia_health_problem");
        match &self.facts.health {
            Some(health) => Some(health.problem.as_str()).filter(|problem| !problem.is_empty()),
            None => metrics
                .find(|sample| sample.value > 0.0)
                .map(|sample| sample.label()),
        }
    }

    /// Returns the result of the read test: empty after a success, and `None` without a test.
    pub(crate) fn read_error(&self) -> Option<&'a str> {
        Some(&self.facts.read_test.as_ref()?.error)
    }

    /// The same for the test of the files that a restart needs.
    pub(crate) fn restart_error(&self) -> Option<&'a str> {
        Some(&self.facts.host.as_ref()?.restart_test.as_ref()?.error)
    }

    /// Whether the member has reported its symptoms and limits itself, which release 0.4.0 does not.
    pub(crate) fn has_full_report(&self) -> bool {
        !self.facts.limits.is_empty()
    }

    /// Returns the names of the active alarms. etcd's status lists them as `memberID:1 alarm:NOSPACE`.
    pub(crate) fn alarms(&self) -> impl Iterator<Item = &'a str> {
        let errors = self.facts.status.iter().flat_map(|status| &status.errors);
        let metrics = samples(self.facts, "etcd_debugging_server_alarms").filter(|alarm| alarm.value > 0.0);
        let listed = errors
            .filter(|_| is_etcd(self.facts))
            .filter_map(|error| Some(error.split_once("alarm:")?.1.trim()));
        metrics.map(|alarm| alarm.label_of("alarm_type")).chain(listed)
    }

    pub(crate) fn has_lost_files(&self) -> bool {
        self.health_problem() == Some("files_lost")
    }

    /// Whether the member can acknowledge a write, as far as is known.
    pub(crate) fn is_working(&self) -> bool {
        let is_unready = self
            .facts
            .health
            .as_ref()
            .is_some_and(|health| health.fails_readiness);
        self.presence == Presence::Running && self.has_leader() != Some(false) && !is_unready
    }

    pub(crate) fn link_to(&self, peer: &Self) -> Option<&'a LinkTest> {
        self.facts.links.iter().find(|link| link.peer_id == peer.id)
    }
}

fn presence(cluster: &ClusterFacts, facts: &MemberFacts, id: u64, seen: Option<&ClusterMember>) -> Presence {
    let links = cluster.members.iter().flat_map(|peer| &peer.links);
    let links = Vec::from_iter(links.filter(|link| link.peer_id == id));
    let name = facts.member.as_ref().map_or("", |member| &member.name);
    let is_empty = error_cause(facts) == FailureCause::AwaitsAdmission
        || links
            .iter()
            .any(|link| link_cause(link, name) == FailureCause::Replaced);
    // A member that has never published its name is new, and has lost nothing.
    let has_started_before = !name.is_empty();
    // The leader takes a moment to notice a failure, so a link test is the better evidence.
    // After a failed handshake, the established connections may still work.
    let is_reached = match links
        .iter()
        .all(|link| link_cause(link, name) == FailureCause::Tls)
    {
        true => seen.is_some_and(|seen| seen.heard),
        false => links.iter().any(|link| link.error.is_empty()),
    };
    if is_running(facts) {
        Presence::Running
    } else if is_empty && has_started_before {
        Presence::Wiped
    } else if is_empty || error_cause(facts) == FailureCause::Starting {
        Presence::Starting
    } else if is_reached {
        Presence::Running
    } else {
        Presence::Down
    }
}

/// Lists the names of members.
pub(crate) fn names<'a>(members: impl IntoIterator<Item = &'a MemberState<'a>>) -> String {
    Vec::from_iter(members.into_iter().map(|member| member.name.as_str())).join(", ")
}
