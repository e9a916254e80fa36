//! Writes a segment block by block, with only a few blocks in memory.

use almadia_command::planted::Mutant;
use almadia_disk::{Disk, DiskError, DiskFile};
use std::sync::Arc;

use super::block::{BlockEncoder, StoredRecord};
use super::lookup::{BlockLocation, OpenSegment};
use super::names;
use super::segment::{FIRST_FORMAT_VERSION, FORMAT_VERSION, Footer, SegmentInfo, SegmentStats, header};

/// Approximate write size, in uncompressed blocks. Batching helps because the kernel's cost is mostly per call.
const BLOCKS_PER_WRITE: usize = 16;

/// A segment under a temporary name. If it is not finished, the next open removes it.
pub(super) struct SegmentWriter {
    file: Box<dyn DiskFile>,
    generation: u64,
    /// The current file length and running checksum.
    end: u64,
    checksum: u32,
    /// The oldest format that can hold the records so far.
    version: u32,
    last: Option<(i64, u32)>,
    counts: SegmentStats,
    blocks: Vec<BlockLocation>,
    raw: Vec<u8>,
    block_bytes: usize,
    /// Finished blocks that are buffered for writing at `end`.
    unwritten: Vec<u8>,
    maker: BlockEncoder,
}

impl SegmentWriter {
    pub(super) fn create(disk: &dyn Disk, generation: u64, block_bytes: usize) -> Result<Self, DiskError> {
        let file = disk.create(&names::segment_temporary(generation))?;
        let mut writer = Self {
            file,
            generation,
            end: 0,
            checksum: 0,
            version: FIRST_FORMAT_VERSION,
            last: None,
            counts: SegmentStats::default(),
            blocks: Vec::new(),
            raw: Vec::with_capacity(block_bytes * 2),
            block_bytes,
            unwritten: header(FIRST_FORMAT_VERSION),
            maker: BlockEncoder::new(),
        };
        writer
            .write_out()
            .inspect_err(|_| remove_unfinished(disk, generation))?;
        Ok(writer)
    }

    /// Adds a record, which must follow the last one.
    pub(super) fn push(&mut self, record: &StoredRecord<'_>) -> Result<(), DiskError> {
        assert!(
            self.last < Some(record.place()),
            "records are written in revision order"
        );
        if self.raw.is_empty() {
            self.blocks.push(BlockLocation {
                main: record.main,
                sub: record.sub,
                len: 0,
                offset: self.end + self.unwritten.len() as u64,
            });
        }
        self.last = Some(record.place());
        let before = self.raw.len();
        record.put(&mut self.raw);
        let mut bytes = (self.raw.len() - before) as u64;
        if record.provenance_len > 0 {
            self.version = FORMAT_VERSION;
            bytes -= record.provenance_len as u64 + 1;
        }
        self.counts.records += 1;
        self.counts.raw_bytes += bytes;
        if record.is_tombstone {
            self.counts.tombstones += 1;
            self.counts.tombstone_bytes += bytes;
        }
        if self.raw.len() >= self.block_bytes {
            self.close_block()
        } else {
            Ok(())
        }
    }

    /// Returns the segment's current size, including buffered data.
    pub(super) fn len_bytes(&self) -> u64 {
        self.end + (self.unwritten.len() + self.raw.len()) as u64
    }

    /// The number of the block that the next record goes into.
    pub(super) fn next_block(&self) -> usize {
        self.blocks.len() - usize::from(!self.raw.is_empty())
    }

    /// The revision of the last record.
    pub(super) fn last_revision(&self) -> Option<i64> {
        self.last.map(|place| place.0)
    }

    /// Completes the file, syncs it and gives it its final name; the caller must still sync the directory. After an
    /// error no file remains that could be mistaken for a segment.
    pub(super) fn finish(mut self, disk: &dyn Disk, clean_to: i64) -> Result<Arc<OpenSegment>, DiskError> {
        let info = self.complete(clean_to);
        let named = info.and_then(|info| {
            disk.rename(&names::segment_temporary(self.generation), &info.name())?;
            Ok(info)
        });
        let info = named.inspect_err(|_| remove_unfinished(disk, self.generation))?;
        Ok(Arc::new(OpenSegment {
            info,
            file: self.file.into(),
            blocks: self.blocks.as_slice().into(),
        }))
    }

    /// Removes the file.
    pub(super) fn abandon(self, disk: &dyn Disk) {
        remove_unfinished(disk, self.generation);
    }

    /// Makes the next record start a block.
    pub(super) fn end_block(&mut self) -> Result<(), DiskError> {
        if self.raw.is_empty() {
            Ok(())
        } else {
            self.close_block()
        }
    }

    /// Completes and syncs the file under its temporary name.
    pub(super) fn complete(&mut self, clean_to: i64) -> Result<SegmentInfo, DiskError> {
        let (last, _) = self.last.expect("a segment is begun only for a record");
        self.end_block()?;
        if !self.unwritten.is_empty() {
            self.write_out()?;
        }
        let offsets = self.blocks.iter().map(|block| block.offset).collect();
        let footer = Footer {
            first: self.blocks[0].main,
            last,
            counts: self.counts,
            offsets,
        };
        if self.version != FIRST_FORMAT_VERSION {
            // A header ends in its own checksum, so every header gives the file the same running checksum.
            self.file.write_at(0, &header(self.version))?;
        }
        self.unwritten = footer.encode(self.checksum, self.version);
        self.write_out()?;
        if !Mutant::SegmentNotSynced.is_planted() {
            self.file.sync_all()?;
        }
        Ok(SegmentInfo {
            first: self.blocks[0].main,
            last,
            generation: self.generation,
            bytes: self.end,
            checksum: self.checksum,
            counts: self.counts,
            clean_to,
        })
    }

    fn close_block(&mut self) -> Result<(), DiskError> {
        let start = self.unwritten.len();
        self.maker.put(&self.raw, &mut self.unwritten);
        let place = self
            .blocks
            .last_mut()
            .expect("a block begins with its first record");
        place.len = u32::try_from(self.unwritten.len() - start).expect("a block is shorter than 4 GiB");
        self.raw.clear();
        if self.unwritten.len() >= BLOCKS_PER_WRITE * self.block_bytes {
            let start = self.end;
            self.write_out()?;
            self.file.start_writeback(start..self.end);
        }
        Ok(())
    }

    fn write_out(&mut self) -> Result<(), DiskError> {
        self.file.write_at(self.end, &self.unwritten)?;
        self.end += self.unwritten.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, &self.unwritten);
        self.unwritten.clear();
        Ok(())
    }
}

/// Removes an unfinished segment to free its space early. The next open would remove it anyway.
fn remove_unfinished(disk: &dyn Disk, generation: u64) {
    let _ = disk.remove(&names::segment_temporary(generation));
}
