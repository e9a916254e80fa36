//! Allows small overwrites to exceed a byte quota by a bounded amount.
//!
//! Kubernetes updates an object before deleting it, and heartbeats vary in size. Without an allowance, a control plane
//! with a full quota could neither free space nor renew leader leases. These rules are part of the cluster version.

use super::enforce::for_each_put;
use super::{QuotaRule, QuotaUsage};
use crate::view::View;
use almadia_command::{ClusterVersion, Kind, Priority};

/// Maximum growth per command.
const GROWTH_BYTES_MAX: u64 = 4 * 1024;

/// The allowance as a fraction of the quota, and its minimum size.
const QUOTA_FRACTION: u64 = 16;
const BYTES_MIN: u64 = 64 * 1024;

/// Lowers the baselines of the rules `at_risk` to their usage. Usage grows beyond a limit only through commands that are
/// at risk, so doing this before each of them has the same effect as doing it after every deletion.
pub(super) fn lower_baselines(state: &mut View, at_risk: &[QuotaRule]) {
    if state.cluster_version() < ClusterVersion::FALLING_BASELINE {
        return;
    }
    let table = &mut state.quotas;
    for rule in at_risk {
        let (quota, used_bytes) = (&rule.quota, rule.used.bytes);
        if table
            .baselines
            .get(&quota.prefix)
            .is_none_or(|baseline| *baseline <= used_bytes)
        {
            continue;
        }
        if quota.bytes.is_some_and(|limit| used_bytes > limit) {
            table.baselines.insert(quota.prefix.clone(), used_bytes);
        } else {
            table.baselines.remove(&quota.prefix);
        }
    }
}

/// Whether a command that changes the usage of `rule` to `after` is within the allowance.
pub(super) fn covers(before: &View, rule: &QuotaRule, after: QuotaUsage, kind: &Kind) -> bool {
    let (table, used) = (&before.quotas, rule.used);
    if before.cluster_version() < ClusterVersion::QUOTA_ALLOWANCE
        || after.keys > used.keys
        || after.bytes > used.bytes + GROWTH_BYTES_MAX
        || !table.has_high_priority()
    {
        return false;
    }
    let mut is_high_priority = true;
    for_each_put(kind, &mut |put| {
        is_high_priority &= table.priority(&put.key) == Priority::High
    });
    let baseline = table.baselines.get(&rule.quota.prefix).copied().unwrap_or(0);
    let full_bytes = rule.quota.bytes.unwrap_or(u64::MAX).max(baseline);
    // Twice as much, so that other overwrites cannot use up the allowance of heartbeats.
    let allowance = (full_bytes / QUOTA_FRACTION).max(BYTES_MIN) << u32::from(is_high_priority);
    after.bytes <= full_bytes.saturating_add(allowance)
}
