//! Adds each member's health and the cluster version to `almadia status`.
//!
//! Servers without the MemberHealth service, such as etcd and earlier releases, are skipped.

use almadia_proto::almadia_v1::{ClusterFacts, MemberFacts, MemberHealthResponse};
use serde_json::{Value, json};

use super::output::{Report, escaped, without_controls};
use super::text::ago;

/// Appends the members' health to the report.
pub(crate) fn add(report: &mut Report, facts: &ClusterFacts) {
    let responses: Vec<_> = facts
        .members
        .iter()
        .filter_map(|one| one.health.as_ref())
        .collect();
    report
        .text
        .extend(election_line(&facts.members).unwrap_or_default().bytes());
    report.text.extend(witness_lines(&responses).bytes());
    if let Some(line) = version_line(&responses) {
        report.text.extend(line.bytes());
    }
    for MemberFacts { endpoint, health, .. } in &facts.members {
        let Some(health) = health else { continue };
        if let Some(summary) = summary(health) {
            report.text.extend(format!("{endpoint}: {summary}\n").bytes());
        }
        if let Some(members) = report.json["members"].as_array_mut()
            && let Some(member) = members.iter_mut().find(|member| member["endpoint"] == **endpoint)
        {
            member["health"] = as_json(health);
            member["leadership_age_ms"] = json!(health.leadership_age_ms);
            if !health.witness_state.is_empty() {
                member["witness"] =
                    json!({ "state": health.witness_state, "description": health.witness_description });
            }
            if health.cluster_version != 0 {
                let hold = Some(&health.cluster_version_hold).filter(|hold| !hold.is_empty());
                member["cluster_version"] = json!(health.cluster_version);
                member["max_cluster_version"] = json!(health.max_cluster_version);
                member["cluster_version_hold"] = json!(hold);
            }
        }
    }
}

/// Formats the latest election. The line avoids the word "leader", by which scripts find the leader's row.
fn election_line(endpoints: &[MemberFacts]) -> Option<String> {
    let winners = endpoints
        .iter()
        .filter_map(|one| Some((one.health.as_ref()?.leadership_age_ms?, one)));
    let (age_ms, winner) = winners.min_by_key(|(age_ms, _)| *age_ms)?;
    let name = winner
        .member
        .as_ref()
        .map_or(&winner.endpoint, |member| &member.name);
    Some(format!(
        "last election: won by {} {}\n",
        without_controls(name),
        ago(age_ms)
    ))
}

/// Formats the highest applied cluster version, with the leader's reason for not raising it, if reported.
fn version_line(responses: &[&MemberHealthResponse]) -> Option<String> {
    let versions = responses.iter().map(|health| health.cluster_version);
    let version = versions.max().filter(|version| *version != 0)?;
    let held = |health: &&&MemberHealthResponse| {
        health.cluster_version == version && !health.cluster_version_hold.is_empty()
    };
    let reason = responses.iter().find(held).map_or_else(String::new, |health| {
        format!(
            "; not raised because {}",
            escaped(health.cluster_version_hold.as_bytes())
        )
    });
    Some(format!("cluster version: {version}{reason}\n"))
}

/// Formats each distinct state of the witness. The members differ if only one of them reaches the store or its peer.
fn witness_lines(responses: &[&MemberHealthResponse]) -> String {
    let descriptions = responses.iter().map(|health| &health.witness_description);
    let distinct = std::collections::BTreeSet::from_iter(descriptions.filter(|text| !text.is_empty()));
    String::from_iter(
        distinct
            .into_iter()
            .map(|text| format!("witness: {}\n", without_controls(text))),
    )
}

/// Summarizes a member's problems, or returns `None` if it is healthy.
fn summary(health: &MemberHealthResponse) -> Option<String> {
    let state = if health.fails_readiness {
        "unhealthy and not ready"
    } else {
        "unhealthy"
    };
    (!health.problem.is_empty()).then(|| format!("{state}: {}", health.description))
}

fn as_json(health: &MemberHealthResponse) -> Value {
    let has_problem = !health.problem.is_empty();
    json!({
        "problem": has_problem.then_some(&health.problem),
        "description": has_problem.then_some(&health.description),
        "fails_readiness": health.fails_readiness,
        "unsynced_age_ms": health.unsynced_age_ms,
        "sync_latency_ms": health.sync_latency_ms,
        "low_on_space": health.low_on_space,
        "low_on_memory": health.low_on_memory,
        "leader_priority": health.leader_priority,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_line_includes_hold_reason() {
        let [old, follower, mut leader, raised] = [0, 2, 2, 3].map(|version| {
            let mut health = MemberHealthResponse::default();
            health.cluster_version = version;
            health
        });
        leader.cluster_version_hold = "member m0 runs an earlier release".to_owned();
        assert_eq!(version_line(&[&old]), None);
        assert_eq!(
            version_line(&[&old, &follower, &leader]).unwrap(),
            "cluster version: 2; not raised because member m0 runs an earlier release\n"
        );
        assert_eq!(version_line(&[&leader, &raised]).unwrap(), "cluster version: 3\n");
    }

    #[test]
    fn summary_reports_only_problems() {
        let mut health = MemberHealthResponse::default();
        health.sync_latency_ms = 2500;
        assert_eq!(summary(&health), None);
        assert_eq!(as_json(&health)["problem"], Value::Null);

        health.problem = "disk_stalled".to_owned();
        health.description = "the disk is stalled".to_owned();
        health.fails_readiness = true;
        let expected = "unhealthy and not ready: the disk is stalled".to_owned();
        assert_eq!(summary(&health), Some(expected));
        let json = as_json(&health);
        assert_eq!(json["problem"], "disk_stalled");
        assert_eq!(json["fails_readiness"], true);
        assert_eq!(json["sync_latency_ms"], 2500);
    }
}
