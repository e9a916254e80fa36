//! Finds records in open segments by their position.
//!
//! Segments and blocks are sorted by position, and the first position of each block is kept in memory. A lookup
//! therefore costs one read, and rewriting a segment does not affect the index.

use super::block::{StoredRecord, read_block};
use super::fields::FieldReader;
use super::segment::SegmentInfo;
use crate::outcome::Refusal;
use crate::paging::Pager;
use crate::record::{Position, Record};
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use almadia_disk::DiskFile;
use std::sync::Arc;

/// The segments of one manifest. They contain every record up to `revision` that is still readable.
#[derive(Debug, Default)]
pub(crate) struct SegmentSet {
    pub(crate) revision: Revision,
    pub(super) open: Vec<Arc<OpenSegment>>,
}

/// An open, finished segment. It stays readable after its file is unlinked.
#[derive(Debug)]
pub(super) struct OpenSegment {
    pub(super) info: SegmentInfo,
    pub(super) file: Arc<dyn DiskFile>,
    /// The position of each block. Never empty.
    pub(super) blocks: Box<[BlockLocation]>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BlockLocation {
    /// The position of the block's first record.
    pub(super) main: i64,
    pub(super) sub: u32,
    pub(super) len: u32,
    pub(super) offset: u64,
}

/// A segment index and a block index within that segment.
type BlockId = (usize, usize);

/// A record reader that caches the last block and reports unreadable blocks to the pager.
pub(crate) struct RecordCursor<'a> {
    segments: &'a SegmentSet,
    pager: &'a Pager,
    block: Option<(BlockId, Result<(), Refusal>)>,
    stored: Vec<u8>,
    raw: Vec<u8>,
    /// Offset of the next record in `raw`. All earlier records precede `passed`.
    next: usize,
    passed: Position,
}

impl SegmentSet {
    /// Starts prefetching the block that contains `position`. Returns false if the disk cannot prefetch.
    pub(crate) fn prefetch(&self, position: Position) -> bool {
        self.block_of(position).is_some_and(|(segment, block)| {
            let segment = &self.open[segment];
            let place = segment.blocks[block];
            segment.file.prefetch(place.offset, place.len.into())
        })
    }

    /// Returns the last block that starts at or before `position`, falling back to the first block.
    fn block_of(&self, position: Position) -> Option<BlockId> {
        let is_before = |block: &BlockLocation| (Revision(block.main), block.sub) <= position;
        let segment = self
            .open
            .partition_point(|open| open.info.first <= position.0.0)
            .saturating_sub(1);
        Some((
            segment,
            self.open
                .get(segment)?
                .blocks
                .partition_point(is_before)
                .saturating_sub(1),
        ))
    }

    /// The next block, if it has records up to `last`.
    fn block_after(&self, (segment, block): BlockId, last: Revision) -> Option<BlockId> {
        let is_last = block + 1 == self.open[segment].blocks.len();
        let (segment, block) = if is_last {
            (segment + 1, 0)
        } else {
            (segment, block + 1)
        };
        (self.open.get(segment)?.blocks[block].main <= last.0).then_some((segment, block))
    }
}

impl<'a> RecordCursor<'a> {
    pub(crate) fn new(segments: &'a SegmentSet, pager: &'a Pager) -> Self {
        Self {
            segments,
            pager,
            block: None,
            stored: Vec::new(),
            raw: Vec::new(),
            next: 0,
            passed: Position::default(),
        }
    }

    /// Returns the record at `position`, or `None` if it is missing or unreadable.
    pub(crate) fn find(&mut self, position: Position) -> Option<Record> {
        match self.first_from(self.segments.block_of(position)?, position) {
            Ok(found) => found.filter(|record| record.position() == position),
            Err(_) => self.pager.repairs().supplied.get(&position).cloned(),
        }
    }

    /// Iterates over the records from `from` up to revision `last`. Stops after the first error.
    pub(crate) fn scan(
        mut self,
        mut from: Position,
        last: Revision,
    ) -> impl Iterator<Item = Result<Record, Refusal>> {
        let mut block = self.segments.block_of(from);
        std::iter::from_fn(move || {
            loop {
                match self.first_from(block?, from) {
                    Ok(Some(record)) => {
                        from = (record.mod_revision(), record.sub().saturating_add(1));
                        return (record.mod_revision() <= last).then_some(Ok(record));
                    }
                    Err(refusal) if !Mutant::DamagedBlockSkipped.is_planted() => {
                        block = None;
                        return Some(Err(refusal));
                    }
                    _ => block = self.segments.block_after(block?, last),
                }
            }
        })
    }

    /// The first record of a block that is at or after `position`.
    fn first_from(&mut self, id: BlockId, position: Position) -> Result<Option<Record>, Refusal> {
        self.enter(id)?;
        if position < self.passed {
            self.next = 0;
        }
        self.passed = position;
        let mut fields = FieldReader(&self.raw[self.next..]);
        while !fields.is_done() {
            let stored =
                StoredRecord::take(&mut fields).ok_or_else(|| self.damaged(id, "truncated record"))?;
            if (Revision(stored.main), stored.sub) >= position {
                return Record::try_from(stored)
                    .map(Some)
                    .map_err(|error| self.damaged(id, &error.to_string()));
            }
            self.next = self.raw.len() - fields.0.len();
        }
        Ok(None)
    }

    fn enter(&mut self, id: BlockId) -> Result<(), Refusal> {
        if let Some((_, result)) = self.block.filter(|(last, _)| *last == id) {
            return result;
        }
        let result = self.read(id).map_err(|why| self.damaged(id, &why));
        (self.block, self.next) = (Some((id, result)), 0);
        result
    }

    fn read(&mut self, (segment, block): BlockId) -> Result<(), String> {
        let (segment, paging) = (&self.segments.open[segment], &self.pager.paging);
        let place = segment.blocks[block];
        self.stored.resize(place.len as usize, 0);
        paging.note_block_read();
        if !segment.file.read_cached_at(place.offset, &mut self.stored) {
            let read = paging.block_on(|| segment.file.read_at(place.offset, &mut self.stored));
            read.map_err(|error| error.cause.to_string())?;
        }
        read_block(&self.stored, &mut self.raw)?;
        // A misdirected write leaves a block with a valid checksum.
        match StoredRecord::take(&mut FieldReader(&self.raw)) {
            Some(first) if first.place() == (place.main, place.sub) => Ok(()),
            _ => Err("block does not match the segment index".to_owned()),
        }
    }

    fn damaged(&self, (segment, block): BlockId, why: &str) -> Refusal {
        let info = &self.segments.open[segment].info;
        if self.pager.repairs().damaged.insert(info.generation) {
            tracing::error!(
                file = info.name(),
                block,
                why,
                "failed to read a block of a segment file; reads that need it will fail until it is \
                 repaired. Check the disk for hardware errors"
            );
        }
        Refusal::Corrupt
    }
}
