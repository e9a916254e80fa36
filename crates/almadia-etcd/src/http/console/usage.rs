//! Serves `/console/usage/…`: the responses of the Usage and Quotas services, as JSON.
//!
//! The services check that the caller is root. Prefixes and names are bytes, so they are sent in base64url.

use super::parameter;
use crate::auth::base64;
use crate::backend::ApiBackend;
use crate::context::{Caller, MemberQuery, RootPermit, ServiceContext};
use crate::proto::almadia_v1 as pb;
use crate::services::{quotas, usage};
use almadia_proto::message;
use prost::Message;
use serde_json::{Value, json};
use tonic::Status;

/// Maximum number of rows in the size report. The remaining, smaller prefixes are only counted.
const PREFIXES_MAX: u32 = 50;

/// Maximum number of quotas listed, fullest first.
const QUOTAS_MAX: usize = 100;

/// Returns the sizes of the prefixes one level below the parameter `prefix`.
pub(super) async fn sizes<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    query: &str,
) -> Result<String, Status> {
    let prefix = base64::decode_url(parameter(query, "prefix").unwrap_or_default())
        .ok_or_else(|| Status::invalid_argument("parameter prefix must be base64url-encoded"))?;
    let request = message!(pb::DiskUsageRequest {
        prefix: prefix.into(),
        depth: 1,
        limit: PREFIXES_MAX,
    });
    let report = usage::disk_usage(shared, caller, request).await?.answer.0;
    let json = json!({
        "total": prefix_usage(&report.total.unwrap_or_default()),
        "prefixes": report.prefixes.iter().map(prefix_usage).collect::<Value>(),
        "other_prefixes": report.other_prefixes,
    });
    Ok(json.to_string())
}

/// Returns the busiest prefixes, keys and clients of this member, and in `members` those of each member.
pub(super) async fn activity<B: ApiBackend>(shared: &ServiceContext<B>, root: &RootPermit) -> String {
    let responses = shared.query_members(root, MemberQuery::Activity, true).await;
    let members = Value::from_iter(responses.into_iter().map(|(member, response)| {
        let report = response.and_then(|response| pb::TopResponse::decode(response).ok());
        json!({ "name": member.info.name, "activity": report.map(activity_report) })
    }));
    let mut json = members[0]["activity"].clone();
    json["members"] = members;
    json.to_string()
}

fn activity_report(report: pb::TopResponse) -> Value {
    let rows = |rows: &[pb::Activity]| rows.iter().map(activity_row).collect::<Value>();
    json!({
        "interval_ms": report.interval_ms,
        "total": activity_row(&report.total.unwrap_or_default()),
        "prefixes": rows(&report.prefixes),
        "keys": rows(&report.keys),
        "clients": rows(&report.clients),
    })
}

/// Returns the quotas with the highest utilization, and the total number of quotas.
pub(super) async fn quotas<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
) -> Result<String, Status> {
    let listed = quotas::list(shared, caller, None).await?;
    let mut all = listed.answer.0.quotas;
    all.sort_by_cached_key(|status| std::cmp::Reverse(used_permille(status)));
    let fullest: Value = all.iter().take(QUOTAS_MAX).map(quota).collect();
    Ok(json!({ "quotas": fullest, "total": all.len() }).to_string())
}

fn prefix_usage(usage: &pb::PrefixUsage) -> Value {
    json!({
        "prefix": base64::encode_url(&usage.prefix),
        "keys": usage.keys,
        "live_bytes": usage.live_bytes,
        "history_bytes": usage.history_bytes,
    })
}

fn activity_row(activity: &pb::Activity) -> Value {
    json!({
        "name": base64::encode_url(&activity.name),
        "writes": activity.writes,
        "written_bytes": activity.written_bytes,
        "reads": activity.reads,
        "read_bytes": activity.read_bytes,
        "watch_events": activity.watch_events,
        "rejected": activity.rejected,
    })
}

/// Returns the utilization of the closest limit; `None` for a quota without limits.
fn used_permille(status: &pb::QuotaStatus) -> Option<u64> {
    let quota = status.quota.as_ref()?;
    let permille = |used: u64, limit: u64| used.saturating_mul(1000).checked_div(limit).unwrap_or(u64::MAX);
    let bytes = quota.bytes.map(|limit| permille(status.used_bytes, limit));
    bytes.max(quota.keys.map(|limit| permille(status.used_keys, limit)))
}

fn quota(status: &pb::QuotaStatus) -> Value {
    let quota = status.quota.clone().unwrap_or_default();
    let priority = quota.priority.map(|_| match quota.priority() {
        pb::Priority::Low => "low",
        pb::Priority::High => "high",
        _ => "normal",
    });
    json!({
        "prefix": base64::encode_url(&quota.prefix),
        "bytes": quota.bytes,
        "keys": quota.keys,
        "priority": priority,
        "writes_per_second": quota.writes_per_second,
        "used_bytes": status.used_bytes,
        "used_keys": status.used_keys,
    })
}
