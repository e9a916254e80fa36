//! Decides whether the cluster stays healthy without one member.
//!
//! Unlike the rules, it needs proof: each survivor has just served a read, and the member has loaded its files again.

use almadia_proto::almadia_v1::{ClusterFacts, FailureCause};

use crate::facts::{ClusterState, MemberState, Presence, names};
use crate::finding::Finding;
use crate::text::without_controls;

/// Whether a member may be stopped.
#[derive(Debug)]
#[non_exhaustive]
pub struct StopVerdict {
    /// The cluster stays healthy without the member.
    pub is_safe: bool,
    /// The verdict and its reason, without control characters.
    pub message: String,
    /// The member's ID, or 0 if the members cannot be listed.
    pub member_id: u64,
}

/// Judges the stop of the member with this name or hexadecimal ID, given the findings that the operator has not ignored.
///
/// # Errors
/// Lists the members if not exactly one matches.
pub fn can_stop(facts: &ClusterFacts, findings: &[Finding], name: &str) -> Result<StopVerdict, String> {
    let (cluster, name) = (ClusterState::new(facts), name.trim());
    let listed = cluster.members().filter(|member| member.facts.member.is_some());
    let id = u64::from_str_radix(name.trim_start_matches("0x"), 16).ok();
    let matches = listed
        .clone()
        .filter(|member| member.name == name || Some(member.id) == id);
    let (member_id, outcome) = match Vec::from_iter(matches)[..] {
        [member] => (member.id, judge(&cluster, findings, member)),
        [] if !cluster.is_listed() => (0, Err("the members cannot be listed".to_owned())),
        [] => {
            return Err(format!(
                "no member is named {name}; the members are {}",
                names(listed)
            ));
        }
        _ => {
            return Err(format!(
                "several members are named {name}; use the ID that 'almadia members' shows"
            ));
        }
    };
    Ok(StopVerdict {
        member_id,
        is_safe: outcome.is_ok(),
        message: without_controls(&match outcome {
            Ok(reason) => format!("{name} can be stopped: {reason}"),
            Err(reason) => format!("do not stop {name}: {reason}"),
        }),
    })
}

fn judge(
    cluster: &ClusterState<'_>,
    findings: &[Finding],
    stopped: &MemberState<'_>,
) -> Result<String, String> {
    if !cluster.has_leader() {
        return Err("the cluster has no leader".to_owned());
    }
    let endangers = |finding: &&Finding| {
        finding.endangers_restart
            || ["cannot_restart", "files_lost"].contains(&finding.kind)
                && finding.member.as_ref() == Some(&stopped.name)
    };
    if stopped.presence == Presence::Running
        && let Some(finding) = findings.iter().find(endangers)
    {
        return Err(format!("it may be unable to rejoin, because {}", finding.message));
    }
    // A bad link to the stopped member no longer matters.
    let relevant = findings
        .iter()
        .filter(|finding| !finding.impaired.contains(&stopped.id));
    let impaired = Vec::from_iter(relevant.flat_map(|finding| &finding.impaired));
    let others = cluster
        .members()
        .filter(|member| member.votes && member.id != stopped.id);
    let (healthy, unhealthy): (Vec<_>, Vec<_>) = others.partition(|member| {
        member.is_working()
            && member.has_leader().is_some()
            && member.read_error().is_none_or(str::is_empty)
            && member.report.inspection_error_cause != FailureCause::Timeout
            && !member.report.raft.is_recovering
            && !impaired.contains(&&member.id)
    });
    let need = if cluster.is_protected() {
        "with its witness, the pair needs 1 of 2 voters".to_owned()
    } else if cluster.has_sole_voter() {
        "the degraded pair needs the member that has taken over".to_owned()
    } else {
        format!(
            "the quorum needs {} of {} voters",
            cluster.quorum(),
            cluster.voter_count()
        )
    };
    if healthy.len() < cluster.survivors_needed() {
        return Err(match unhealthy.is_empty() {
            true => need,
            false => format!("{need}, and cannot rely on {}", names(unhealthy)),
        });
    }
    let is_reported = |kind| findings.iter().any(|finding| finding.kind == kind);
    if is_leader(stopped)
        && is_reported("follower_links_unknown")
        && let Some(successor) = healthy.first()
    {
        return Err(format!(
            "it is the leader, and etcd does not show whether its followers reach each other; \
             first run 'etcdctl move-leader {:x}', or add --ignore follower_links_unknown",
            successor.id
        ));
    }
    match missing_proof(cluster, &healthy, stopped) {
        Some(gap) if is_reported("not_inspected") => {
            Err(format!("{gap}; to accept that, add --ignore not_inspected"))
        }
        _ => Ok(format!("{need}, and these are healthy: {}", names(healthy))),
    }
}

/// The status also identifies a leader whose metrics are unavailable.
fn is_leader(member: &MemberState<'_>) -> bool {
    let status = member.facts.status.as_ref();
    member.report.raft.is_leader || status.is_some_and(|status| status.leader == member.id)
}

fn missing_proof(
    cluster: &ClusterState<'_>,
    survivors: &[&MemberState<'_>],
    stopped: &MemberState<'_>,
) -> Option<&'static str> {
    let tested = survivors.iter().filter(|member| {
        let has_synced = member
            .facts
            .host
            .as_ref()
            .is_some_and(|host| host.sync_ms.is_some());
        let is_connected = |peer: &&MemberState<'_>| peer.id == member.id || member.link_to(peer).is_some();
        member.read_error().is_some()
            && match member.report.is_etcd {
                true => survivors.iter().all(is_connected),
                false => has_synced && member.facts.inspection_error.is_empty(),
            }
    });
    if tested.count() < cluster.survivors_needed() {
        return Some("the other members' reads, disks and links were not all tested");
    }
    // etcd and release 0.4.0 cannot test their files. Only certificates change without an operator.
    let mut urls = stopped
        .facts
        .member
        .iter()
        .flat_map(|member| member.peer_ur_ls.iter().chain(&member.client_ur_ls));
    let has_tls = urls.any(|url| url.starts_with("https:") || url.starts_with("unixs:"));
    let is_earlier_release = stopped.facts.host.is_some() && !stopped.has_full_report();
    let needs_test = has_tls || !(cluster.is_etcd() || is_earlier_release);
    (needs_test && stopped.presence == Presence::Running && stopped.restart_error().is_none())
        .then_some("the files that its restart needs were not tested")
}
