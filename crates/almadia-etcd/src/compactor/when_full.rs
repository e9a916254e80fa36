//! Decides when to compact history to free disk space or memory.

use crate::backend::ApiBackend;
use almadia_command::Revision;
use almadia_member::internal::{Space, VolumePlan};

/// The space that the store and its history take on this member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StorageUsage {
    revision: Revision,
    compacted: Revision,
    /// Whether the index still contains compacted versions.
    is_compacting: bool,
    /// The segment files still contain compacted versions.
    is_reclaiming: bool,
    /// Size of the history on disk.
    history_bytes: u64,
    live_bytes: u64,
    volume: VolumePlan,
    /// Space available for a snapshot on a follower that recently rejected one.
    snapshot_bytes_max: Option<u64>,
    keys: u64,
    old_versions: u64,
    index_bytes: u64,
    budget_bytes: u64,
    rejects_puts: bool,
}

impl StorageUsage {
    pub(super) fn of(backend: &impl ApiBackend) -> Self {
        let (view, status) = (backend.view(), backend.status());
        let disk_bytes = status.disk_bytes;
        let (sizes, (free_bytes, total_bytes)) = (view.sizes(), backend.disk_space());
        let space = Space {
            free_bytes,
            total_bytes,
        };
        // Segments are compressed.
        let live_share =
            u128::from(disk_bytes) * u128::from(sizes.live_bytes) / u128::from(sizes.bytes.max(1));
        Self {
            revision: view.revision(),
            compacted: view.compacted(),
            is_compacting: view.compaction_pending(),
            is_reclaiming: view.reclaim_pending(),
            history_bytes: (sizes.bytes - sizes.live_bytes).min(disk_bytes),
            live_bytes: sizes.live_bytes.min(live_share as u64),
            volume: VolumePlan::new(space, 0),
            snapshot_bytes_max: backend.snapshot_bytes_max(),
            rejects_puts: status.no_space,
            keys: sizes.keys,
            old_versions: sizes.revisions - sizes.keys,
            index_bytes: view.memory().index_bytes,
            budget_bytes: view.paging().map_or(u64::MAX, |paging| paging.budget_bytes()),
        }
    }

    fn fills_memory(&self) -> bool {
        self.index_bytes > self.budget_bytes / 4 * 3 && self.old_versions > self.keys / 16
    }

    /// Returns the reason to compact for disk space, if compaction would help. It does not if other data fills the
    /// volume.
    fn disk_cause(&self) -> Option<&'static str> {
        let is_much = self.history_bytes > self.volume.tolerated_history_bytes;
        let free_bytes = self.volume.free_bytes;
        if is_much && self.volume.is_mostly_full && self.history_bytes > free_bytes {
            return Some("key history is about to fill the volume");
        }
        // A follower that stops now must later hold a snapshot of at least the live data beside what it has.
        let kept_free = self.live_bytes + self.volume.history_margin_bytes;
        if is_much && free_bytes < kept_free && free_bytes + self.history_bytes / 2 >= kept_free {
            return Some("key history leaves too little disk space to receive a snapshot");
        }
        let would_fit = |max| self.live_bytes < max && self.live_bytes + self.history_bytes > max;
        self.snapshot_bytes_max
            .is_some_and(would_fit)
            .then_some("a follower has too little disk space for a snapshot that includes the key history")
    }
}

/// The schedule of compactions for lack of space or memory. It reads no clock and proposes nothing.
#[derive(Debug, Default)]
pub(super) struct LowSpaceSchedule {
    /// The compacted revision whose space had been reclaimed at the last check. Disk sizes lag by up to one check, so
    /// only the next check can rely on them.
    reclaimed: Option<Revision>,
    /// Whether a retention is configured. Only a lack of memory overrides it, and only once puts are rejected.
    has_retention: bool,
}

impl LowSpaceSchedule {
    pub(super) fn new(has_retention: bool) -> Self {
        Self {
            reclaimed: None,
            has_retention,
        }
    }

