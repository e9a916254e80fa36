//! Reports slow, full and corrupt disks, and exhausted memory.

use almadia_metrics::format_size;

use crate::facts::{ClusterState, MemberState};
use crate::finding::Finding;
use crate::finding::Severity::{Problem, Warning};
use crate::report::{Alarm, HealthProblem};
use crate::thresholds::{INDEX_SHARE, SLOW_SYNC_MS, SLOW_SYNC_WAIT_MS, STALLED_SYNC_MS};

const LARGEST_PREFIXES: &str = "du --depth 3";

pub(super) fn files_lost(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    member.has_lost_files().then(|| {
        let finding = member.fault("files_lost", "has left the quorum, because its files were deleted, moved or replaced");
        match cluster.has_leader() {
            true => finding.advise("replace the member; do not restart it on the remaining files or on a copy"),
            false => finding.advise(format!(
                "do not stop it, because it may hold the last copy of the data. Run 'almadia snapshot save {}.db \
                 --endpoints {}' first, and then follow the manual's disaster recovery",
                member.name, member.facts.endpoint
            )),
        }
    })
}

pub(super) fn disk_stalled(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let pending = member
        .facts
        .host
        .as_ref()
        .filter(|host| host.is_sync_pending)
        .and_then(|host| host.sync_ms);
    let ms = member.report.storage.unsynced_ms.max(pending.unwrap_or(0));
    let is_stalled =
        member.report.storage.problem == Some(HealthProblem::DiskStalled) || ms > STALLED_SYNC_MS;
    (is_stalled && disk_full(cluster, member).is_none()).then(|| {
        member
            .fault("disk_stalled", format!("has a stalled disk: a sync has been pending for {ms} ms"))
            .advise("check the device (dmesg, iostat -x) and the volume's attachment; the member then recovers by itself")
    })
}

pub(super) fn slow_disk(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let health = member.facts.health.as_ref();
    let waited_ms = health.map_or(member.report.storage.unsynced_ms, |health| health.sync_latency_ms);
    let waited = format!("a recent write waited {waited_ms} ms for its WAL sync");
    let test = member
        .facts
        .host
        .as_ref()
        .and_then(|host| Some((host.sync_ms?, host.is_sync_pending)));
    let (severity, evidence) = match test {
        // `status` has no test, and shows a stall in its table.
        Some(_) if disk_stalled(cluster, member).is_some() => return None,
        Some((ms, true)) => (Problem, format!("a test sync has been pending for {ms} ms")),
        Some((ms, _)) if ms > SLOW_SYNC_MS => (Problem, format!("a test sync takes {ms} ms")),
        _ if waited_ms < SLOW_SYNC_WAIT_MS => return None,
        Some((ms, _)) => (
            Warning,
            format!("{waited}, although a test sync now takes {ms} ms"),
        ),
        None => (Problem, waited),
    };
    Some(member.finding(severity, "slow_disk", format!("has a slow disk: {evidence}")).impairing(member).advise(
        "look for other writers, an IOPS limit or a failing device (iostat -x, dmesg) before you stop another member, \
         because clients wait as long whenever the quorum needs this one",
    ))
}

pub(super) fn disk_full(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let bytes = member.report.bytes;
    member.report.storage.is_low_on_space.then(|| {
        let evidence = sizes(&[
            ("free", bytes.data_volume_free),
            ("volume", bytes.data_volume),
            ("data files", bytes.data_files),
            ("WAL", bytes.wal),
            ("free for the WAL", bytes.wal_volume_free),
        ]);
        member
            .fault("disk_full", format!("has a full or nearly full disk{evidence}"))
            .advise("enlarge the volume, or delete unrelated files from it, but never the member's own. If the data fills it, \
                     find the largest prefixes, delete keys and compact")
            .run(LARGEST_PREFIXES)
    })
}

