//! Reads the records of a backup from its stream, with one block in memory.

use super::archive::{check_end, damaged};
use super::block::{BLOCK_HEADER_BYTES, StoredRecord, read_block};
use super::error::{Damage, StorageError};
use super::fields::FieldReader;
use super::segment::{self, HEADER_BYTES, SegmentInfo};
use super::segment_reader::differs;
use crate::record::{Position, Record};
use std::collections::VecDeque;
use std::io::Read;

/// Chunk size for reading a footer.
const PIECE_BYTES: u64 = 64 << 10;

/// An iterator over the records in a backup's segments. Stops after the first error.
pub(super) struct ArchiveRecords<R> {
    from: R,
    unread: VecDeque<SegmentInfo>,
    reading: Option<SegmentCursor>,
    /// The remaining records of the current block.
    records: VecDeque<Record>,
    last: Option<Position>,
    is_done: bool,
    /// A read buffer, reused for each block.
    stored: Vec<u8>,
    raw: Vec<u8>,
}

/// The read position within a segment.
struct SegmentCursor {
    info: SegmentInfo,
    bytes_left: u64,
    records_left: u64,
    checksum: u32,
}

impl SegmentCursor {
    /// Appends the next `len` bytes to `into`, which grows only as they arrive.
    fn read(&mut self, from: &mut impl Read, len: u64, into: &mut Vec<u8>) -> Result<(), StorageError> {
        let left = self.bytes_left.checked_sub(len);
        self.bytes_left = left.ok_or_else(|| self.damaged("invalid block length"))?;
        let (start, name) = (into.len(), || self.info.name());
        let read = from.take(len).read_to_end(into);
        if (read.map_err(|error| damaged(format!("failed to read {}: {error}", name())))? as u64) < len {
            return Err(damaged(format!("the file is truncated within {}", name())));
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &into[start..]);
        Ok(())
    }

    fn damaged(&self, why: impl ToString) -> StorageError {
        Damage::new(&self.info.name(), why.to_string()).into()
    }
}

impl<R: Read> ArchiveRecords<R> {
    pub(super) fn new(from: R, segments: &[SegmentInfo]) -> Self {
        Self {
            from,
            unread: segments.iter().copied().collect(),
            reading: None,
            records: VecDeque::new(),
            last: None,
            is_done: false,
            stored: Vec::new(),
            raw: Vec::new(),
        }
    }

    /// Reads the next header, block or footer, or the end of the backup.
    fn advance(&mut self) -> Result<(), StorageError> {
        self.stored.clear();
        self.reading = match self.reading.take() {
            Some(reading) if reading.records_left > 0 => Some(self.read_records(reading)?),
            Some(reading) => self.read_footer(reading).map(|()| None)?,
            None => self.read_header()?,
        };
        Ok(())
    }

    fn read_header(&mut self) -> Result<Option<SegmentCursor>, StorageError> {
        let Some(info) = self.unread.pop_front() else {
            self.is_done = true;
            return check_end(&mut self.from).map(|()| None);
        };
        let mut reading = SegmentCursor {
            info,
            bytes_left: info.bytes,
            records_left: info.counts.records,
            checksum: 0,
        };
        reading.read(&mut self.from, HEADER_BYTES, &mut self.stored)?;
        if !segment::is_header(&self.stored) {
            return Err(reading.damaged("invalid segment header"));
        }
        Ok(Some(reading))
    }

    fn read_records(&mut self, mut reading: SegmentCursor) -> Result<SegmentCursor, StorageError> {
        reading.read(&mut self.from, BLOCK_HEADER_BYTES as u64, &mut self.stored)?;
        let len = FieldReader(&self.stored).u32().unwrap_or(0);
        reading.read(&mut self.from, len.into(), &mut self.stored)?;
        read_block(&self.stored, &mut self.raw).map_err(|why| reading.damaged(why))?;
        let mut fields = FieldReader(&self.raw);
        while !fields.is_done() {
            let stored = StoredRecord::take(&mut fields);
            let stored = stored.ok_or_else(|| reading.damaged("block contains a truncated record"))?;
            let record = Record::try_from(stored).map_err(|error| reading.damaged(error))?;
            let (main, sub) = stored.place();
            if self.last.replace(record.position()) >= self.last
                || !(reading.info.first..=reading.info.last).contains(&main)
            {
                return Err(reading.damaged(format!("the record at revision {main}.{sub} is out of order")));
            }
            let left = reading.records_left.checked_sub(1);
            reading.records_left =
                left.ok_or_else(|| reading.damaged("record count does not match the manifest"))?;
            self.records.push_back(record);
        }
        Ok(reading)
    }

    fn read_footer(&mut self, mut reading: SegmentCursor) -> Result<(), StorageError> {
        while reading.bytes_left > 0 {
            self.stored.clear();
            let len = reading.bytes_left.min(PIECE_BYTES);
            reading.read(&mut self.from, len, &mut self.stored)?;
        }
        if differs(reading.checksum, reading.info.checksum) {
            return Err(reading.damaged("file checksum mismatch"));
        }
        Ok(())
    }
}

impl<R: Read> Iterator for ArchiveRecords<R> {
    type Item = Result<Record, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.records.is_empty() && !self.is_done {
            if let Err(error) = self.advance() {
                self.records.clear();
                self.is_done = true;
                return Some(Err(error));
            }
        }
        self.records.pop_front().map(Ok)
    }
}
