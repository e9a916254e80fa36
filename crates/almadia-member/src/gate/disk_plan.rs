//! Derives from the volumes and the demand which writes fit, and what must stay free.

use super::WriteAccess;
use almadia_disk::Space;
use almadia_disk::internal::VolumePlan;

/// Number of WAL files that the headroom covers in addition to the prepared spares.
const EXTRA_SPARE_FILES: u64 = 2;

/// Free space is ample above this multiple of the headroom. Clients cannot write that much between two slow checks.
const AMPLE_SPACE_FACTOR: u64 = 16;

/// Watchers release replaced files below this multiple of the free space at which the first puts are rejected.
const SHORT_SPACE_FACTOR: u64 = 2;

/// A reading of a member's volumes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volumes {
    pub(crate) data: Space,
    /// The volume of `--wal-dir`, if it is another one.
    pub(crate) wal: Option<Space>,
}

/// What the store and the WAL need in addition to their files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpaceDemand {
    /// The puts of the next checkpoint.
    pub(crate) unsaved_bytes: u64,
    /// The rewrite of one segment, with its manifests.
    pub(crate) rewrite_bytes: u64,
    /// The tombstones that deleting all keys would write.
    pub(crate) deletion_bytes: u64,
    /// The size of the store's reserve file, which tombstones may use.
    pub(crate) reserve_file_bytes: u64,
    /// The size of the next WAL file.
    pub(crate) spare_bytes: u64,
    pub(crate) has_spare: bool,
    pub(crate) spares_fail: bool,
    /// Bytes written to the WAL since the start.
    pub(crate) written_bytes: u64,
    /// Whether space is reserved for high-priority writes.
    pub(crate) has_reserve: bool,
}

/// The decisions that follow from one reading of the volumes. The default limits nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskPlan {
    pub(crate) access: WriteAccess,
    /// What commands may consume until the next plan. A fast writer or one large command could otherwise take the space
    /// of the checkpoint that frees the volume.
    pub(crate) allowance_bytes: Option<u64>,
    /// The space for the tombstones of one command.
    pub(crate) tombstone_bytes_max: Option<u64>,
    /// What can be stored before puts are rejected.
    pub(crate) writable_bytes: u64,
    /// What the WAL must leave free for the next checkpoint.
    pub(crate) wal_headroom_bytes: u64,
    /// What the store must leave free for puts to be accepted.
    pub(crate) store_headroom_bytes: u64,
    /// The growth of the log between two checkpoints.
    pub(crate) checkpoint_interval_bytes_max: Option<u64>,
    /// The log has little or no space to grow.
    pub(crate) log_is_short: bool,
    /// See [`SHORT_SPACE_FACTOR`].
    pub(crate) store_is_short: bool,
    /// See [`AMPLE_SPACE_FACTOR`].
    pub(crate) is_ample: bool,
    /// The volume with the least free space beyond its headroom.
    pub(crate) tightest: Headroom,
    /// [`SpaceDemand::written_bytes`] when free space fell below half of the working space.
    short_since_bytes: Option<u64>,
}