    /// Returns the revision to compact to, if any: the middle of the history.
    pub(super) fn due(&mut self, usage: &StorageUsage) -> Option<Revision> {
        let reclaimed = (!usage.is_compacting && !usage.is_reclaiming).then_some(usage.compacted);
        let was_reclaimed = std::mem::replace(&mut self.reclaimed, reclaimed) == Some(usage.compacted);
        if usage.is_compacting || usage.compacted == usage.revision {
            return None;
        }
        let cause = match usage.fills_memory() && (usage.rejects_puts || !self.has_retention) {
            true => "key history is about to exceed the memory budget",
            false => usage
                .disk_cause()
                .filter(|_| was_reclaimed && !self.has_retention)?,
        };
        let advice = match self.has_retention {
            true => "Raise --memory-budget-bytes to keep all history within --auto-compaction-retention",
            false => "Set --auto-compaction-retention to control how much history is kept",
        };
        tracing::warn!(
            history_bytes = usage.history_bytes,
            free_bytes = usage.volume.free_bytes,
            index_bytes = usage.index_bytes,
            "{cause}; compacting the older half of the history. {advice}"
        );
        Some(Revision((usage.compacted.0 + 1).midpoint(usage.revision.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(live_bytes: u64, history_bytes: u64, free_bytes: u64) -> StorageUsage {
        StorageUsage {
            revision: Revision(100),
            live_bytes,
            history_bytes,
            volume: VolumePlan::new(
                Space {
                    free_bytes,
                    total_bytes: 100,
                },
                0,
            ),
            ..StorageUsage::default()
        }
    }

    #[test]
    fn compacts_only_when_it_keeps_writes_available() {
        let is_full = |history, free| disk(0, history, free).disk_cause().is_some();
        assert!(is_full(70, 24) && !is_full(70, 25));
        assert!(
            !is_full(10, 20) && !is_full(4, 0),
            "something else fills the volume"
        );
        let memory = |index_bytes, old_versions| {
            StorageUsage {
                index_bytes,
                old_versions,
                keys: 160,
                budget_bytes: 100,
                ..StorageUsage::default()
            }
            .fills_memory()
        };
        assert!(memory(76, 11) && !memory(75, 11));
        assert!(!memory(90, 10), "keys fill the budget");
    }

    #[test]
    fn reserves_space_for_snapshot_of_live_data() {
        let is_full = |live, history, free| disk(live, history, free).disk_cause().is_some();
        assert!(is_full(30, 31, 39) && !is_full(30, 30, 40));
        assert!(!is_full(55, 10, 35), "the live data alone is too much");
    }

    #[test]
    fn compacts_for_follower_only_if_live_data_fits() {
        let compacts = |max| {
            let usage = StorageUsage {
                snapshot_bytes_max: Some(max),
                ..disk(5, 56, 29)
            };
            usage.disk_cause().is_some()
        };
        assert!(compacts(43) && compacts(6));
        assert!(!compacts(5) && !compacts(61));
    }

    #[test]
    fn only_lack_of_memory_overrides_retention() {
        let (mut schedule, mut usage) = (LowSpaceSchedule::new(true), disk(0, 70, 10));
        assert_eq!([(); 3].map(|()| schedule.due(&usage)), [None; 3]);
        (usage.index_bytes, usage.budget_bytes, usage.old_versions) = (80, 100, 1);
        assert_eq!(schedule.due(&usage), None);
        usage.rejects_puts = true;
        assert_eq!(schedule.due(&usage), Some(Revision(50)));
    }

    #[test]
    fn waits_until_previous_compaction_is_reclaimed() {
        let (mut schedule, mut usage) = (LowSpaceSchedule::default(), disk(0, 70, 10));
        schedule.due(&usage);
        assert_eq!(schedule.due(&usage), Some(Revision(50)));
        (usage.compacted, usage.history_bytes, usage.is_reclaiming) = (Revision(50), 35, true);
        assert_eq!([(); 10].map(|()| schedule.due(&usage)), [None; 10]);
        usage.is_reclaiming = false;
        assert_eq!(schedule.due(&usage), None, "the free space was measured before");
        assert_eq!(schedule.due(&usage), Some(Revision(75)));
    }
}
