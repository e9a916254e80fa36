//! Formats quotas and their usage as text and JSON.

use almadia_proto::almadia_v1::QuotaStatus;
use bytes::Bytes;
use serde_json::{Value, json};

use super::limits::priority_name;
use crate::output::{Report, table};
use crate::usage_output::{bytes, name, named};

const HEADER: [&str; 8] = [
    "PREFIX",
    "BYTES",
    "MAX BYTES",
    "KEYS",
    "MAX KEYS",
    "USED",
    "PRIORITY",
    "MAX WRITES/S",
];

/// Formats quotas as a table, with a notice for each exceeded quota.
pub(super) fn quotas(statuses: &[QuotaStatus]) -> Report {
    let mut text = match statuses {
        [] => "No quotas are set.\n".to_owned(),
        _ => table(&HEADER, &Vec::from_iter(statuses.iter().map(row))),
    };
    for status in statuses {
        if amounts(status).any(|(used, limit)| used > limit) {
            let prefix = name(&status.quota.clone().unwrap_or_default().prefix);
            text += &format!(
                "{prefix} is over its quota: nothing is deleted, but writes that grow it are rejected.\n"
            );
        }
    }
    let json = json!({ "quotas": Vec::from_iter(statuses.iter().map(status_json)) });
    Report::new(text, json)
}

/// The result of `quota delete`.
pub(super) fn deleted(prefix: &[u8]) -> Report {
    let text = format!("Deleted the quota of {}\n", name(prefix));
    Report::new(text, named("prefix", prefix, json!({ "deleted": true })))
}

/// The result of `quota apply`.
pub(super) fn applied(statuses: &[QuotaStatus], pruned: &[Bytes]) -> Report {
    let mut report = quotas(statuses);
    if statuses.is_empty() {
        report.text = b"The file declares no quotas.\n".to_vec();
    }
    report
        .text
        .extend(pruned.iter().flat_map(|prefix| deleted(prefix).text));
    report.json["pruned"] = pruned
        .iter()
        .map(|prefix| named("prefix", prefix, Value::Null))
        .collect();
    report
}

/// Returns `(usage, limit)` for each of the byte and key limits that is set.
fn amounts(status: &QuotaStatus) -> impl Iterator<Item = (u64, u64)> {
    let quota = status.quota.clone().unwrap_or_default();
    let amounts = [
        Some(status.used_bytes).zip(quota.bytes),
        Some(status.used_keys).zip(quota.keys),
    ];
    amounts.into_iter().flatten()
}

fn row(status: &QuotaStatus) -> Vec<String> {
    let quota = status.quota.clone().unwrap_or_default();
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let percents =
        amounts(status).map(|(used, limit)| used.saturating_mul(100).checked_div(limit).unwrap_or(100));
    vec![
        name(&quota.prefix),
        bytes(status.used_bytes),
        or_dash(quota.bytes.map(bytes)),
        status.used_keys.to_string(),
        or_dash(quota.keys.map(|keys| keys.to_string())),
        or_dash(percents.max().map(|percent| format!("{percent}%"))),
        quota.priority.map_or("-", priority_name).to_owned(),
        or_dash(quota.writes_per_second.map(|rate| rate.to_string())),
    ]
}

fn status_json(status: &QuotaStatus) -> Value {
    let quota = status.quota.clone().unwrap_or_default();
    let fields = json!({
        "bytes": quota.bytes,
        "keys": quota.keys,
        "priority": quota.priority.map(priority_name),
        "writes_per_second": quota.writes_per_second,
        "used_bytes": status.used_bytes,
        "used_keys": status.used_keys,
    });
    named("prefix", &quota.prefix, fields)
}
