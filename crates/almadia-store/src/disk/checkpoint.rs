//! Persists the changes made since the last checkpoint.

use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, Revision, Term};
use std::borrow::Cow;
use std::sync::Arc;

use super::batch::{SegmentBatch, infos, remove_all};
use super::block::StoredRecord;
use super::disk_store::DiskStore;
use super::error::StorageError;
use super::lookup::{OpenSegment, SegmentSet};
use super::manifest::Manifest;
use super::names::SEGMENT_DIR;
use super::reserve;
use super::segment::SegmentInfo;
use crate::View;
use crate::compaction;
use crate::record::Record;

/// Closing a removed file frees its blocks, which can take a millisecond per MiB. Only the storage thread closes segments
/// of this size.
const CLOSED_LATER_BYTES_MIN: u64 = if cfg!(test) { 1 } else { 4 << 20 };

/// The result of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointResult {
    /// The last log entry included in the newest manifest.
    pub applied: (LogIndex, Term),
    /// The last log entry included in both retained manifests. The log may be purged up to this entry.
    pub purgeable: (LogIndex, Term),
    /// Total size of the new segments, or 0 if none were written.
    pub bytes_written: u64,
}

/// Segments to remove from the manifest, and those that replace them.
#[derive(Default)]
pub(super) struct SegmentReplacement {
    pub(super) old: Vec<SegmentInfo>,
    pub(super) new: Vec<Arc<OpenSegment>>,
    /// A compacted revision at which no segment has a dead value after the replacement, or 0 if none is known.
    pub(super) clean_to: i64,
}

impl DiskStore {
    /// Persists the changes in `view` since the last checkpoint. After it returns, a restart recovers this view or a
    /// newer one. The cost is proportional to the changes, not to the size of the store; without changes nothing is
    /// written.
    ///
    /// # Errors
    /// Fails on a disk error. The previous checkpoint remains valid, and the call may be retried.
    pub fn checkpoint(&mut self, view: &View) -> Result<CheckpointResult, StorageError> {
        let is_new = view.applied().0 > self.current.applied.0;
        let bytes_written = if is_new {
            let mut written = self.checkpoint_replacing(view, None);
            if written.as_ref().is_err_and(StorageError::is_no_space) && self.discard_retained_history() {
                written = self.checkpoint_replacing(view, None);
            }
            match written {
                Err(error) if error.is_no_space() => self.checkpoint_on_full_volume(view, error)?,
                written => written?,
            }
        } else {
            0
        };
        Ok(CheckpointResult {
            applied: self.current.applied,
            purgeable: self.purgeable(),
            bytes_written,
        })
    }

    /// Makes a checkpoint and replaces rewritten segments in the same manifest. The view must not be older than the one
    /// the rewrite used. Takes ownership of the new segments and removes them on error.
    pub(super) fn checkpoint_replacing(
        &mut self,
        view: &View,
        replacement: Option<SegmentReplacement>,
    ) -> Result<u64, StorageError> {
        assert!(
            view.applied().0 >= self.current.applied.0,
            "a checkpoint never goes back"
        );
        self.retain_compacted_history(view);
        let SegmentReplacement {
            old,
            mut new,
            clean_to,
        } = replacement.unwrap_or_default();
        let delta = match self.write_delta(view, clean_to) {
            Ok(delta) => delta,
            Err(error) => {
                remove_all(self.disk.as_ref(), &infos(&new));
                if Mutant::EvictsUnsaved.is_planted() {
                    self.publish_segments(view.revision(), &[]);
                }
                return Err(error);
            }
        };
        let bytes_written = delta.iter().map(|segment| segment.info.bytes).sum();
        let mut segments: Vec<SegmentInfo> = self.current.segments.clone();
        segments.retain(|segment| !old.iter().any(|gone| gone.generation == segment.generation));
        new.extend(delta);
        segments.extend(infos(&new));
        segments.sort_by_key(|segment| segment.first);
        self.install(view, segments, &new)?;
        Ok(bytes_written)
    }

    /// Commits a manifest that lists `segments`. `written` are the segments that no manifest references yet.
    fn install(
        &mut self,
        view: &View,
        segments: Vec<SegmentInfo>,
        written: &[Arc<OpenSegment>],
    ) -> Result<(), StorageError> {
        let new = &infos(written);
        if let Err(error) = self.sync_segments(new) {
            remove_all(self.disk.as_ref(), new);
            return Err(error);
        }
        let manifest = Manifest {
            applied: if Mutant::AppliedApart.is_planted() {
                let (index, term) = view.applied();
                (LogIndex(index.0.saturating_sub(2)), term)
            } else {
                view.applied()
            },
            revision: view.revision().0,
            compacted: view.compacted().0,
            membership: view.membership().clone(),
            sections: view.sections(),
            segments,
            ..Manifest::empty(0)
        };
        if let Err(error) = self.commit(manifest) {
            self.give_up_segments(new, error.may_be_named);
            return Err(error.into());
        }
        view.note_checkpointed(view.revision());
        self.publish_segments(view.revision(), written);
        reserve::keep(self.disk.as_ref(), self.options.reserve_bytes_max);
        Ok(())
    }

