//! Manages the store's files, tracking retained manifests, the current rewrite and disk usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use almadia_command::{LogIndex, Term};
use almadia_disk::Disk;
use almadia_disk::internal::{VolumePlan, or_unlimited};

use super::error::{Damage, StorageError};
use super::footprint::TombstoneScan;
use super::full_volume::FailedAttempt;
use super::garbage::GarbageStats;
use super::manifest::Manifest;
use super::reserve;
use super::retained::HistoryDirectory;
use super::rewrite::SegmentRewrite;
use crate::paging::Pager;

/// Disk store options. The defaults are suitable for production.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Segment loading, at open and after a snapshot, uses two threads if this exceeds 1, else the calling thread.
    pub load_threads: usize,
    /// Target segment size, further capped on a small volume. A segment ends with the first revision that reaches it.
    pub segment_bytes: u64,
    /// Target uncompressed block size. The default is large enough for LZ4 to find repetitions, and small enough that a
    /// cold value costs one short read.
    pub block_bytes: usize,
    /// Maximum number of segments below half of `segment_bytes` before adjacent ones are merged.
    pub small_segments_max: usize,
    /// Maximum size of the reserve file, further capped at 2% of the volume. 0 disables it.
    pub reserve_bytes_max: u64,
    /// Maximum number of blocks rewritten per call to [`DiskStore::collect_garbage`].
    pub slice_blocks: usize,
    /// Maximum number of keys counted per call to [`DiskStore::collect_garbage`].
    pub slice_keys: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            load_threads: 2,
            segment_bytes: 64 << 20,
            block_bytes: 16 << 10,
            small_segments_max: 12,
            reserve_bytes_max: 16 << 20,
            slice_blocks: 64,
            slice_keys: 10_000,
        }
    }
}

impl Options {
    /// Returns options for a simulator: no threads, for determinism, and no reserve, which would only waste memory.
    pub fn deterministic() -> Self {
        Self {
            load_threads: 1,
            reserve_bytes_max: 0,
            ..Self::default()
        }
    }
}

/// Persists a store. There is one per data directory. All calls block, so they must run on the storage thread.
///
/// Invariants: `current` is the last acknowledged state, complete and synced. Files referenced by `current` or
/// `previous` are never changed or removed. Generations from `next_generation` on are unused.
#[derive(Debug)]
pub struct DiskStore {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: Options,
    pub(super) current: Manifest,
    /// The manifest to fall back to; the log after it must be kept. None right after a received snapshot.
    pub(super) previous: Option<Manifest>,
    pub(super) next_number: u64,
    pub(super) next_generation: u64,
    /// Files that are no longer needed but could not be removed yet, or must stay until the next manifest.
    pub(super) leftovers: Vec<String>,
    pub(super) garbage: GarbageStats,
    pub(super) rewrite: Option<SegmentRewrite>,
    pub(super) tombstone_scan: Option<TombstoneScan>,
    pub(super) failed_attempt: FailedAttempt,
    /// See [`DiskStore::set_headroom_bytes`].
    pub(super) headroom_bytes: u64,
    /// Generations of the segments for which key file creation has already been attempted.
    pub(super) key_files: BTreeSet<u64>,
    /// The generation that was scrubbed last.
    pub(super) scrubbed: u64,
    pub(super) snapshots_made: u64,
    /// The log index of the snapshot whose received files are kept for another attempt.
    pub(super) incoming: Option<u64>,
    /// Length of the newest manifest.
    pub(super) manifest_bytes: u64,
    pub(super) damages: Vec<Damage>,
    /// Paging state shared with the store, or `None` if eviction is disabled.
    pub(super) pager: Option<Arc<Pager>>,
    /// `None` until [`DiskStore::open_retained_history`].
    pub(super) history: Option<HistoryDirectory>,
}

impl DiskStore {
    /// Returns the corrupt files that were skipped when the disk store was opened.
    pub fn damages(&self) -> &[Damage] {
        &self.damages
    }

    /// Returns the last log entry included in the newest checkpoint.
    pub fn checkpointed(&self) -> (LogIndex, Term) {
        self.current.applied
    }

    /// Returns the last log entry that may be purged because both retained manifests include it.
    pub fn purgeable(&self) -> (LogIndex, Term) {
        self.previous.as_ref().unwrap_or(&self.current).applied
    }

    /// Returns the number of segments in the newest checkpoint.
    pub fn segment_count(&self) -> usize {
        self.current.segments.len()
    }

    /// Returns the size of all retained segments, including those that only the previous manifest references.
    pub fn disk_bytes(&self) -> u64 {
        let kept = self.kept().flat_map(|manifest| &manifest.segments);
        let by_generation: BTreeMap<u64, u64> =
            kept.map(|segment| (segment.generation, segment.bytes)).collect();
        by_generation.values().sum()
    }

    /// Returns the size of the newest manifest.
    pub fn manifest_bytes(&self) -> u64 {
        self.manifest_bytes
    }

    /// Estimates the size of the live records in the newest checkpoint. Segments that have not been counted yet count
    /// as live.
    pub fn disk_live_bytes(&self) -> u64 {
        self.current
            .segments
            .iter()
            .map(|segment| self.garbage.live_share(segment))
            .sum()
    }

    /// Sets the free space that the member needs to accept puts. Near it, garbage collection tolerates less garbage.
    pub fn set_headroom_bytes(&mut self, bytes: u64) {
        self.headroom_bytes = bytes;
    }

    /// Returns the free space that suffices to rewrite the values of any one segment.
    pub fn rewrite_bytes_max(&self) -> u64 {
        let segments = self.current.segments.iter();
        let sizes = segments.map(|it| it.bytes - it.compressed_bytes(it.counts.tombstone_bytes));
        sizes.fold(self.sized_options().segment_bytes, u64::max)
    }

    /// Returns the size of the reserve, which a checkpoint may use after a compaction.
    pub fn reserve_bytes(&self) -> u64 {
        match self.options.reserve_bytes_max {
            0 => 0,
            _ => reserve::bytes(self.disk.as_ref()),
        }
    }

    /// Gives up the previous checkpoint, so that its files are removed and the log may be purged up to the newest one.
    ///
    /// # Errors
    /// Fails on a disk error. The call may be retried.
    pub fn release_previous(&mut self) -> Result<(), StorageError> {
        if self.replaced_bytes() > 0 || self.purgeable() != self.checkpointed() {
            self.commit(self.current.clone())?;
        }
        Ok(())
    }

    /// Returns the plan for the present free space.
    pub(super) fn volume_plan(&self) -> VolumePlan {
        self.volume_plan_with(0)
    }

    /// Returns the plan if a reserve of this size is released. That space is for rewrites, not for puts.
    pub(super) fn volume_plan_with(&self, reserve_bytes: u64) -> VolumePlan {
        let mut space = or_unlimited(self.disk.space());
        space.free_bytes += reserve_bytes;
        VolumePlan::new(space, self.headroom_bytes.saturating_add(reserve_bytes))
    }

    /// Returns the options with the segment size that suits the volume.
    pub(super) fn sized_options(&self) -> Options {
        Options {
            segment_bytes: self
                .options
                .segment_bytes
                .min(self.volume_plan().segment_bytes_max),
            ..self.options
        }
    }

    pub(super) fn kept(&self) -> impl Iterator<Item = &Manifest> {
        self.previous.iter().chain([&self.current])
    }

    /// Returns the generations of the segments that a retained manifest references.
    pub(super) fn kept_generations(&self) -> BTreeSet<u64> {
        self.kept()
            .flat_map(|manifest| &manifest.segments)
            .map(|segment| segment.generation)
            .collect()
    }
}
