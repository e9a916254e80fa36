//! Checks that quota usage matches a recount and that only excess writes are rejected.

use almadia_command::{AlarmKind, ClusterVersion, Put, Quota, Range};
use almadia_store::View;
use bytes::Bytes;

/// Number of live keys under a prefix, and the total size of their keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RecountedUsage {
    keys: u64,
    bytes: u64,
}

impl RecountedUsage {
    /// Counts the keys that `is_counted` selects, by reading all of them.
    fn recount(view: &View, is_counted: impl Fn(&[u8]) -> bool) -> Result<Self, String> {
        let everything = Range {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            ..Range::default()
        };
        let answer = view.range(&everything).map_err(|refusal| refusal.to_string())?;
        let counted = answer.records.iter().filter(|record| is_counted(record.key()));
        Ok(counted.fold(Self::default(), |usage, record| {
            usage.with(record.key(), record.value())
        }))
    }

    fn of(view: &View, quota: &Quota) -> Result<Self, String> {
        Self::recount(view, |key| key.starts_with(&quota.prefix))
    }

    fn with(self, key: &[u8], value: &[u8]) -> Self {
        Self {
            keys: self.keys + 1,
            bytes: self.bytes + (key.len() + value.len()) as u64,
        }
    }

    /// Returns whether the key count or size has grown since `before` and exceeds its limit.
    fn outgrows(self, before: Self, quota: &Quota) -> bool {
        let outgrows =
            |now, before, limit: Option<u64>| now > before && limit.is_some_and(|limit| now > limit);
        outgrows(self.keys, before.keys, quota.keys) || outgrows(self.bytes, before.bytes, quota.bytes)
    }
}

/// Checks the states before and after an entry.
pub(super) fn check_entry(before: &View, after: &View) -> Result<(), String> {
    for status in after.quotas().iter() {
        let (quota, usage) = (status.quota, RecountedUsage::of(after, status.quota)?);
        if (status.used_keys, status.used_bytes) != (usage.keys, usage.bytes) {
            let (keys, bytes) = (status.used_keys, status.used_bytes);
            return Err(format!(
                "{quota:?} counts {keys} keys and {bytes} bytes, a recount {usage:?}"
            ));
        }
        let is_over = usage.outgrows(RecountedUsage::default(), quota);
        if !is_over {
            continue;
        }
        let earlier = RecountedUsage::of(before, quota)?;
        // Ten small keys cannot exhaust the allowance; the store's tests cover that case.
        let has_allowance = before.cluster_version() >= ClusterVersion::QUOTA_ALLOWANCE
            && before.quotas().has_high_priority()
            && usage.keys <= earlier.keys
            && usage.bytes <= earlier.bytes + 4096;
        if !has_allowance && usage.outgrows(earlier, quota) {
            return Err(format!("{quota:?} was allowed to grow to {usage:?}"));
        }
    }
    Ok(())
}

/// Checks that a put rejected for lack of space would have exceeded a quota.
pub(super) fn check_rejected(view: &View, put: &Put) -> Result<(), String> {
    if view.alarms().is_raised(AlarmKind::NoSpace) {
        return Ok(());
    }
    let quotas = view.quotas().iter().map(|status| status.quota);
    for quota in quotas.filter(|quota| put.key.starts_with(&quota.prefix)) {
        let others = RecountedUsage::recount(view, |key| key.starts_with(&quota.prefix) && *key != *put.key)?;
        if others
            .with(&put.key, &put.value)
            .outgrows(RecountedUsage::of(view, quota)?, quota)
        {
            return Ok(());
        }
    }
    Err(format!(
        "a put of {:?} was rejected, but fits every quota",
        put.key
    ))
}
