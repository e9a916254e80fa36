//! Reports what clients suffer, whether or not another rule knows the cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use almadia_proto::almadia_v1::{FailureCause, Symptom, SymptomKind};

use crate::facts::{ClusterState, MemberState};
use crate::finding::Finding;
use crate::finding::Severity::{self, Problem, Warning};
use crate::text::{ago, duration};

/// A symptom that has not recurred for this long is only a warning.
const CURRENT_MS: u64 = 10_000;

/// A symptom lasts if it has occurred in this many different seconds. A leader change takes fewer.
const LASTING_SECONDS: u64 = 3;

/// The same for denials, so that a person may mistype a password a few times.
const LASTING_DENIAL_SECONDS: u64 = 5;

/// The same for ordinary errors.
const LASTING_ERROR_SECONDS: u64 = 8;

/// Two scrapes have no times, so this many occurrences between them count as one second.
const OCCURRENCES_PER_SECOND: u64 = 2;

/// Further reasons and clients are only counted.
const LISTED_MAX: usize = 3;

/// The name, the description and the advice of each kind of symptom.
#[rustfmt::skip] // One kind a line.
const KINDS: [(SymptomKind, &str, &str, &str); 9] = [
    (SymptomKind::ConnectionRefused, "connections_refused", "refused connections", "stop the client that holds the most connections (ss -tn on the member's machine), or raise the limit"),
    (SymptomKind::Failed, "requests_failing", "failed requests", "unless another finding explains it, read the member's log, and check the clients' timeouts"),
    (SymptomKind::Refused, "requests_refused", "refused requests", "for a limit on one request, have the client send smaller ones. For a shared limit, correct the client that exhausts it, which may be another one. Most limits can be raised"),
    (SymptomKind::Slow, "requests_slow", "slow requests", "unless another finding explains it, check the load of these clients and the member's CPU; its log has the slow requests"),
    (SymptomKind::HandshakeFailed, "handshakes_failing", "failed TLS handshakes", "renew the client's certificate, or correct its CA file or its URL"),
    (SymptomKind::Denied, "access_denied", "denied logins or requests", "correct the client's password or its roles, or have it log in again when its token is rejected"),
    (SymptomKind::Invalid, "client_stuck", "requests that keep failing in the same way", "the client does not recover from this error: correct it, or restart it so that it gets a new lease and the current revision"),
    (SymptomKind::Throttled, "requests_throttled", "writes above a prefix quota", "if that is not intended, raise the limit that 'almadia quota list' shows"),
    (SymptomKind::Logged, "log_warnings", "warnings in its log", "read the member's log for the details. A message has only that member's view, so follow the other findings first"),
];

/// A member without a leader has a finding of its own.
pub(super) fn not_serving(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    // A member that is too busy to report its tests would otherwise have no symptom at all.
    let is_late = member.report.inspection_error_cause == FailureCause::Timeout;
    let predicate = match member.read_error().filter(|error| !error.is_empty()) {
        _ if !member.is_working() => return None,
        Some(error) => format!("does not complete a linearizable read: {error}"),
        None if is_late => format!("does not report its state: {}", member.facts.inspection_error),
        None => return None,
    };
    Some(member.fault("not_serving", predicate).advise(
        "wait if it has just returned. Otherwise it does not receive or apply entries, or the leader lacks a quorum: \
         check its CPU, its disk, and the MTU of the path to the leader",
    ))
}

pub(super) fn recent(cluster: &ClusterState<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (kind, name, description, advice) in KINDS {
        for member in cluster.members() {
            let rows = rows(cluster, member, kind);
            let Some(age_ms) = rows.iter().map(|row| row.age_ms).min() else {
                continue;
            };
            let (window, last) = (duration(member.facts.symptom_window_ms), ago(age_ms));
            let predicate = format!(
                "had {description} within {window}, the last {last}: {}",
                by_reason(&rows)
            );
            let advice = match member.facts.member.as_ref().filter(|listed| listed.is_learner) {
                Some(_) if kind == SymptomKind::Failed => {
                    "this member is a learner, which rejects most requests: promote it, or remove it from these clients' endpoints"
                }
                _ => advice,
            };
            let finding = member
                .finding(severity(cluster, kind, &rows), name, predicate)
                .advise(advice);
            // The clients of a stopped member need new connections.
            findings.push(match (kind, finding.severity) {
                (SymptomKind::ConnectionRefused, Problem) => finding.impairing(member),
                _ => finding,
            });
        }
    }
    findings
}

