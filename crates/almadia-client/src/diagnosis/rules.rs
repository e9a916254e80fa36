//! Derives findings from facts about a cluster.
//!
//! Each rule is a function without I/O. A missing fact never causes a finding.

use almadia_proto::almadia_v1::{ClusterResponse, MemberHealthResponse};
use almadia_proto::etcdserverpb::Member;

/// Wait for a WAL sync from which a disk is slow. A write can wait for two syncs, so this is twice the threshold of the
/// alert AlmadiaSlowDisk.
const SLOW_SYNC_MS_MIN: u64 = 200;

/// The part of its startup message by which every release says that it has no data, and has found a cluster.
const AWAITS_ADMISSION: &str = "waiting to be added to that cluster";

/// What is known about a cluster.
pub(crate) struct ClusterFacts {
    pub(crate) endpoints: Vec<EndpointFacts>,
    /// The members as the leader sees them. The list is empty if there is no leader.
    pub(crate) leader_view: Option<ClusterResponse>,
}

/// What is known about one endpoint.
pub(crate) struct EndpointFacts {
    pub(crate) endpoint: String,
    /// The member that the cluster lists at this endpoint.
    pub(crate) member: Option<Member>,
    /// Why the endpoint does not serve.
    pub(crate) error: Option<String>,
    pub(crate) health: Option<MemberHealthResponse>,
}

/// A problem, with its evidence and remedy.
pub(crate) struct Finding {
    /// The name of the rule, which is part of the JSON output.
    pub(crate) kind: &'static str,
    /// The affected endpoint, or `None` for the whole cluster.
    pub(crate) endpoint: Option<String>,
    pub(crate) message: String,
}

/// Applies all rules, and returns the worst finding first.
pub(crate) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let (endpoints, view) = (facts.endpoints.iter(), facts.leader_view.as_ref());
    let mut findings = Vec::from_iter(migration(facts));
    findings.extend(
        endpoints
            .clone()
            .filter_map(|one| empty_data_directory(one, view)),
    );
    findings.extend(view.and_then(no_failure_tolerance));
    findings.extend(endpoints.filter_map(slow_disk));
    findings
}

/// Returns how many more voters can fail without a loss of the quorum, or `None` if there is no quorum.
pub(crate) fn failure_tolerance(view: &ClusterResponse) -> Option<usize> {
    let voters = view.members.iter().filter(|member| member.votes);
    let quorum = voters.clone().count() / 2 + 1;
    voters.filter(|voter| voter.heard).count().checked_sub(quorum)
}

fn migration(facts: &ClusterFacts) -> Option<Finding> {
    let mut healths = facts.endpoints.iter().filter_map(|one| one.health.as_ref());
    healths.any(|health| health.is_migrating).then(|| Finding {
        kind: "migration",
        endpoint: None,
        message: "a migration into this cluster is in progress, so it rejects client writes; 'almadia migrate --from \
                  SOURCE' shows the lag with --verify, and finishes with --cut-over"
            .to_owned(),
    })
}

fn empty_data_directory(one: &EndpointFacts, view: Option<&ClusterResponse>) -> Option<Finding> {
    one.error
        .as_ref()
        .filter(|error| error.contains(AWAITS_ADMISSION))?;
    // A member that the cluster does not list is new, and has lost nothing.
    let member = one.member.as_ref()?;
    let remedy = match view {
        Some(view) if view.members.is_empty() => {
            "start the other members, because a replacement needs a quorum".to_owned()
        }
        Some(view) if view.unattended => "wait for the cluster to replace the member".to_owned(),
        _ => format!(
            "run 'almadia member remove {:x}', and then 'almadia member add {} --peer-urls {}{}'",
            member.id,
            member.name,
            member.peer_ur_ls.join(","),
            if member.is_learner { " --learner" } else { "" }
        ),
    };
    let problem = format!(
        "has an empty data directory; check its --data-dir and its volume. If the data is lost, {remedy}"
    );
    Some(about(one, "empty_data_directory", &problem))
}

