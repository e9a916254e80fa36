//! Writes and reads one file of the retained history.
//!
//! The file is a segment whose records are `almadia.v1.KeyChange` messages, as in an archive. A change includes the
//! previous version, so that no file depends on another. The last block lists the keys, so that most files of a narrow
//! query need not be read.

use super::catalog::HistoryFile;
use crate::changes::Change;
use crate::disk::block::{StoredRecord, read_block};
use crate::disk::error::{Damage, StorageError};
use crate::disk::fields::{FieldReader, put_varint};
use crate::disk::segment_reader::{open_whole, read_footer};
use crate::disk::segment_writer::SegmentWriter;
use crate::provenance::{self, Provenance};
use crate::record::{Position, Record};
use almadia_command::Revision;
use almadia_disk::{Disk, DiskError, DiskFile};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The protobuf tags of the length-delimited fields 1 and 2.
const FIRST_FIELD: u8 = 0x0a;
const SECOND_FIELD: u8 = 0x12;

/// A file ends with the revision at which its key list takes this much memory.
const KEYS_BYTES: usize = 512 << 10;

/// If a single revision makes the list this long, the file gets an empty one, which matches every key.
const KEYS_BYTES_MAX: usize = 4 * KEYS_BYTES;
const KEY_OVERHEAD_BYTES: usize = 48;

pub(super) struct HistoryWriter {
    segment: SegmentWriter,
    keys: BTreeSet<Box<[u8]>>,
    keys_bytes: usize,
    encoded: Vec<u8>,
    provenance: Vec<u8>,
}

impl HistoryWriter {
    pub(super) fn new(segment: SegmentWriter) -> Self {
        Self {
            segment,
            keys: BTreeSet::new(),
            keys_bytes: 0,
            encoded: Vec::new(),
            provenance: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, change: &Change) -> Result<(), DiskError> {
        let key = change.record.key();
        if self.keys_bytes <= KEYS_BYTES_MAX && self.keys.insert(key.into()) {
            self.keys_bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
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
        self.keys_bytes >= KEYS_BYTES
    }

    /// Completes and syncs the file under its temporary name, and returns its length.
    pub(super) fn finish(mut self, last: Revision) -> Result<u64, DiskError> {
        self.encoded.clear();
        for key in self.keys.iter().filter(|_| self.keys_bytes <= KEYS_BYTES_MAX) {
            put_field(FIRST_FIELD, key, &mut self.encoded);
        }
        self.segment.end_block()?;
        self.segment.push(&stored((last, u32::MAX), &self.encoded, 0))?;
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
    put_varint(into, bytes.len() as u64);
    into.extend_from_slice(bytes);
}

fn take_field<'a>(tag: u8, fields: &mut FieldReader<'a>) -> Option<&'a [u8]> {
    fields.u8().filter(|found| *found == tag)?;
    let len = fields.varint()?;
    fields.take(len.try_into().ok()?)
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

    /// Whether the file may have a change of a key that `is_wanted`.
    pub(super) fn may_have(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<bool, StorageError> {
        self.load(self.change_blocks())?;
        let list = StoredRecord::take(&mut FieldReader(&self.raw)).filter(|list| list.sub == u32::MAX);
        let mut keys = FieldReader(list.ok_or_else(|| self.malformed())?.encoded);
        Ok(keys.is_done() || std::iter::from_fn(|| take_field(FIRST_FIELD, &mut keys)).any(is_wanted))
    }

    /// Visits the changes from a position on, until `visit` breaks. It returns `None` for a malformed change.
    pub(super) fn scan(
        &mut self,
        from: Position,
        mut visit: impl FnMut(StoredChange<'_>) -> Option<ControlFlow<()>>,
    ) -> Result<(), StorageError> {
        for block in self.block_of(from)?..self.change_blocks() {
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
        }
        Ok(())
    }

    /// Checks the checksum of every block.
    pub(super) fn verify(&mut self) -> Result<(), StorageError> {
        (0..=self.change_blocks()).try_for_each(|block| self.load(block))
    }

    /// Finds the last block that starts at or before `position`, or else the first one.
    fn block_of(&mut self, position: Position) -> Result<usize, StorageError> {
        let (mut low, mut high) = (0, self.change_blocks());
        while low + 1 < high {
            let middle = low.midpoint(high);
            self.load(middle)?;
            let first = StoredChange::take(&mut FieldReader(&self.raw)).ok_or_else(|| self.malformed())?;
            if first.position <= position {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    fn change_blocks(&self) -> usize {
        self.offsets.len() - 2
    }

    fn load(&mut self, block: usize) -> Result<(), StorageError> {
        let (start, end) = (self.offsets[block], self.offsets[block + 1]);
        self.stored.resize((end - start) as usize, 0);
        self.file.read_at(start, &mut self.stored)?;
        read_block(&self.stored, &mut self.raw).map_err(|why| Damage::new(&self.name, why).into())
    }

    fn malformed(&self) -> StorageError {
        Damage::new(&self.name, "malformed record").into()
    }
}
