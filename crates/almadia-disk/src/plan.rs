//! Divides a volume among everything that a member writes to it.
//!
//! Every fraction of a volume's size or free space is chosen here. The plan is a pure function of one reading, so a
//! component that has just written or removed files computes it again.

use crate::Space;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The limits that follow from the size and the free space of one volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumePlan {
    /// The free space of the reading.
    pub free_bytes: u64,
    /// The free space beyond the headroom.
    pub writable_bytes: u64,

    /// The least headroom for puts. Low-priority puts need this much in addition to the headroom.
    pub headroom_bytes_min: u64,
    /// The most headroom for WAL segments, so that a tiny volume is usable.
    pub wal_headroom_bytes_max: u64,
    /// The most headroom for rewriting a store segment. Earlier releases wrote larger segments.
    pub rewrite_headroom_bytes_max: u64,
    /// The headroom for high-priority writes, if a prefix has that priority.
    pub priority_headroom_bytes: u64,

    /// The size of a WAL segment, such that two spares fit beside the used ones.
    pub wal_segment_bytes_max: u64,
    /// Whether purged WAL segments are kept as spares beyond the minimum.
    pub keeps_extra_spares: bool,
    /// The growth of the log between two checkpoints.
    pub checkpoint_interval_bytes_max: u64,
    /// The applied log that is kept for lagging members.
    pub lagging_log_bytes_max: u64,

    /// The size of a store segment, such that its rewrite needs little free space.
    pub segment_bytes_max: u64,
    /// The size of the reserve file, which is released for the checkpoint that frees a full volume.
    pub reserve_bytes_max: u64,
    /// What a rewrite of several segments, or a new reserve file, may take from the WAL and the checkpoints.
    pub background_bytes_max: u64,
    /// What the rewrite of a single segment may take.
    pub rewrite_bytes_max: u64,
    /// The replaced segments that may stay during garbage collection.
    pub replaced_bytes_max: u64,
    /// Whether replaced segments may stay after garbage collection, until the next checkpoint.
    pub keeps_replaced_segments: bool,
    /// The keys that may be created and deleted before the size of their tombstones is measured again.
    pub unmeasured_key_bytes_max: u64,
    /// A checkpoint that failed with less free space than this is worth another attempt.
    pub retry_below_bytes: u64,
    /// Whether key files are written.
    pub writes_key_files: bool,
    /// Whether existing key files are kept.
    pub keeps_key_files: bool,
    /// The files of a snapshot that fit, allowing for the file system's overhead.
    pub snapshot_bytes_max: u64,
    /// What the retained history leaves free, besides the space for one copy of the segments.
    pub retained_history_margin_bytes: u64,

    /// History up to this size is never compacted for lack of space on this volume.
    pub tolerated_history_bytes: u64,
    /// Whether history that exceeds the free space is compacted.
    pub is_mostly_full: bool,
    /// What history leaves free, besides the space for a snapshot of the live data.
    pub history_margin_bytes: u64,
}

impl VolumePlan {
    /// Returns the plan for a volume, of which the caller must leave `headroom_bytes` free for others.
    pub fn new(space: Space, headroom_bytes: u64) -> Self {
        let (free, total) = (space.free_bytes, space.total_bytes);
        let writable = free.saturating_sub(headroom_bytes);
        let headroom_bytes_min = (total / 20).min(GIB);
        Self {
            free_bytes: free,
            writable_bytes: writable,

            headroom_bytes_min,
            wal_headroom_bytes_max: total / 4,
            rewrite_headroom_bytes_max: total / 8,
            priority_headroom_bytes: headroom_bytes_min / 2,

            wal_segment_bytes_max: (total / 64 / MIB * MIB).max(4 * MIB),
            keeps_extra_spares: free >= total / 4 || writable >= 4 * GIB,
            checkpoint_interval_bytes_max: total / 16,
            lagging_log_bytes_max: free / 8,

            segment_bytes_max: (total / 64).max(256 * KIB),
            reserve_bytes_max: total / 50,
            background_bytes_max: free / 4,
            rewrite_bytes_max: free - free / 4,
            replaced_bytes_max: writable / 4,
            keeps_replaced_segments: free >= total / 2,
            unmeasured_key_bytes_max: writable / 8,
            retry_below_bytes: free - free / 8,
            writes_key_files: free >= total / 10,
            keeps_key_files: free >= total / 20,
            snapshot_bytes_max: free - free / 64,
            retained_history_margin_bytes: headroom_bytes.saturating_mul(2),

            tolerated_history_bytes: total / 20,
            is_mostly_full: free < total / 4,
            history_margin_bytes: total / 10,
        }
    }

    /// Returns the log that may be kept for a snapshot transfer now, and the size at which a growing log meets that
    /// shrinking limit. `own_log_bytes` is the size of the log if it has the volume to itself.
    pub fn transfer_log_bytes(&self, own_log_bytes: Option<u64>) -> (u64, u64) {
        let free = self.free_bytes;
        match own_log_bytes {
            Some(log) => (free.saturating_mul(2), free.saturating_add(log) / 3 * 2),
            None => (free / 2, free / 3),
        }
    }
}

/// Returns the reading of a volume. One that does not report its size has more space than any threshold.
pub fn or_unlimited(reading: Result<Space, crate::DiskError>) -> Space {
    let known = reading.ok().filter(|space| space.total_bytes > 0);
    known.unwrap_or(crate::real::UNSIZED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(free_bytes: u64, total_bytes: u64, headroom_bytes: u64) -> VolumePlan {
        let space = Space {
            free_bytes,
            total_bytes,
        };
        VolumePlan::new(space, headroom_bytes)
    }

    #[test]
    fn fixed_shares_leave_a_quarter_of_the_volume_for_data() {
        for total in [64 * MIB, GIB, 100 * GIB, u64::MAX] {
            let plan = plan(total, total, 0);
            let headroom = (plan.wal_headroom_bytes_max + plan.rewrite_headroom_bytes_max)
                .max(plan.headroom_bytes_min)
                + plan.priority_headroom_bytes;
            // Two checkpoint intervals, the active segment and two spares.
            let wal = 2 * plan.checkpoint_interval_bytes_max + 3 * plan.wal_segment_bytes_max;
            assert!(
                headroom + wal + plan.reserve_bytes_max <= total / 4 * 3,
                "{plan:?}"
            );
            assert!(plan.segment_bytes_max <= plan.rewrite_headroom_bytes_max);
        }
    }

    #[test]
    fn large_volume_recycles_segments_until_few_gib_are_free() {
        let keeps = |free, total, headroom| plan(free * GIB, total * GIB, headroom * GIB).keeps_extra_spares;
        assert!(keeps(50, 1000, 0) && keeps(1, 4, 0));
        assert!(!keeps(3, 1000, 0) && !keeps(50, 1000, 48));
    }
}