pub(super) fn memory(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let bytes = member.report.bytes;
    let evidence = sizes(&[
        ("index", bytes.index),
        ("budget", bytes.memory_budget),
        ("process", bytes.resident_memory),
    ]);
    let finding = if member.report.storage.is_low_on_memory {
        member.fault("memory_full", format!("is low on memory{evidence}"))
    } else if bytes.index? > INDEX_SHARE * bytes.memory_budget.filter(|bytes| *bytes > 0.0)? {
        member.finding(
            Warning,
            "memory_filling_up",
            format!("will soon be low on memory{evidence}"),
        )
    } else {
        return None;
    };
    let advice = "raise --memory-budget-bytes and the container's limit, or find the largest prefixes, delete keys and compact";
    Some(finding.advise(advice).run(LARGEST_PREFIXES))
}

pub(super) fn quota_reached(cluster: &ClusterState<'_>) -> Option<Finding> {
    let member = cluster
        .members()
        .find(|member| member.report.storage.is_at_quota)?;
    let bytes = member.report.bytes;
    let evidence = sizes(&[("live data", bytes.live), ("quota", bytes.quota)]);
    Some(
        Finding::new(
            Problem,
            "quota_reached",
            format!("the storage quota is reached, so puts are rejected{evidence}"),
        )
        .advise("raise --quota-backend-bytes on all members, or find the largest prefixes and delete keys")
        .run(LARGEST_PREFIXES),
    )
}

pub(super) fn corruption(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    if member.report.storage.has_diverged {
        let finding = member.fault(
            "diverged",
            "has data that differs from the majority's, and rejects clients",
        );
        return Some(
            finding.advise("wait until it has repaired itself, and check its disk and memory (dmesg, SMART)"),
        );
    }
    member.report.storage.is_damaged.then(|| {
        member
            .fault("segment_damaged", "has a corrupt block in a data file, which no peer has repaired")
            .advise("check the disk, and replace the member. If it is the only member, do not restart it, but restore a backup")
    })
}

/// Reports the health problems that have no rule of their own, and a disk error that no write has met yet.
pub(super) fn unhealthy(cluster: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let host = member.facts.host.as_ref();
    let description = match &member.report.storage.problem {
        Some(HealthProblem::Other(description)) => description.clone(),
        _ => format!(
            "a test sync fails: {}",
            host.filter(|host| !host.sync_error.is_empty())?.sync_error
        ),
    };
    disk_full(cluster, member).is_none().then(|| {
        member
            .fault("unhealthy", format!("is unhealthy: {description}"))
            .advise("check the disk of --data-dir for I/O errors, a read-only mount or a throughput limit")
    })
}

/// Reports an alarm that does not clear by itself.
pub(super) fn alarm(cluster: &ClusterState<'_>) -> Option<Finding> {
    let is_automatic = |member: &MemberState<'_>| {
        let storage = &member.report.storage;
        storage.problem.is_some() || storage.has_diverged || storage.rejects_puts
    };
    let members = cluster.members().filter(|member| !is_automatic(member));
    let alarms = members.flat_map(|member| &member.report.alarms);
    let kind = alarms
        .filter(|alarm| **alarm != Alarm::NoSpace || !cluster.is_etcd())
        .min()?;
    let finding = Finding::new(
        Problem,
        "alarm",
        format!("the alarm {} is active, so writes are rejected", kind.name()),
    );
    Some(match kind {
        Alarm::NoSpace => finding
            .advise("clear it when there is enough space")
            .run("alarm disarm"),
        _ => finding
            .advise("stop the clients, save a snapshot from each member, and compare them")
            .run_with(cluster.tool(), "endpoint hashkv --cluster"),
    })
}

/// Formats the known ones of these sizes as evidence.
fn sizes(labeled: &[(&str, Option<f64>)]) -> String {
    let size =
        |&(label, bytes): &(&str, Option<f64>)| Some(format!("{label} {}", format_size(bytes? as i64)));
    match Vec::from_iter(labeled.iter().filter_map(size)).join(", ") {
        text if text.is_empty() => text,
        text => format!(": {text}"),
    }
}
