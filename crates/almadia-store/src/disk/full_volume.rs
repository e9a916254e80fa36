//! Writes a checkpoint to a volume that has no space for a regular one.
//!
//! Files are freed only by a checkpoint, whose tombstones may be as large as the data that they delete. A compacted
//! tombstone is needed only to hide dead records in older segments. A checkpoint that also removes all dead values
//! therefore omits those tombstones. It needs space for the live records of partly dead segments instead.

use std::collections::BTreeMap;

use almadia_command::Revision;
use almadia_command::planted::Mutant;

use super::batch::{infos, remove_all};
use super::checkpoint::SegmentReplacement;
use super::disk_store::DiskStore;
use super::error::StorageError;
use super::garbage::GarbageStats;
use super::reserve;
use super::rewrite::SegmentRewrite;
use crate::View;

/// The circumstances of a failed attempt. An attempt scans all keys, so it is repeated only when they improve.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailedAttempt {
    compacted: Revision,
    free_bytes: u64,
}

impl DiskStore {
    /// Tries to checkpoint `view` after a regular checkpoint has failed with `error` for lack of space.
    pub(super) fn checkpoint_on_full_volume(
        &mut self,
        view: &View,
        error: StorageError,
    ) -> Result<u64, StorageError> {
        let (compacted, plan, failed) = (view.compacted(), self.free_and_plan(), self.failed_attempt);
        let has_improved = compacted > failed.compacted || plan.retry_below_bytes > failed.free_bytes;
        if compacted.0 <= self.current.revision || !has_improved || Mutant::TombstonesDoNotFit.is_planted() {
            return Err(error);
        }
        self.abandon_rewrite();
        let had_reserve = reserve::give_up(self.disk.as_ref());
        let written = self
            .checkpoint_without_garbage(view)
            .or_else(|_| self.checkpoint_replacing(view, None));
        if written.is_err() && had_reserve {
            reserve::restore(self.disk.as_ref(), self.options.reserve_bytes_max);
        }
        if written.as_ref().is_err_and(StorageError::is_no_space) {
            self.failed_attempt = FailedAttempt {
                compacted,
                free_bytes: plan.free_bytes,
            };
        }
        written
    }

    /// Checkpoints `view`, and drops or rewrites every segment with a dead value in the same manifest.
    fn checkpoint_without_garbage(&mut self, view: &View) -> Result<u64, StorageError> {
        let compacted = view.compacted().0;
        let mut replacement = SegmentReplacement {
            clean_to: compacted,
            ..SegmentReplacement::default()
        };
        // All segments end before the compacted revision, so they have no other live records.
        let (mut counts, mut cursor) = (BTreeMap::new(), Vec::new());
        while let Some(next) = self.count_live(view, &cursor, &mut counts) {
            cursor = next;
        }
        for segment in self.current.segments.clone() {
            let live = counts.get(&segment.generation).map_or(0, |live| live.count);
            if live == 0 {
                replacement.old.push(segment);
            } else if live < segment.counts.records - segment.counts.tombstones {
                // No older segment keeps a dead value, so the rewrite may treat this one as the oldest.
                let mut rewrite = SegmentRewrite::new(&[segment], 0..1, compacted, &self.sized_options());
                let new = rewrite
                    .run(self, view, |_| Ok(None))
                    .and_then(|()| rewrite.finish(self.disk.as_ref()))
                    .inspect_err(|_| remove_all(self.disk.as_ref(), &infos(&replacement.new)))?;
                replacement.old.push(segment);
                replacement.new.extend(new);
            }
        }
        let written = self.checkpoint_replacing(view, Some(replacement))?;
        self.garbage = GarbageStats::default();
        Ok(written)
    }
}
