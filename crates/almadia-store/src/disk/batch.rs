//! Writes records to new segments, rolling over at about the configured size.

use almadia_disk::{Disk, DiskError};
use std::sync::Arc;

use super::block::StoredRecord;
use super::disk_store::Options;
use super::lookup::OpenSegment;
use super::segment::SegmentInfo;
use super::segment_writer::SegmentWriter;

/// Segments being written that no manifest references yet. The batch must be finished or abandoned. After a crash, the
/// next open removes its files.
pub(super) struct SegmentBatch {
    writer: Option<SegmentWriter>,
    done: Vec<Arc<OpenSegment>>,
    options: Options,
    clean_to: i64,
}

impl SegmentBatch {
    /// Creates an empty batch. See [`SegmentInfo::clean_to`] for `clean_to`.
    pub(super) fn new(options: &Options, clean_to: i64) -> Self {
        Self {
            writer: None,
            done: Vec::new(),
            options: *options,
            clean_to,
        }
    }

    /// Adds a record. A revision never spans two segments.
    pub(super) fn push(
        &mut self,
        disk: &dyn Disk,
        next_generation: &mut u64,
        record: &StoredRecord<'_>,
    ) -> Result<(), DiskError> {
        let is_full = self.writer.as_ref().is_some_and(|writer| {
            writer.len_bytes() >= self.options.segment_bytes && writer.last_revision() < Some(record.main)
        });
        if is_full {
            self.close(disk)?;
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => {
                let generation = *next_generation;
                *next_generation += 1;
                none.insert(SegmentWriter::create(disk, generation, self.options.block_bytes)?)
            }
        };
        writer.push(record)
    }

    /// Finishes, syncs and returns the segments, if any. The caller must still sync the directory.
    pub(super) fn finish(&mut self, disk: &dyn Disk) -> Result<Vec<Arc<OpenSegment>>, DiskError> {
        self.close(disk)?;
        Ok(std::mem::take(&mut self.done))
    }

    /// Removes the batch's files.
    pub(super) fn abandon(&mut self, disk: &dyn Disk) {
        if let Some(writer) = self.writer.take() {
            writer.abandon(disk);
        }
        remove_all(disk, &infos(&std::mem::take(&mut self.done)));
    }

    fn close(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if let Some(writer) = self.writer.take() {
            self.done.push(writer.finish(disk, self.clean_to)?);
        }
        Ok(())
    }
}

/// Removes unreferenced segments. If that fails, the next open removes them.
pub(super) fn remove_all(disk: &dyn Disk, segments: &[SegmentInfo]) {
    for segment in segments {
        let _ = disk.remove(&segment.name());
    }
}

pub(super) fn infos(segments: &[Arc<OpenSegment>]) -> Vec<SegmentInfo> {
    segments.iter().map(|segment| segment.info).collect()
}
