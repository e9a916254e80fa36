//! Writes and reads one file of the retained history.
//!
//! The file is a segment whose records are `almadia.v1.KeyChange` messages, as in an archive. A change includes the
//! previous version, so that no file depends on another. An [index](super::index) follows the changes.

use super::catalog::HistoryFile;
use super::filter::ChangeFilter;
use super::index::{self, IndexBuilder, put_bytes, take_bytes};
use crate::changes::Change;
use crate::disk::block::{StoredRecord, read_block};
use crate::disk::error::{Damage, StorageError};
use crate::disk::fields::FieldReader;
use crate::disk::segment_reader::{open_whole, read_footer};
use crate::disk::segment_writer::SegmentWriter;
use crate::provenance::{self, Provenance};
use crate::record::{Position, Record, revision_and_value};
use almadia_command::Revision;
use almadia_disk::{Disk, DiskError, DiskFile};
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// The protobuf tags of the length-delimited fields 1 and 2.
const FIRST_FIELD: u8 = 0x0a;
const SECOND_FIELD: u8 = 0x12;

/// The revision of the index. Its leaves have the form of changes, which release 0.4.0 ignores as too late.
const INDEX_REVISION: Revision = Revision(i64::MAX - 1);

pub(super) struct HistoryWriter {
    segment: SegmentWriter,
    index: IndexBuilder,
    encoded: Vec<u8>,
    provenance: Vec<u8>,
}

impl HistoryWriter {
    pub(super) fn new(segment: SegmentWriter) -> Self {
        Self {
            segment,
            index: IndexBuilder::default(),
            encoded: Vec::new(),
            provenance: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, change: &Change) -> Result<(), DiskError> {
        let previous = change.previous.as_ref().map(Record::mod_revision);
        self.index
            .push(change.record.key(), self.segment.next_block(), previous);
        self.encoded.clear();
        put_field(FIRST_FIELD, change.record.encoded(), &mut self.encoded);
        if let Some(previous) = &change.previous {
            put_field(SECOND_FIELD, previous.encoded(), &mut self.encoded);
        }
        let Provenance { time_ms, author } = &change.provenance;
        provenance::encode(*time_ms, author, None, &mut self.provenance);
        self.encoded.extend_from_slice(&self.provenance);
        (self.segment).push(&stored(
            change.record.position(),
            &self.encoded,
            self.provenance.len(),
        ))
    }

    pub(super) fn len_bytes(&self) -> u64 {
        self.segment.len_bytes()
    }

    pub(super) fn has_many_keys(&self) -> bool {
        self.index.is_full()
    }

    /// Completes and syncs the file under its temporary name, and returns its length.
    pub(super) fn finish(mut self) -> Result<u64, DiskError> {
        let (leaves, root) = self.index.finish();
        self.segment.end_block()?;
        for (leaf, sub) in leaves.iter().zip(0..) {
            self.encoded.clear();
            put_field(FIRST_FIELD, &[FIRST_FIELD, 0], &mut self.encoded);
            put_field(SECOND_FIELD, leaf, &mut self.encoded);
            self.segment
                .push(&stored((INDEX_REVISION, sub), &self.encoded, 0))?;
            self.segment.end_block()?;
        }
        // Release 0.4.0 expects a list of the keys. An empty one matches every key.
        self.segment.push(&stored((INDEX_REVISION, u32::MAX), &[], 0))?;
        self.segment.push(&stored((Revision(i64::MAX), 0), &root, 0))?;
        Ok(self.segment.complete(0)?.bytes)
    }
}

fn stored((main, sub): Position, encoded: &[u8], provenance_len: usize) -> StoredRecord<'_> {
    StoredRecord {
        main: main.0,
        sub,
        create: 0,
        version: 0,
        lease: 0,
        is_tombstone: false,
        encoded,
        provenance_len,
    }
}

fn put_field(tag: u8, bytes: &[u8], into: &mut Vec<u8>) {
    into.push(tag);
    put_bytes(bytes, into);
}

fn take_field<'a>(tag: u8, fields: &mut FieldReader<'a>) -> Option<&'a [u8]> {
    fields.u8().filter(|found| *found == tag)?;
    take_bytes(fields)
}

/// A change whose versions are not decoded yet.
pub(super) struct StoredChange<'a> {
    pub(super) position: Position,
    pub(super) key: &'a [u8],
    record: &'a [u8],
    previous: Option<&'a [u8]>,
    provenance: &'a [u8],
}

impl<'a> StoredChange<'a> {
    fn take(fields: &mut FieldReader<'a>) -> Option<Self> {
        let stored = StoredRecord::take(fields)?;
        let (message, provenance) = stored
            .encoded
            .split_at(stored.encoded.len() - stored.provenance_len);
        let mut message = FieldReader(message);
        let record = take_field(FIRST_FIELD, &mut message)?;
        Some(Self {
            position: (Revision(stored.main), stored.sub),
            key: take_field(FIRST_FIELD, &mut FieldReader(record))?,
            record,
            previous: take_field(SECOND_FIELD, &mut message),
            provenance,
        })
    }

    pub(super) fn time_ms(&self) -> u64 {
        provenance::time_ms(self.provenance)
    }

    pub(super) fn len_bytes(&self) -> u64 {
        (self.record.len() + self.previous.map_or(0, <[u8]>::len)) as u64
    }