impl DiskPlan {
    /// Returns the plan that follows this one. It depends on this one only for hysteresis.
    pub(crate) fn next(&self, volumes: Volumes, demand: SpaceDemand) -> Self {
        let [data_plan, wal_plan] =
            [volumes.data, volumes.wal.unwrap_or(volumes.data)].map(|space| VolumePlan::new(space, 0));
        let checkpoint_bytes =
            demand.unsaved_bytes + demand.rewrite_bytes.min(data_plan.rewrite_headroom_bytes_max);
        let data = Headroom::new(
            "data",
            &data_plan,
            demand,
            checkpoint_bytes,
            demand.deletion_bytes,
        );
        let wal = Headroom::new("wal", &wal_plan, demand, 0, 0);
        let tightest = std::cmp::min_by_key(data, wal, |it| i128::from(it.free_bytes) - i128::from(it.bytes));
        let (access, short_since_bytes) = self.next_access(tightest, wal, demand);
        let kept_bytes = checkpoint_bytes + demand.deletion_bytes;
        let (wal_headroom_bytes, wal_bytes_min) = match volumes.wal {
            None => (kept_bytes, demand.spare_bytes),
            Some(_) => (0, wal.reopening_bytes()),
        };
        let is_open = !access.rejects_puts();
        let intervals = [data_plan, wal_plan].map(|plan| plan.checkpoint_interval_bytes_max);
        Self {
            access,
            allowance_bytes: Some(data.free_bytes.saturating_sub(kept_bytes)),
            tombstone_bytes_max: Some(data.free_bytes.saturating_add(demand.reserve_file_bytes)),
            writable_bytes: if is_open { data.free_bytes - data.bytes } else { 0 },
            wal_headroom_bytes,
            store_headroom_bytes: data.reopening_bytes(),
            checkpoint_interval_bytes_max: intervals.into_iter().min(),
            log_is_short: demand.spares_fail || wal.free_bytes < wal_bytes_min,
            store_is_short: data.free_bytes / SHORT_SPACE_FACTOR < data.low_priority_bytes,
            is_ample: is_open && tightest.free_bytes / AMPLE_SPACE_FACTOR >= tightest.bytes,
            tightest,
            short_since_bytes,
        }
    }

    /// Returns the plan that follows this one if the volumes cannot be read: the access stays, and nothing is metered.
    pub(crate) fn unmeasured(&self) -> Self {
        Self {
            allowance_bytes: None,
            tombstone_bytes_max: None,
            wal_headroom_bytes: 0,
            ..*self
        }
    }

    /// Returns true while puts are rejected for lack of disk space.
    pub(crate) fn is_low(&self) -> bool {
        self.access.rejects_puts()
    }

    /// The reserve for high-priority writes is exhausted once half of the working space is used and another half of a
    /// WAL file is written. That needs no free space, as WAL files are preallocated, and keeps heartbeats working while
    /// a checkpoint briefly uses the headroom. The remainder is kept for deletions and compactions.
    fn next_access(
        &self,
        volume: Headroom,
        wal: Headroom,
        demand: SpaceDemand,
    ) -> (WriteAccess, Option<u64>) {
        let lacks_file =
            |it: Headroom| !demand.has_spare && (demand.spares_fail || it.free_bytes < demand.spare_bytes);
        let needed_bytes = if self.is_low() {
            volume.reopening_bytes()
        } else {
            volume.bytes
        };
        let is_low = lacks_file(volume) || demand.spares_fail || volume.free_bytes < needed_bytes;
        let is_short = volume.free_bytes.saturating_sub(volume.deletion_bytes) < volume.working_bytes / 2;
        let short_since = is_short.then(|| self.short_since_bytes.unwrap_or(demand.written_bytes));
        let is_spent = |since| demand.written_bytes.saturating_sub(since) > demand.spare_bytes / 2;
        let access = if lacks_file(volume) && lacks_file(wal) {
            WriteAccess::Reclamation
        } else if short_since.is_some_and(is_spent) {
            WriteAccess::NoData
        } else if is_low {
            WriteAccess::Reserve
        } else if volume.free_bytes < volume.low_priority_bytes {
            WriteAccess::NoLowPriority
        } else {
            WriteAccess::Everything
        };
        (access, short_since)
    }
}

/// The free space that one volume has and needs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Headroom {
    pub(crate) volume: &'static str,
    pub(crate) free_bytes: u64,
    /// The free space below which puts are rejected.
    bytes: u64,
    /// The part of `bytes` for tombstones.
    pub(crate) deletion_bytes: u64,
    /// The part of `bytes` for WAL files and the next checkpoint.
    working_bytes: u64,
    /// The free space below which low-priority puts are rejected.
    low_priority_bytes: u64,
}

