//! Reports what keeps members apart: links, DNS, certificates and clocks.

use almadia_proto::almadia_v1::{FailureCause, LinkTest};

use crate::adapter::{is_running, link_cause};
use crate::facts::{ClusterState, MemberState, Presence, names};
use crate::finding::Finding;
use crate::finding::Severity::{Problem, Warning};
use crate::text::{ago, duration};
use crate::thresholds::{CERTIFICATE_DAYS, CLOCK_SKEW_SECONDS, SLOW_ROUND_TRIP_MS};

/// Describes what is wrong with a link, given its tests from one or both ends.
type LinkCheck = fn(&[&LinkTest]) -> Option<String>;

pub(super) fn certificate_expiry(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let (purpose, expiry) = member.report.process.certificate_expiry.as_ref()?;
    let seconds = expiry - cluster.now_seconds();
    let ms = (seconds.abs() * 1000.0) as u64;
    if seconds < 0.0 {
        let predicate = format!("has a {purpose} certificate that expired {}", ago(ms));
        let advice = "replace the file, which the member reloads by itself. Restart no member before that";
        return Some(
            member
                .fault("certificate_expired", predicate)
                .advise(advice)
                .endangering_restart(),
        );
    }
    (seconds < CERTIFICATE_DAYS * 86_400.0).then(|| {
        member
            .finding(
                Warning,
                "certificate_expiring",
                format!("has a {purpose} certificate that expires in {}", duration(ms)),
            )
            .advise("check the process that renews it, or replace the file")
    })
}

pub(super) fn dns(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let mut failures = member.facts.host.as_ref()?.lookup_failures.iter();
    // Kubernetes withdraws the name of a stopped pod.
    let failure = failures.find(|failure| cluster.running().any(|peer| peer.id == failure.peer_id))?;
    Some(
        member
            .fault(
                "dns",
                format!("cannot resolve {} in DNS: {}", failure.host, failure.error),
            )
            .advise("repair the name server or the record. Restart no member before that")
            .endangering_restart(),
    )
}

pub(super) fn isolated(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    member.report.raft.is_isolated.then(|| {
        member
            .fault("isolated", "is isolated from peers by fault injection")
            .advise("reconnect it")
            .run("fault heal")
    })
}

pub(super) fn broken_links(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let error: LinkCheck = |tests| Some(tests.iter().find(|test| !test.error.is_empty())?.error.clone());
    let is_left_out = member.has_leader() == Some(false)
        && cluster.has_leader()
        && !member.report.raft.is_isolated
        && member.report.storage.problem.is_none();
    let (finding, is_tls) =
        blame_links(cluster, member, error, "cut_off", "is cut off from").or_else(|| {
            is_left_out.then(|| {
                (
                    member.fault("cut_off", "is cut off: it has no leader, but others have one"),
                    false,
                )
            })
        })?;
    if let Some(advice) = address_advice(cluster, member) {
        return Some(finding.advise(advice));
    }
    Some(match is_tls {
        true => finding.advise("check the peer certificates and CAs at both ends. Restart no member before that").endangering_restart(),
        false => finding.advise(
            "check that the members listen at their registered peer URLs, and that those are reachable in both directions: firewalls, routes, network policies, the MTU, and a latency above 2 s",
        ),
    })
}

/// It is no command to paste, because the flag may be the outdated one of the two.
fn address_advice(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<String> {
    let (configured, registered) = (
        member.report.configured_peer_urls.as_ref()?,
        &member.facts.member.as_ref()?.peer_ur_ls,
    );
    let mut links = cluster.members().filter_map(|peer| peer.link_to(member));
    let is_unreached =
        links.all(|link| !link.error.is_empty() && link_cause(link, &member.name) != FailureCause::Tls);
    (is_unreached && !registered.iter().any(|url| configured.contains(url))).then(|| {
        format!(
            "it advertises {configured}, but is registered at {}. If it has moved, run 'almadia member update {:x} --peer-urls {configured}'",
            registered.join(","),
            member.id
        )
    })
}

pub(super) fn slow_links(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let delay: LinkCheck = |tests| {
        let ms = tests.iter().map(|test| test.round_trip_ms).min()?;
        (ms > SLOW_ROUND_TRIP_MS).then(|| format!("a round trip takes {ms} ms"))
    };
    let (finding, _) = blame_links(cluster, member, delay, "slow_link", "has a slow link to")?;
    Some(finding.advise(
        "check the network and the CPU load at both ends, unless the members are this far apart by design",
    ))
}

pub(super) fn clock_skew(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let leader = cluster.leader()?;
    let skews = &leader.report.raft.clock_skew_seconds;
    let is_leader_wrong = skews.len() > 1 && skews.values().all(|skew| skew.abs() > CLOCK_SKEW_SECONDS);
    let (seconds, reference) = match is_leader_wrong {
        true if member.id == leader.id => (-skews.values().next()?, "its peers"),
        true => return None,
        false => (*skews.get(&member.id)?, leader.name.as_str()),
    };
    let direction = if seconds > 0.0 { "ahead of" } else { "behind" };
    (seconds.abs() > CLOCK_SKEW_SECONDS).then(|| {
        member
            .finding(Problem, "clock_skew", format!("has a clock that is {:.1} s {direction} {reference}", seconds.abs()))
            .advise("repair time synchronization on its machine (chronyc tracking, timedatectl); it needs no restart")
    })
}

/// Reports each bad link once, at the end that has more of them, or else at the end that has no leader. Also
/// returns whether TLS has failed on the link that the finding quotes.
fn blame_links(
    cluster: &ClusterState<'_>,
    member: &MemberState<'_>,
    check: LinkCheck,
    kind: &'static str,
    verb: &str,
) -> Option<(Finding, bool)> {
    let suspicion = |end: &MemberState<'_>| {
        (
            bad_links(cluster, end, check).len(),
            !end.is_working(),
            is_running(end.facts),
            end.id,
        )
    };
    let mut links = bad_links(cluster, member, check);
    links.retain(|(peer, _)| suspicion(peer) < suspicion(member));
    let (peer, evidence) = links.first()?;
    let finding = member.fault(
        kind,
        format!(
            "{verb} {}: {evidence}",
            names(links.iter().map(|(peer, _)| *peer))
        ),
    );
    // With a single bad link, either end may be at fault.
    let finding = if links.len() == 1 {
        finding.impairing(peer)
    } else {
        finding
    };
    let is_tls = |from: &MemberState<'_>, to: &MemberState<'_>| {
        from.link_to(to)
            .is_some_and(|link| link_cause(link, &to.name) == FailureCause::Tls)
    };
    Some((finding, is_tls(member, peer) || is_tls(peer, member)))
}

/// Omits the links that another finding explains.
fn bad_links<'a>(
    cluster: &'a ClusterState<'a>,
    member: &MemberState<'_>,
    check: LinkCheck,
) -> Vec<(&'a MemberState<'a>, String)> {
    let should_connect = |end: &MemberState<'_>| {
        end.presence == Presence::Running && !end.report.raft.is_isolated && !end.has_lost_files()
    };
    let links = cluster.members().filter_map(|peer| {
        let tests = Vec::from_iter(member.link_to(peer).into_iter().chain(peer.link_to(member)));
        (should_connect(member) && should_connect(peer)).then_some((peer, check(&tests)?))
    });
    links.collect()
}
