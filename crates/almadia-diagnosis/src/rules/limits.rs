//! Reports the limits that a member has nearly reached.

use almadia_metrics::format_size;

use crate::facts::{ClusterState, MemberState, is_etcd};
use crate::finding::Finding;
use crate::finding::Severity::Warning;
use crate::thresholds::LIMIT_SHARE;

/// A shared volume may be mostly used, and still have this much free space, and enough for the data to double.
const AMPLE_BYTES: f64 = (10_u64 << 30) as f64;

pub(super) fn near(_: &ClusterState<'_>, member: &MemberState<'_>) -> Option<Finding> {
    let metrics = |used, max| member.metric(used).zip(member.metric(max));
    let ample = member
        .metric("almadia_data_files_bytes")
        .unwrap_or(0.0)
        .max(AMPLE_BYTES);
    let volume = |free, size| {
        metrics(free, size)
            .filter(|(free, _)| *free < ample)
            .map(|(free, size)| (size - free, size))
    };
    let data = volume("almadia_disk_free_bytes", "almadia_disk_bytes");
    let wal = volume("almadia_wal_disk_free_bytes", "almadia_wal_disk_bytes");
    let quota = match is_etcd(member.facts) {
        true => super::etcd::DatabaseSize::of(member).and_then(|size| Some((size.file, size.quota?))),
        false => metrics("almadia_live_bytes", "etcd_server_quota_backend_bytes"),
    };
    let sizes = [
        ("--quota-backend-bytes", quota),
        ("its data volume", data),
        ("its WAL volume", wal.filter(|_| wal != data)),
    ];
    let counts = member
        .facts
        .limits
        .iter()
        .map(|limit| (&*limit.name, Some((limit.used as f64, limit.max as f64))));
    let counts = counts.chain([("open files", metrics("process_open_fds", "process_max_fds"))]);
    let mut near = Vec::from_iter(counts.filter_map(|usage| describe(usage, |count| count.to_string())));
    near.extend(sizes.into_iter().filter_map(|usage| describe(usage, format_size)));
    (!near.is_empty()).then(|| {
        member
            .finding(Warning, "limit_near", format!("uses {}", near.join(", and ")))
            .advise("look for a client that leaks or hoards, or raise the limit, before requests are refused")
    })
}

fn describe((name, usage): (&str, Option<(f64, f64)>), format: fn(i64) -> String) -> Option<String> {
    let (used, max) = usage.filter(|(used, max)| *max > 0.0 && used / max >= LIMIT_SHARE)?;
    Some(format!(
        "{:.0} % of {name} ({} of {})",
        used / max * 100.0,
        format(used as i64),
        format(max as i64)
    ))
}