impl Headroom {
    fn new(
        volume: &'static str,
        plan: &VolumePlan,
        demand: SpaceDemand,
        checkpoint_bytes: u64,
        deletion_bytes: u64,
    ) -> Self {
        // Unlike the WAL files, the checkpoint is not capped, because no space can be freed without one.
        let wal_bytes = (EXTRA_SPARE_FILES * demand.spare_bytes).min(plan.wal_headroom_bytes_max);
        let working_bytes = plan.headroom_bytes_min.max(wal_bytes + checkpoint_bytes);
        let bytes =
            working_bytes + plan.priority_headroom_bytes * u64::from(demand.has_reserve) + deletion_bytes;
        Self {
            volume,
            free_bytes: plan.free_bytes,
            bytes,
            deletion_bytes,
            working_bytes,
            low_priority_bytes: bytes + plan.headroom_bytes_min,
        }
    }

    /// Returns the free space at which a closed gate opens. It is a little above the headroom, so that it does not flap.
    pub(crate) fn reopening_bytes(&self) -> u64 {
        self.bytes + (self.bytes - self.deletion_bytes) / 8
    }
}

#[cfg(test)]
mod tests {
    use super::WriteAccess::{Everything, NoData, NoLowPriority, Reclamation, Reserve};
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn shared(free_mib: u64, total_mib: u64) -> Volumes {
        let data = Space {
            free_bytes: free_mib * MIB,
            total_bytes: total_mib * MIB,
        };
        Volumes { data, wal: None }
    }

    fn demand() -> SpaceDemand {
        SpaceDemand {
            spare_bytes: 64 * MIB,
            unsaved_bytes: 10 * MIB,
            has_spare: true,
            ..SpaceDemand::default()
        }
    }

    fn access(volumes: Volumes, demand: SpaceDemand) -> WriteAccess {
        DiskPlan::default().next(volumes, demand).access
    }

    #[test]
    fn gate_closes_while_spares_and_checkpoint_still_fit() {
        // 1 GiB; two spares and a checkpoint, which are more than 5 %; a quarter and a checkpoint.
        for (headroom, total) in [(1024, 100_000), (138, 1024), (35, 100)] {
            let found = [headroom, headroom - 1].map(|free| access(shared(free, total), demand()));
            assert_eq!(found, [NoLowPriority, Reserve], "{total} MiB");
        }
    }

    #[test]
    fn store_is_short_before_any_put_is_rejected() {
        let plans = [379, 378].map(|free| DiskPlan::default().next(shared(free, 1024), demand()));
        let found = plans.map(|plan| (plan.access, plan.store_is_short));
        assert_eq!(found, [(Everything, false), (Everything, true)]);
    }

    #[test]
    fn reserve_survives_brief_shortage_and_gate_reopens_with_hysteresis() {
        let mut plan = DiskPlan::default();
        for (free_mib, written_mib, expected) in [
            (190, 0, Everything),
            (189, 0, NoLowPriority),
            (69, 500, Reserve),
            (0, 1000, Reserve),
            (0, 1032, Reserve),
            (68, 1033, NoData),
            (69, 1033, Reserve),
            (155, 1033, Reserve),
            (156, 1033, NoLowPriority),
        ] {
            let written_bytes = written_mib * MIB;
            plan = plan.next(
                shared(free_mib, 1024),
                SpaceDemand {
                    written_bytes,
                    ..demand()
                },
            );
            assert_eq!(
                plan.access, expected,
                "{free_mib} MiB free, {written_mib} MiB written"
            );
        }
    }

    /// No entry may be accepted if the WAL writer could not switch to another file.
    #[test]
    fn only_reclamation_is_admitted_without_a_next_wal_file() {
        let separate = |data_mib, wal_mib| Volumes {
            wal: Some(shared(wal_mib, 1024).data),
            ..shared(data_mib, 1024)
        };
        for (volumes, has_spare, spares_fail, expected) in [
            (shared(63, 1024), false, false, Reclamation),
            (shared(900, 1024), false, false, Everything),
            (shared(900, 1024), false, true, Reclamation),
            (shared(900, 1024), true, true, Reserve),
            (separate(0, 900), false, false, Reserve),
            (separate(900, 63), false, false, Reclamation),
        ] {
            let demand = SpaceDemand {
                has_spare,
                spares_fail,
                ..demand()
            };
            assert_eq!(access(volumes, demand), expected, "{volumes:?} {demand:?}");
        }
    }
}