    /// Returns `None` for a malformed version.
    pub(super) fn is_accepted_by(&self, filter: &ChangeFilter) -> Option<bool> {
        let previous = self
            .previous
            .map_or(Some(Default::default()), revision_and_value)?;
        Some(filter.accepts_versions(self.key, previous, revision_and_value(self.record)?.1))
    }

    pub(super) fn decode(&self, with_previous: bool) -> Option<Change> {
        Some(Change {
            record: Record::decode(self.position.1, self.record)?,
            previous: match self.previous.filter(|_| with_previous) {
                Some(previous) => Some(Record::decode(0, previous)?),
                None => None,
            },
            provenance: Provenance::decode(self.provenance).unwrap_or_default(),
        })
    }
}

pub(super) struct HistoryReader {
    name: String,
    file: Box<dyn DiskFile>,
    last: Revision,
    /// The start of each block, and the end of the last one.
    offsets: Vec<u64>,
    stored: Vec<u8>,
    raw: Vec<u8>,
}

impl HistoryReader {
    /// Opens a file that is not empty, under `name`.
    pub(super) fn open(disk: &dyn Disk, name: String, info: &HistoryFile) -> Result<Self, StorageError> {
        let file = open_whole(disk, &name, info.bytes)?;
        let newer = |_| Damage::new(&name, "unknown format version").into();
        let end = read_footer(file.as_ref(), &name, info.bytes, newer)?;
        let mut offsets = end.footer.offsets;
        offsets.push(end.footer_start);
        Ok(Self {
            name,
            file,
            last: info.last,
            offsets,
            stored: Vec::new(),
            raw: Vec::new(),
        })
    }

    /// Returns the blocks that may have selected changes.
    pub(super) fn select(&mut self, filter: &ChangeFilter) -> Result<VecDeque<usize>, StorageError> {
        let last = self.last_block();
        self.load(last)?;
        let mut fields = FieldReader(&self.raw);
        let list = StoredRecord::take(&mut fields).filter(|list| list.sub == u32::MAX);
        let mut keys = FieldReader(list.ok_or_else(|| self.malformed())?.encoded);
        let Some(root) = StoredRecord::take(&mut fields).filter(|root| !root.encoded.is_empty()) else {
            let may_match = keys.is_done()
                || std::iter::from_fn(|| take_field(FIRST_FIELD, &mut keys)).any(|key| filter.contains(key));
            return Ok(if may_match {
                self.all_blocks()
            } else {
                VecDeque::new()
            });
        };
        let leaves = index::search_root(root.encoded, filter).ok_or_else(|| self.malformed())?;
        let mut blocks = Vec::new();
        for (block, _) in (0..last)
            .rev()
            .zip(leaves.iter().rev())
            .filter(|(_, may_match)| **may_match)
        {
            self.load(block)?;
            StoredChange::take(&mut FieldReader(&self.raw))
                .and_then(|leaf| index::search_leaf(leaf.previous?, filter, &mut blocks))
                .ok_or_else(|| self.malformed())?;
        }
        blocks.sort_unstable();
        blocks.dedup();
        Ok(blocks.into())
    }

    pub(super) fn all_blocks(&self) -> VecDeque<usize> {
        (0..self.last_block()).collect()
    }

    /// Visits the changes in `blocks` from a position on, and removes the finished blocks, until `visit` breaks. It
    /// returns `None` for a malformed change.
    pub(super) fn scan(
        &mut self,
        blocks: &mut VecDeque<usize>,
        from: Position,
        mut visit: impl FnMut(StoredChange<'_>) -> Option<ControlFlow<()>>,
    ) -> Result<(), StorageError> {
        while let Some(&block) = blocks.front() {
            self.load(block)?;
            let mut fields = FieldReader(&self.raw);
            while !fields.is_done() {
                let change = StoredChange::take(&mut fields).ok_or_else(|| self.malformed())?;
                if change.position.0 > self.last
                    || change.position >= from && visit(change).ok_or_else(|| self.malformed())?.is_break()
                {
                    return Ok(());
                }
            }
            blocks.pop_front();
        }
        Ok(())
    }

    /// Checks the checksum of every block.
    pub(super) fn verify(&mut self) -> Result<(), StorageError> {
        (0..=self.last_block()).try_for_each(|block| self.load(block))
    }

    /// Removes the blocks before the last one whose first change `is_early`.
    pub(super) fn seek(
        &mut self,
        blocks: &mut VecDeque<usize>,
        is_early: impl Fn(&StoredChange<'_>) -> bool,
    ) -> Result<(), StorageError> {
        let (mut low, mut high) = (0, blocks.len());
        while low + 1 < high {
            let middle = low.midpoint(high);
            self.load(blocks[middle])?;
            let first = StoredChange::take(&mut FieldReader(&self.raw)).ok_or_else(|| self.malformed())?;
            if first.position.0 <= self.last && is_early(&first) {
                low = middle;
            } else {
                high = middle;
            }
        }
        blocks.drain(..low);
        Ok(())
    }

    fn last_block(&self) -> usize {
        self.offsets.len() - 2
    }

    fn load(&mut self, block: usize) -> Result<(), StorageError> {
        let Some(&[start, end, ..]) = self.offsets.get(block..) else {
            return Err(self.malformed());
        };
        self.stored.resize((end - start) as usize, 0);
        self.file.read_at(start, &mut self.stored)?;
        read_block(&self.stored, &mut self.raw).map_err(|why| Damage::new(&self.name, why).into())
    }

    fn malformed(&self) -> StorageError {
        Damage::new(&self.name, "malformed record").into()
    }
}
