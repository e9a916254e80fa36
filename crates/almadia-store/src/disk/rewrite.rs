//! Rewrites adjacent segments without their dead records, a few blocks per call.
//!
//! The new segments take effect with the manifest that references them. That manifest also checkpoints the view that
//! was used to filter the last record, so later log entries find everything they need.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use super::batch::{SegmentBatch, infos};
use super::block::StoredRecord;
use super::checkpoint::SegmentReplacement;
use super::disk_store::{DiskStore, Options};
use super::error::{Damage, StorageError};
use super::garbage::tombstones_needed_after;
use super::lookup::OpenSegment;
use super::segment::SegmentInfo;
use super::segment_reader::SegmentReader;
use crate::View;
use crate::record::Record;
use almadia_disk::Disk;

/// A rewrite in progress.
pub(super) struct SegmentRewrite {
    /// The adjacent segments being replaced, oldest first.
    old: Vec<SegmentInfo>,
    /// Number of old segments that are fully processed.
    done: usize,
    reading: Option<SegmentReader>,
    batch: SegmentBatch,
    /// The compacted revision at the start of the rewrite. All records that were dead at that point are dropped.
    compacted: i64,
    /// Tombstones up to this revision can be dropped, because the records they hid are gone or removed by this rewrite.
    /// It is below the compacted revision, whose tombstones are still visible to watches.
    tombstones_to: i64,
}

impl fmt::Debug for SegmentRewrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SegmentRewrite")
            .field("old", &self.old)
            .field("done", &self.done)
            .finish_non_exhaustive()
    }
}

impl SegmentRewrite {
    pub(super) fn new(
        segments: &[SegmentInfo],
        run: Range<usize>,
        compacted: i64,
        options: &Options,
    ) -> Self {
        Self {
            tombstones_to: tombstones_needed_after(segments, run.start).min(compacted - 1),
            old: segments[run].to_vec(),
            done: 0,
            reading: None,
            batch: SegmentBatch::new(options, compacted),
            compacted,
        }
    }

    /// Rewrites all segments at once. For a corrupt segment, `rebuild` returns the records that are still needed.
    pub(super) fn run(
        &mut self,
        disk_store: &mut DiskStore,
        view: &View,
        mut rebuild: impl FnMut(&SegmentInfo) -> Result<Option<Vec<Record>>, StorageError>,
    ) -> Result<(), StorageError> {
        let (disk, next_generation) = (disk_store.disk.as_ref(), &mut disk_store.next_generation);
        let mut write = || {
            for at in 0..self.old.len() {
                if let Some(records) = rebuild(&self.old[at])? {
                    records
                        .iter()
                        .try_for_each(|record| self.batch.push(disk, next_generation, &record.into()))?;
                    self.done += 1;
                }
                while self.done == at {
                    self.step(disk, next_generation, view)?;
                }
            }
            Ok(())
        };
        write().inspect_err(|_| self.batch.abandon(disk))
    }

    /// Completes the new segments, or removes them on error.
    pub(super) fn finish(&mut self, disk: &dyn Disk) -> Result<Vec<Arc<OpenSegment>>, StorageError> {
        Ok(self
            .batch
            .finish(disk)
            .inspect_err(|_| self.batch.abandon(disk))?)
    }

    /// Copies the needed records of the next block. Returns false if no blocks remain.
    fn step(
        &mut self,
        disk: &dyn Disk,
        next_generation: &mut u64,
        view: &View,
    ) -> Result<bool, StorageError> {
        let Some(info) = self.old.get(self.done) else {
            return Ok(false);
        };
        let mut reader = self
            .reading
            .take()
            .map_or_else(|| SegmentReader::open(disk, info), Ok)?;
        let has_more = reader.read_next(|stored| {
            if is_needed(&stored, view, self.tombstones_to).map_err(|why| Damage::new(&info.name(), why))? {
                self.batch.push(disk, next_generation, &stored)?;
            }
            Ok(())
        })?;
        if has_more {
            self.reading = Some(reader);
        } else {
            self.done += 1;
        }
        Ok(true)
    }
}

/// Whether a restart needs the record: for reads, or to hide an older one that is still on disk.
fn is_needed(stored: &StoredRecord<'_>, view: &View, tombstones_to: i64) -> Result<bool, String> {
    // Everything after the compacted revision is readable, and the changes of that revision itself are visible to a watch, tombstones too.
    // This check also saves an allocation.
    if stored.main >= view.compacted().0 {
        return Ok(true);
    }
    if stored.is_tombstone {
        return Ok(stored.main > tombstones_to);
    }
    let record = Record::try_from(*stored).map_err(|error| error.to_string())?;
    Ok(view.is_live(&record))
}

impl DiskStore {
    pub(super) fn begin_rewrite(&mut self, run: Range<usize>, view: &View) {
        assert!(self.rewrite.is_none(), "one rewrite at a time");
        self.garbage.abandon_walk();
        self.rewrite = Some(SegmentRewrite::new(
            &self.current.segments,
            run,
            view.compacted().0,
            &self.sized_options(),
        ));
    }

    /// Continues the rewrite; at its end the new segments replace the old ones.
    pub(super) fn step_rewrite(&mut self, view: &View) -> Result<(), StorageError> {
        let Some(mut rewrite) = self.rewrite.take() else {
            return Ok(());
        };
        match self.step_blocks(&mut rewrite, view) {
            Ok(true) => {
                self.rewrite = Some(rewrite);
                Ok(())
            }
            Ok(false) => self.end_rewrite(rewrite, view),
            Err(error) => {
                rewrite.batch.abandon(self.disk.as_ref());
                match error {
                    StorageError::Damaged(damage) => {
                        let rotten = rewrite.old[rewrite.done].generation;
                        if view.has_damage() {
                            // A repair is in progress and is waiting for peers.
                            return Err(damage.into());
                        }
                        tracing::error!(%damage, "found a corrupt segment file; rewriting it from the records in memory or on peers. Check the disk for hardware errors");
                        self.repair(rotten, view, &mut Vec::new())
                    }
                    error => Err(error),
                }
            }
        }
    }

    fn step_blocks(&mut self, rewrite: &mut SegmentRewrite, view: &View) -> Result<bool, StorageError> {
        for _ in 0..self.options.slice_blocks {
            let is_unneeded = |old: &SegmentInfo| {
                self.garbage.has_no_live_record(old)
                    && (old.counts.tombstones == 0 || old.last <= rewrite.tombstones_to)
            };
            if rewrite.reading.is_none() && rewrite.old.get(rewrite.done).is_some_and(is_unneeded) {
                rewrite.done += 1;
            } else if !rewrite.step(self.disk.as_ref(), &mut self.next_generation, view)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn end_rewrite(
        &mut self,
        mut rewrite: SegmentRewrite,
        view: &View,
    ) -> Result<(), StorageError> {
        let new = rewrite.finish(self.disk.as_ref())?;
        let replacement = SegmentReplacement {
            old: rewrite.old.clone(),
            new: new.clone(),
            clean_to: 0,
        };
        self.checkpoint_replacing(view, Some(replacement))?;
        self.garbage
            .note_rewritten(&rewrite.old, &infos(&new), rewrite.compacted);
        Ok(())
    }

    /// Abandons the current rewrite, because the segments it reads are about to be removed.
    pub(super) fn abandon_rewrite(&mut self) {
        if let Some(mut rewrite) = self.rewrite.take() {
            rewrite.batch.abandon(self.disk.as_ref());
        }
    }
}