/// A cluster of one or two voters never tolerates a failure, which is no incident.
fn no_failure_tolerance(view: &ClusterResponse) -> Option<Finding> {
    let is_degraded = view.members.iter().any(|member| member.votes && !member.heard);
    (is_degraded && failure_tolerance(view)? == 0).then(|| Finding {
        kind: "no_failure_tolerance",
        endpoint: None,
        message: "the cluster loses its quorum if one more voter stops; restart or replace the unreachable voters first".to_owned(),
    })
}

fn slow_disk(one: &EndpointFacts) -> Option<Finding> {
    let ms = one.health.as_ref()?.sync_latency_ms;
    let problem = format!(
        "has a slow disk: a recent write waited {ms} ms for its WAL sync. Clients wait as long whenever the quorum \
         needs this member, so check the disk before you stop another"
    );
    (ms >= SLOW_SYNC_MS_MIN).then(|| about(one, "slow_disk", &problem))
}

fn about(one: &EndpointFacts, kind: &'static str, problem: &str) -> Finding {
    let message = match &one.member {
        Some(member) => format!("{} ({}) {problem}", member.name, one.endpoint),
        None => format!("{} {problem}", one.endpoint),
    };
    Finding {
        kind,
        endpoint: Some(one.endpoint.clone()),
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::almadia_v1::ClusterMember;

    /// `V` is a voter and `L` a learner. Unreachable members are in lower case.
    fn facts(members: &str) -> ClusterFacts {
        let member = |letter: char| ClusterMember {
            votes: "Vv".contains(letter),
            heard: letter.is_uppercase(),
            ..ClusterMember::default()
        };
        let listed = Member {
            id: 0xab,
            name: "c".to_owned(),
            peer_ur_ls: vec!["http://h:2".to_owned()],
            ..Member::default()
        };
        ClusterFacts {
            endpoints: vec![EndpointFacts {
                endpoint: "h:1".to_owned(),
                member: Some(listed),
                error: None,
                health: None,
            }],
            leader_view: Some(ClusterResponse {
                members: members.chars().map(member).collect(),
                ..ClusterResponse::default()
            }),
        }
    }

    fn kinds(facts: &ClusterFacts) -> Vec<&'static str> {
        findings(facts).iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn tolerance_counts_reachable_voters() {
        for (members, tolerance, warnings) in [
            ("", None, 0),
            ("Vl", Some(0), 0),
            ("VVV", Some(1), 0),
            ("VVvL", Some(0), 1),
            ("VVVv", Some(0), 1),
            ("VVVVv", Some(1), 0),
            ("Vvv", None, 0),
        ] {
            let facts = facts(members);
            let found = facts.leader_view.as_ref().and_then(failure_tolerance);
            assert_eq!((found, kinds(&facts).len()), (tolerance, warnings), "{members}");
        }
    }

    #[test]
    fn health_reveals_migration_and_slow_disk() {
        for (ms, is_migrating, expected) in [(199, false, &[][..]), (200, true, &["migration", "slow_disk"])]
        {
            let mut facts = facts("VVV");
            let health = facts.endpoints[0].health.insert(MemberHealthResponse::default());
            (health.sync_latency_ms, health.is_migrating) = (ms, is_migrating);
            assert_eq!(kinds(&facts), expected);
        }
    }

    #[test]
    fn remedy_for_lost_data_depends_on_cluster() {
        for (members, unattended, remedy) in [
            (
                "VVv",
                false,
                "remove ab', and then 'almadia member add c --peer-urls http://h:2'",
            ),
            ("VVv", true, "to replace the member"),
            ("", false, "needs a quorum"),
        ] {
            let mut facts = facts(members);
            facts.leader_view.as_mut().unwrap().unattended = unattended;
            facts.endpoints[0].error = Some("connection refused".to_owned());
            assert!(!kinds(&facts).contains(&"empty_data_directory"));
            facts.endpoints[0].error = Some(AWAITS_ADMISSION.to_owned());
            let message = &findings(&facts)[0].message;
            assert!(
                message.starts_with("c (h:1) has an empty") && message.ends_with(remedy),
                "{message}"
            );
        }
    }
}
