//! Bounds a member's memory and live data.
//!
//! At a limit, the write gate rejects commands that store data until deletions and compaction free enough space. The
//! caller supplies the measurements. Limits apply only to new proposals, never to entries already in the log.

use crate::gate::{AdmissionState, WriteAccess};

/// Memory usage, in percent, at which puts are rejected. The rest is for in-flight requests, reads and a checkpoint.
const MEMORY_PERCENT: u64 = 85;

/// Threshold for rejecting low-priority puts, as a percentage of the threshold for normal puts.
const LOW_PRIORITY_PERCENT: u64 = 90;

/// Percentage of memory use up to which high-priority overwrites are accepted.
const RESERVE_MEMORY_PERCENT: u64 = 93;

/// Usage, as a percentage of a limit, above which checks run more often.
const NEAR_LIMIT_PERCENT: u64 = 70;

/// The limits of a member. By default there are none.
#[derive(Default)]
pub struct Limits {
    /// Maximum size of the live keys and values in bytes (`--quota-backend-bytes`).
    pub live_bytes_max: Option<u64>,
    /// The memory limit of the whole process. The store has a separate budget for its index.
    pub memory: Option<MemoryBudget>,
}

/// The member's memory limit and a callback that measures usage.
pub struct MemoryBudget {
    /// The limit in bytes.
    pub bytes_max: u64,
    /// Returns the current memory usage in bytes, or `None` if the system does not report it.
    pub used: Box<dyn Fn() -> Option<u64> + Send + Sync>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResourceLimit {
    Memory,
    Quota,
}

impl Limits {
    /// Updates `state` from current usage. `index` is the key index's size and budget. True if no limit is near.
    pub(crate) fn check(
        &self,
        state: &mut AdmissionState,
        live_bytes: u64,
        index: Option<(u64, u64)>,
    ) -> bool {
        let quota = self
            .live_bytes_max
            .map(|max| (ResourceLimit::Quota, &mut state.quota, live_bytes, max));
        let process = self
            .memory
            .as_ref()
            .and_then(|budget| Some(((budget.used)()?, budget.bytes_max)));
        let fullest = process
            .into_iter()
            .chain(index)
            .max_by_key(|(used, max)| used.saturating_mul(1000) / (*max).max(1));
        let memory = fullest.map(|(used, max)| {
            (
                ResourceLimit::Memory,
                &mut state.memory,
                used,
                max / 100 * MEMORY_PERCENT,
            )
        });
        let mut has_margin = true;
        for (limit, access, used, max) in quota.into_iter().chain(memory) {
            let was_reached = access.rejects_puts();
            let is_reached = is_reached(used, max, was_reached);
            *access = access_at(limit, is_reached, used, max);
            if is_reached != was_reached {
                log_change(limit, is_reached, fullest == index, used, max);
            }
            has_margin &= used < max / 100 * NEAR_LIMIT_PERCENT;
        }
        has_margin
    }
}

/// Classifies `used` relative to the limit `max`. The quota counts live data, so overwrites never exhaust its reserve.
fn access_at(limit: ResourceLimit, is_reached: bool, used: u64, max: u64) -> WriteAccess {
    let is_spent = limit == ResourceLimit::Memory && used >= max / MEMORY_PERCENT * RESERVE_MEMORY_PERCENT;
    match is_reached {
        true if is_spent => WriteAccess::NoData,
        true => WriteAccess::Reserve,
        false if used >= max / 100 * LOW_PRIORITY_PERCENT => WriteAccess::NoLowPriority,
        false => WriteAccess::Everything,
    }
}

/// Checks a limit with hysteresis: once reached, it clears only when usage falls 1/16 below `max`.
fn is_reached(used: u64, max: u64, was_reached: bool) -> bool {
    let opens_below = if was_reached { resume_below(max) } else { max };
    used >= opens_below
}

fn resume_below(max: u64) -> u64 {
    max - max / 16
}

fn log_change(limit: ResourceLimit, is_reached: bool, is_index: bool, used: u64, max: u64) {
    match (limit, is_reached) {
        (ResourceLimit::Memory, true) if is_index => tracing::error!(
            index_bytes = used,
            max_bytes = max,
            resume_below_bytes = resume_below(max),
            "low on memory: the key index is close to the memory budget. Puts are rejected until you delete keys \
             or revoke leases and then compact to the current revision, or raise --memory-budget-bytes"
        ),
        (ResourceLimit::Memory, true) => tracing::error!(
            used_percent = used.saturating_mul(MEMORY_PERCENT) / max.max(1),
            "low on memory: the process is close to the memory limit of its host or container. \
             Puts are rejected until you raise that limit or lower --memory-budget-bytes"
        ),
        (ResourceLimit::Quota, true) => tracing::error!(
            used_bytes = used,
            max_bytes = max,
            "storage quota exceeded. Puts are rejected until you delete keys or raise --quota-backend-bytes"
        ),
        (ResourceLimit::Memory, false) => {
            tracing::info!(
                used_bytes = used,
                "memory usage is below the limit again; accepting puts"
            );
        }
        (ResourceLimit::Quota, false) => {
            tracing::info!(
                used_bytes = used,
                "database size is below the storage quota again; accepting puts"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn limit_has_hysteresis() {
        assert!(!is_reached(99, 100, false) && is_reached(100, 100, false));
        assert!(is_reached(94, 100, true) && !is_reached(93, 100, true));
        assert!(is_reached(0, 0, false), "nothing at all may be stored");
    }

    #[test]
    fn every_limit_is_checked() {
        let used = Arc::new(AtomicU64::new(0));
        let seen = used.clone();
        let limits = Limits {
            live_bytes_max: Some(1000),
            memory: Some(MemoryBudget {
                bytes_max: 10_000,
                used: Box::new(move || Some(seen.load(Ordering::Relaxed))),
            }),
        };
        let mut state = AdmissionState::default();
        assert!(limits.check(&mut state, 699, None) && !state.access().rejects_puts());
        assert!(!limits.check(&mut state, 701, None) && !state.access().rejects_puts());
        assert!(!limits.check(&mut state, 1000, None) && state.quota.rejects_puts());
        used.store(8500, Ordering::Relaxed);
        limits.check(&mut state, 0, None);
        assert!(state.memory.rejects_puts() && !state.quota.rejects_puts());
        used.store(7000, Ordering::Relaxed);
        limits.check(&mut state, 0, None);
        assert!(!state.access().rejects_puts());
        limits.check(&mut state, 0, Some((850, 1000)));
        assert!(state.memory.rejects_puts(), "the index fills its budget");
        limits.check(&mut state, 0, Some((850, 2000)));
        assert!(!state.access().rejects_puts(), "the budget was raised");
        assert!(Limits::default().check(&mut state, u64::MAX, None) && !state.access().rejects_puts());
    }
}
