//! Lists what was not checked, so that a missing fact is not taken for health.

use crate::facts::{ClusterState, MemberState};
use crate::finding::Finding;
use crate::finding::Severity::{Note, Warning};

/// It is a warning if a login or an upgrade would provide the tests.
pub(super) fn not_inspected(cluster: &ClusterState<'_>) -> Option<Finding> {
    let groups = super::members::group(cluster.running(), gaps);
    let groups = Vec::from_iter(groups.map(|(gaps, members)| format!("on {members}: {gaps}")));
    let scope = if cluster.is_listed() {
        ""
    } else {
        "only --endpoints were examined; "
    };
    let has_failed = cluster
        .running()
        .any(|member| !member.facts.inspection_error.is_empty() && !member.report.is_etcd);
    let message = format!("{scope}not checked {}", groups.join("; "));
    (!groups.is_empty())
        .then(|| Finding::new(if has_failed { Warning } else { Note }, "not_inspected", message))
}

/// etcd's followers exchange no Raft messages, and its gauge of active peers misses a link that drops all packets.
pub(super) fn follower_links(cluster: &ClusterState<'_>) -> Option<Finding> {
    let message = "not checked: the links between etcd's followers, which an election needs";
    (cluster.etcd_members().next().is_some() && cluster.voter_count() > 2)
        .then(|| Finding::new(Note, "follower_links_unknown", message))
}

fn gaps(member: &MemberState<'_>) -> Option<String> {
    let (facts, host) = (member.facts, member.facts.host.as_ref());
    let mut peer_urls = facts.member.iter().flat_map(|member| &member.peer_ur_ls);
    let has_peer_certificate = member.report.is_etcd && peer_urls.any(|url| url.starts_with("https:"));
    let checks = [
        ("reads", member.read_error().is_some()),
        ("metrics", member.report.has_metrics),
        ("failed requests", facts.symptom_window_ms > 0),
        ("clients' handshakes, the log", member.has_full_report()),
        (
            "the disk",
            host.and_then(|host| host.sync_ms)
                .or(facts.observed_sync_ms)
                .is_some(),
        ),
        (
            "new peer connections, DNS",
            host.is_some() && facts.inspection_error.is_empty(),
        ),
        (
            "the peer certificate",
            !has_peer_certificate || facts.peer_certificate_expiry_seconds.is_some(),
        ),
        ("the files for a restart", member.restart_error().is_some()),
    ];
    let gaps = Vec::from_iter(
        checks
            .iter()
            .filter(|(_, is_done)| !is_done)
            .map(|(name, _)| *name),
    )
    .join(", ");
    match &*facts.inspection_error {
        _ if gaps.is_empty() => None,
        _ if member.report.is_etcd => Some(format!("{gaps} (etcd runs no tests)")),
        "" => Some(gaps),
        reason => Some(format!("{gaps} ({reason})")),
    }
}
