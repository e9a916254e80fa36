//! Removes all garbage from the segments on request, and estimates how much there is.
//!
//! Unlike background garbage collection, defragmentation rewrites every segment that may contain a dead record.

use almadia_command::Revision;

use super::disk_store::DiskStore;
use super::error::StorageError;
use super::garbage::RECORD_OVERHEAD_BYTES;
use crate::View;

impl DiskStore {
    /// Performs one bounded defragmentation step. Returns true if more work remains. On completion, no file contains a
    /// record that was dead at the compacted revision `compacted`. Later compactions do not prolong it. Calls may
    /// alternate with [`DiskStore::collect_garbage`], which also completes an abandoned rewrite.
    ///
    /// # Errors
    /// See [`DiskStore::collect_garbage`].
    pub fn defragment(&mut self, view: &View, compacted: Revision) -> Result<bool, StorageError> {
        if view.applied().0 < self.current.applied.0 {
            // A snapshot has replaced the state, and its view is not published yet.
            return Ok(true);
        }
        let compacted = compacted.min(view.compacted()).0;
        if self.rewrite.is_some() {
            self.step_rewrite(view)?;
        } else if self.current.revision < compacted {
            // The next checkpoint would write dead records.
            self.checkpoint(view)?;
        } else if let Some(run) = self.first_run_with_garbage(compacted)? {
            self.begin_rewrite(run, view);
        } else {
            if self.replaced_bytes() > 0 {
                self.commit(self.current.clone())?;
            }
            self.remove_erased_history(view);
            return Ok(false);
        }
        Ok(true)
    }

    /// Estimates the bytes that [`DiskStore::defragment`] would free. Stays 0 afterwards until a compaction or merge.
    pub fn reclaimable_bytes(&self, view: &View) -> u64 {
        let segments = &self.current.segments;
        let (mut dirty_bytes, mut counted_bytes, mut bytes, mut raw_bytes) = (0, 0, 0, 0);
        for segment in segments {
            if segment.clean_at() < view.compacted().0 {
                dirty_bytes += segment.bytes;
                counted_bytes += segment.bytes - self.garbage.live_share(segment);
            }
            bytes += segment.bytes;
            raw_bytes += segment.counts.raw_bytes;
        }
        // The count lags behind a compaction. Whatever the segments hold beyond the size of the whole store is dead, too.
        let sizes = view.sizes();
        let excess = raw_bytes.saturating_sub(sizes.bytes + sizes.revisions * RECORD_OVERHEAD_BYTES);
        let excess_bytes = (u128::from(bytes) * u128::from(excess) / u128::from(raw_bytes.max(1))) as u64;
        self.replaced_bytes() + counted_bytes.max(excess_bytes).min(dirty_bytes)
    }

    /// Returns the oldest run of adjacent segments that may hold dead records, so that tombstones are dropped with the
    /// records they hide. If that run does not fit on the volume, smaller ones are chosen first to free space.
    fn first_run_with_garbage(
        &mut self,
        compacted: i64,
    ) -> Result<Option<std::ops::Range<usize>>, StorageError> {
        let plan = self.make_room()?;
        let segments = &self.current.segments;
        let is_dirty = |at: usize| segments[at].clean_at() < compacted;
        let Some(oldest) = (0..segments.len()).find(|at| is_dirty(*at)) else {
            return Ok(None);
        };
        Ok(
            match self
                .garbage
                .next_run(segments, &self.sized_options(), &plan, is_dirty)
            {
                Some(run) if run.start == oldest || !self.garbage.fits_alone(segments, oldest, &plan) => {
                    Some(run)
                }
                _ => Some(oldest..oldest + 1),
            },
        )
    }
}
