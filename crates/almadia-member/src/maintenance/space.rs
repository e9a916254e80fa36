//! Decides whether the volumes have enough free space for writes.

use crate::gate::DiskSpace;
use almadia_disk::{Disk, DiskError, Space};

/// Number of WAL files that the headroom covers in addition to the prepared spares.
const EXTRA_SPARE_FILES: u64 = 2;

/// Minimum free space for accepting puts, capped at 5% of the volume size.
const FREE_BYTES_MIN: u64 = 1024 * 1024 * 1024;

/// The space on the data and WAL volumes, which are the same unless `--wal-dir` is set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Volumes {
    pub(super) data: Space,
    pub(super) wal: Space,
    pub(super) is_shared: bool,
}

impl Volumes {
    pub(super) fn read(disk: &dyn Disk) -> Result<Self, DiskError> {
        let data = disk.space()?;
        let wal = disk.separate_wal_space().transpose()?;
        Ok(Self {
            data,
            wal: wal.unwrap_or(data),
            is_shared: wal.is_none(),
        })
    }

    /// Returns the space after files of this size are removed from the data volume.
    pub(super) fn with_reclaimed(mut self, bytes: u64) -> Self {
        self.data.free_bytes = self.data.free_bytes.saturating_add(bytes);
        if self.is_shared {
            self.wal = self.data;
        }
        self
    }

    pub(super) fn smallest_bytes(self) -> u64 {
        self.data.total_bytes.min(self.wal.total_bytes)
    }
}

/// The parameters that determine the required free space.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpaceRequirement {
    pub(super) spare_bytes: u64,
    /// The space for the puts of the next checkpoint, its manifest, and the rewrite of one segment.
    pub(super) checkpoint_bytes: u64,
    /// The space for the tombstones that deleting all keys would write.
    pub(super) deletion_bytes: u64,
    pub(super) spares_ready: usize,
    pub(super) spares_fail: bool,
    /// Whether space is reserved for high-priority writes.
    pub(super) has_reserve: bool,
}

impl SpaceRequirement {
    /// Returns the space needed for WAL files and the next checkpoint. WAL files are capped at a quarter of the volume
    /// to support tiny volumes. The checkpoint is not capped, because no space can be freed without one.
    pub(super) fn working_bytes(&self, space: Space) -> u64 {
        let files = (EXTRA_SPARE_FILES * self.spare_bytes).min(space.total_bytes / 4);
        volume_share(space).max(files + self.checkpoint_bytes)
    }

    /// Returns the free space below which the gate closes.
    pub(super) fn headroom(&self, space: Space) -> u64 {
        let reserve = if self.has_reserve {
            volume_share(space) / 2
        } else {
            0
        };
        self.working_bytes(space) + reserve + self.deletion_bytes
    }

    /// Returns the free space at which a closed gate opens. It is a little above the headroom, so that it does not flap.
    pub(super) fn reopening_bytes(&self, space: Space) -> u64 {
        let headroom = self.headroom(space);
        headroom + (headroom - self.deletion_bytes) / 8
    }

    /// Returns the requirement of a volume that holds only the WAL.
    pub(super) fn of_wal(self) -> Self {
        Self {
            checkpoint_bytes: 0,
            deletion_bytes: 0,
            ..self
        }
    }

    /// The free space above the headroom.
    pub(super) fn writable_bytes(&self, space: Space) -> u64 {
        space.free_bytes.saturating_sub(self.headroom(space))
    }

    /// Returns the name, space and requirement of the volume with the least free space relative to its headroom.
    pub(super) fn tightest(self, volumes: Volumes) -> (&'static str, Space, Self) {
        let slack =
            |need: Self, space: Space| i128::from(space.free_bytes) - i128::from(need.headroom(space));
        let wal_need = self.of_wal();
        if slack(wal_need, volumes.wal) < slack(self, volumes.data) {
            ("wal", volumes.wal, wal_need)
        } else {
            ("data", volumes.data, self)
        }
    }

    /// Returns the worst level that a volume can cause. Only that of the WAL can lack the space for its next file.
    pub(super) fn worst_level(self, wal: Space) -> DiskSpace {
        self.level(wal, true).max(DiskSpace::Low)
    }

    pub(super) fn level(&self, space: Space, is_low: bool) -> DiskSpace {
        if self.spares_ready == 0 && (self.spares_fail || space.free_bytes < self.spare_bytes) {
            return DiskSpace::Exhausted;
        }
        let enough = if is_low {
            self.reopening_bytes(space)
        } else {
            self.headroom(space)
        };
        if self.spares_fail || space.free_bytes < enough {
            return DiskSpace::Low;
        }
        DiskSpace::Sufficient
    }
}

pub(super) fn volume_share(space: Space) -> u64 {
    FREE_BYTES_MIN.min(space.total_bytes / 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn space(free_mib: u64, total_mib: u64) -> Space {
        Space {
            free_bytes: free_mib * MIB,
            total_bytes: total_mib * MIB,
        }
    }

    const NEED: SpaceRequirement = SpaceRequirement {
        spare_bytes: 64 * MIB,
        checkpoint_bytes: 10 * MIB,
        deletion_bytes: 0,
        spares_ready: 2,
        spares_fail: false,
        has_reserve: false,
    };

    #[test]
    fn gate_closes_while_spares_and_checkpoint_still_fit() {
        let level = |free, total| NEED.level(space(free, total), false);
        assert_eq!(level(1024, 100_000), DiskSpace::Sufficient);
        assert_eq!(level(1023, 100_000), DiskSpace::Low);
        assert_eq!(
            level(138, 1024),
            DiskSpace::Sufficient,
            "two spares and a checkpoint are more than 5 %"
        );
        assert_eq!(level(137, 1024), DiskSpace::Low);
        assert_eq!(
            level(35, 100),
            DiskSpace::Sufficient,
            "a quarter and a checkpoint"
        );
        assert_eq!(level(34, 100), DiskSpace::Low);
    }

    #[test]
    fn gate_reopens_with_hysteresis_once_spares_can_be_created() {
        assert_eq!(NEED.level(space(140, 1024), true), DiskSpace::Low);
        assert_eq!(NEED.level(space(160, 1024), true), DiskSpace::Sufficient);
        let failing = SpaceRequirement {
            spares_fail: true,
            ..NEED
        };
        assert_eq!(failing.level(space(900, 1024), false), DiskSpace::Low);
    }

    /// No entry may be accepted if the WAL writer could not switch to another file.
    #[test]
    fn all_writes_are_rejected_without_spares_or_free_space() {
        let bare = SpaceRequirement {
            spares_ready: 0,
            ..NEED
        };
        assert_eq!(bare.level(space(63, 1024), false), DiskSpace::Exhausted);
        assert_eq!(
            bare.level(space(900, 1024), false),
            DiskSpace::Sufficient,
            "the writer makes one itself"
        );
        let failing = SpaceRequirement {
            spares_fail: true,
            ..bare
        };
        assert_eq!(failing.level(space(900, 1024), false), DiskSpace::Exhausted);
    }
}