/// Whether requests keep failing or waiting in a way that load can cause.
pub(super) fn are_clients_suffering(cluster: &ClusterState<'_>) -> bool {
    [SymptomKind::Failed, SymptomKind::Refused, SymptomKind::Slow]
        .into_iter()
        .any(|kind| {
            cluster
                .members()
                .any(|member| severity(cluster, kind, &rows(cluster, member, kind)) == Problem)
        })
}

/// Returns a member's symptoms of one kind, the most frequent first. A client's own mistake counts only if it lasts.
fn rows<'a>(cluster: &ClusterState<'_>, member: &MemberState<'a>, kind: SymptomKind) -> Vec<&'a Symptom> {
    let seconds_min = match kind {
        SymptomKind::Denied => LASTING_DENIAL_SECONDS,
        SymptomKind::Invalid => LASTING_ERROR_SECONDS,
        SymptomKind::HandshakeFailed => LASTING_SECONDS,
        _ => 0,
    };
    let of_host = member.facts.host.iter().flat_map(|host| &host.symptoms);
    let mut rows = Vec::from_iter(member.facts.symptoms.iter().chain(of_host));
    rows.retain(|row| row.kind() == kind && seconds(cluster, row) >= seconds_min);
    rows.sort_by_key(|row| (Reverse(row.count), row.age_ms));
    rows
}

fn seconds(cluster: &ClusterState<'_>, row: &Symptom) -> u64 {
    // Scrapes have no clients either, and one client's requests spread over members and methods.
    let all = cluster.members().flat_map(|member| &member.facts.symptoms);
    let alike = all.filter(|other| other.kind == row.kind && other.seconds_count == 0);
    match row.seconds_count {
        0 => alike.fold(0, |sum, other| other.count.saturating_add(sum)) / OCCURRENCES_PER_SECOND,
        count => count.into(),
    }
}

fn severity(cluster: &ClusterState<'_>, kind: SymptomKind, rows: &[&Symptom]) -> Severity {
    let current = rows.iter().filter(|row| row.age_ms <= CURRENT_MS);
    // Many clients may each fail rarely, as with long timeouts.
    let last_seconds = BTreeSet::from_iter(current.clone().map(|row| row.age_ms / 1000));
    match (kind, current.map(|row| seconds(cluster, row)).max()) {
        (SymptomKind::Invalid | SymptomKind::Throttled | SymptomKind::Logged, _) | (_, None) => Warning,
        (SymptomKind::ConnectionRefused, _) => Problem,
        (_, Some(seconds)) if seconds.max(last_seconds.len() as u64) >= LASTING_SECONDS => Problem,
        _ => Warning,
    }
}

fn by_reason(rows: &[&Symptom]) -> String {
    let mut groups = BTreeMap::<_, (u64, Vec<_>)>::new();
    for row in rows {
        let (count, clients) = groups.entry(&row.reason).or_default();
        *count = count.saturating_add(row.count);
        clients.extend(
            Some(row.client.clone()).filter(|client| !client.is_empty() && !clients.contains(client)),
        );
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (count, _))| Reverse(*count));
    let reasons = groups
        .into_iter()
        .map(|(reason, (count, clients))| match clients.is_empty() {
            true => format!("{count} x '{reason}'"),
            false => format!("{count} x '{reason}' from {}", shortened(clients, ", ")),
        });
    shortened(reasons.collect(), "; ")
}

fn shortened(items: Vec<String>, separator: &str) -> String {
    match items.split_at(items.len().min(LISTED_MAX)) {
        (all, []) => all.join(separator),
        (first, rest) => format!("{}{separator}and {} more", first.join(separator), rest.len()),
    }
}
