//! Adds each member's health and the cluster version to `almadia status`.
//!
//! Servers without the MemberHealth service, such as etcd and earlier releases, are skipped.

use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::almadia_v1::{MemberHealthRequest, MemberHealthResponse};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::fan_out;
use super::global::Address;
use super::output::{Report, escaped};

/// Sync latency from which a disk is reported as slow, even if all members are equally slow.
const SLOW_SYNC_MS_MIN: u64 = 1000;

/// Queries these members and appends their health to the report.
pub(crate) async fn add(report: &mut Report, cluster: &Cluster, addresses: Vec<Address>) {
    let asked = fan_out::ask_as(cluster, addresses, |channel| async move {
        MemberHealthClient::new(channel)
            .get(MemberHealthRequest::default())
            .await
    });
    let asked = asked.await;
    let responses: Vec<_> = asked
        .iter()
        .filter_map(|asked| asked.answer.as_ref().ok())
        .collect();
    if let Some(line) = version_line(&responses) {
        report.text.extend(line.bytes());
    }
    for asked in asked {
        let Ok(health) = asked.answer else { continue };
        let endpoint = &asked.address.authority;
        if let Some(summary) = summary(&health) {
            report.text.extend(format!("{endpoint}: {summary}\n").bytes());
        }
        if let Some(members) = report.json["members"].as_array_mut()
            && let Some(member) = members.iter_mut().find(|member| member["endpoint"] == **endpoint)
        {
            member["health"] = as_json(&health);
            if health.cluster_version != 0 {
                let hold = Some(&health.cluster_version_hold).filter(|hold| !hold.is_empty());
                member["cluster_version"] = json!(health.cluster_version);
                member["max_cluster_version"] = json!(health.max_cluster_version);
                member["cluster_version_hold"] = json!(hold);
            }
        }
    }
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

/// Summarizes a member's problems, or returns `None` if it is healthy and its disk is not slow.
fn summary(health: &MemberHealthResponse) -> Option<String> {
    let mut parts = Vec::new();
    if !health.problem.is_empty() {
        let state = if health.fails_readiness {
            "unhealthy and not ready"
        } else {
            "unhealthy"
        };
        parts.push(format!("{state}: {}", health.description));
    }
    if health.sync_latency_ms >= SLOW_SYNC_MS_MIN {
        let seconds = health.sync_latency_ms as f64 / 1000.0;
        parts.push(format!("slow disk: a recent WAL sync took {seconds:.1} s"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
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
    fn summary_reports_only_problems_and_slow_disks() {
        let mut health = MemberHealthResponse::default();
        health.sync_latency_ms = 999;
        assert_eq!(summary(&health), None);
        assert_eq!(as_json(&health)["problem"], Value::Null);

        health.sync_latency_ms = 2500;
        let slow = "slow disk: a recent WAL sync took 2.5 s";
        assert_eq!(summary(&health).as_deref(), Some(slow));

        health.problem = "disk_stalled".to_owned();
        health.description = "the disk is stalled".to_owned();
        health.fails_readiness = true;
        let expected = format!("unhealthy and not ready: the disk is stalled; {slow}");
        assert_eq!(summary(&health), Some(expected));
        let json = as_json(&health);
        assert_eq!(json["problem"], "disk_stalled");
        assert_eq!(json["fails_readiness"], true);
        assert_eq!(json["sync_latency_ms"], 2500);
    }
}