    /// Publishes the segments of the current manifest to the store, which may then evict their records.
    fn publish_segments(&self, revision: Revision, written: &[Arc<OpenSegment>]) {
        let Some(pager) = &self.pager else { return };
        let named = &self.current.segments;
        let is_named = |info: &SegmentInfo| {
            named.get(named.partition_point(|other| other.first < info.first)) == Some(info)
        };
        let mut open = [&pager.newest.load().open, written].concat();
        for replaced in open.extract_if(.., |segment| !is_named(&segment.info)) {
            if replaced.info.bytes >= CLOSED_LATER_BYTES_MIN {
                pager.free_later(replaced);
            }
        }
        open.sort_by_key(|segment| segment.info.first);
        assert_eq!(open.len(), named.len(), "every segment of the manifest is open");
        pager.newest.store(Arc::new(SegmentSet { revision, open }));
    }

    fn sync_segments(&self, new: &[SegmentInfo]) -> Result<(), StorageError> {
        if !new.is_empty() {
            self.disk.sync_dir(SEGMENT_DIR)?;
        }
        Ok(())
    }

    /// Cleans up new segments after a failed manifest commit. If a restart might still find that manifest, the segments
    /// are kept until another manifest replaces it.
    pub(super) fn give_up_segments(&mut self, new: &[SegmentInfo], may_be_named: bool) {
        if may_be_named {
            self.leftovers.extend(new.iter().map(SegmentInfo::name));
        } else {
            remove_all(self.disk.as_ref(), new);
        }
    }

    /// Writes the records since the last checkpoint, skipping dead values and the compacted tombstones up to `clean_to`.
    fn write_delta(&mut self, view: &View, clean_to: i64) -> Result<Vec<Arc<OpenSegment>>, StorageError> {
        let from = self.current.revision;
        // A view with another pager belongs to the state before a snapshot.
        if let (Some(pager), Some(paged)) = (&self.pager, &view.paged)
            && Arc::ptr_eq(pager, &paged.pager)
        {
            compaction::assert_evicted_on_disk(view, Revision(from));
        }
        // Above `from` nothing is dead at `from`; at a higher compacted revision some tombstones may be.
        let mut batch = SegmentBatch::new(&self.sized_options(), from.min(view.compacted().0));
        let is_needed = |record: &Cow<'_, Record>| {
            record.mod_revision() >= view.compacted()
                || record.is_tombstone() && record.mod_revision().0 > clean_to
                || view.is_live(record)
        };
        for record in view.recent_after(Revision(from)).filter(is_needed) {
            let pushed = batch.push(
                self.disk.as_ref(),
                &mut self.next_generation,
                &StoredRecord::from(&*record),
            );
            if let Err(error) = pushed {
                batch.abandon(self.disk.as_ref());
                return Err(error.into());
            }
        }
        batch.finish(self.disk.as_ref()).map_err(|error| {
            batch.abandon(self.disk.as_ref());
            error.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PagingBudget;
    use crate::disk::Options;
    use almadia_command::{Compact, Kind, Put};
    use almadia_disk::MemDisk;

    /// The store's writer may be the thread that sends heartbeats.
    #[test]
    fn writer_does_not_close_a_replaced_segment() {
        let (disk, paging) = (Arc::new(MemDisk::new()), PagingBudget::eager(1));
        let (mut files, mut store) =
            DiskStore::open_paged(disk, Options::deterministic(), Some(&paging)).unwrap();
        let put = Kind::Put(Put {
            key: "key".into(),
            ..Put::default()
        });
        let compact = Kind::Compact(Compact {
            revision: 4,
            physical: false,
        });
        for (index, kind) in (1..).zip([put.clone(), put.clone(), put, compact]) {
            store
                .apply(LogIndex(index), Term(1), &kind.into())
                .result
                .unwrap();
            files.checkpoint(&store.publish()).unwrap();
            while store.compact_slice(100) {}
        }
        let replaced = Arc::downgrade(&store.pager().unwrap().newest.load().open[0]);
        while files.collect_garbage(&store.publish()).unwrap() {}

        while store.compact_slice(100) {}
        let view = store.publish();
        assert_eq!(replaced.strong_count(), 1);
        files.collect_garbage(&view).unwrap();
        assert_eq!(replaced.strong_count(), 0);
    }
}
