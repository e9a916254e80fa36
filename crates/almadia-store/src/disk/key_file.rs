//! Writes and reads key files: the records of a segment without their values.
//!
//! Startup reads them instead of segments whose values would be evicted anyway. They are a cache: no manifest
//! references them, they are not synced, and startup falls back to the segment if its key file is missing or corrupt. A
//! key file is one block (see `block`) of:
//!
//! ```text
//! magic 8, format version u32, checksum of the segment u32
//! block count, and for each block: revision and number of its first record, length, offset     (varints)
//! for each record: the record as in a segment with its key in place of its bytes, their length (varint)
//! ```

use std::sync::Arc;

use almadia_command::{LeaseId, Revision};
use almadia_disk::{Disk, DiskError};

use super::block::{BlockEncoder, StoredRecord, read_block};
use super::disk_store::DiskStore;
use super::error::{Damage, StorageError};
use super::fields::{FieldReader, put_u32, put_varint};
use super::lookup::{BlockLocation, OpenSegment};
use super::names;
use super::segment::{self, HEADER_BYTES, SegmentInfo};
use super::segment_reader::{SegmentReader, open_whole};
use crate::record::{Record, RecordParts};
use crate::{PagingBudget, View};

const MAGIC: &[u8; 8] = b"ALMA-key";

/// The key file format version. Files with any other version are regenerated.
const FORMAT_VERSION: u32 = 1;

/// Maximum size of a key file, which is held entirely in memory while it is written or read.
const KEY_FILE_BYTES_MAX: u64 = 16 << 20;

/// A key file is also limited to 1/N of the memory budget, if it exceeds the size below.
const BUDGET_SHARE: u64 = 16;
const SMALL_KEY_FILE_BYTES: u64 = 1 << 20;

/// A segment gets no key file if its keys exceed 1/N of its size, unless they fit into a page.
const SEGMENT_SHARE: u64 = 4;
const PAGE_BYTES: u64 = 4096;

/// Returns the oldest segments, whose values do not fit into memory alongside those of newer segments.
pub(super) fn cold<'a>(segments: &'a [SegmentInfo], paging: &PagingBudget) -> &'a [SegmentInfo] {
    let mut newer_bytes = 0_u64;
    let last = segments.iter().rposition(|segment| {
        newer_bytes = newer_bytes.saturating_add(segment.counts.raw_bytes);
        newer_bytes >= paging.loaded_bytes_max()
    });
    &segments[..last.unwrap_or(0)]
}

impl DiskStore {
    /// Writes the key file of one cold segment if the current values exceed their memory. Returns false if none is due.
    /// Removes all key files when the values fit comfortably, so that the next startup loads them, or when the volume
    /// is nearly full.
    pub(super) fn keep_key_files(&mut self, view: &View) -> bool {
        let Some(paged) = &view.paged else { return false };
        let paging = &paged.pager.paging;
        let (live_bytes, bytes_max) = (view.sizes().live_bytes, paging.loaded_bytes_max());
        if self.key_files.is_empty() && live_bytes <= bytes_max {
            return false;
        }
        let plan = self.volume_plan();
        if live_bytes < bytes_max / 2 || !plan.keeps_key_files {
            if !std::mem::take(&mut self.key_files).is_empty() {
                remove_all(self.disk.as_ref());
            }
            return false;
        }
        let mut cold = cold(&self.current.segments, paging).iter();
        let due = cold.find(|info| !self.key_files.contains(&info.generation));
        let Some(info) = due.filter(|_| live_bytes > bytes_max && plan.writes_key_files) else {
            return false;
        };
        // One attempt: without the file a start only takes longer.
        self.key_files.insert(info.generation);
        match write(self.disk.as_ref(), info, paging.budget_bytes()) {
            Ok(()) => {}
            Err(StorageError::Damaged(damage)) => {
                tracing::error!(%damage, "found a corrupt segment file; rewriting it from the records in memory or on peers. Check the disk for hardware errors");
                paged.pager.repairs().damaged.insert(info.generation);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to write a key index file; no data is lost, but the next start will take longer")
            }
        }
        true
    }
}

/// Removes all key files. Returns false if nothing was removed.
pub(super) fn remove_all(disk: &dyn Disk) -> bool {
    let files = disk.list(names::SEGMENT_DIR).unwrap_or_default();
    let generations = files.iter().filter_map(|name| names::key_file_generation(name));
    generations
        .filter(|generation| disk.remove(&names::key_file(*generation)).is_ok())
        .count()
        > 0
}

fn write(disk: &dyn Disk, info: &SegmentInfo, budget_bytes: u64) -> Result<(), StorageError> {
    let memory_bytes = (budget_bytes / BUDGET_SHARE).clamp(SMALL_KEY_FILE_BYTES, KEY_FILE_BYTES_MAX);
    let bytes_max = (info.counts.raw_bytes / SEGMENT_SHARE).clamp(PAGE_BYTES, memory_bytes);
    let (mut reader, mut records) = (SegmentReader::open(disk, info)?, Vec::new());
    let mut has_more = true;
    while has_more {
        has_more = reader.read_next(|stored| {
            let record =
                Record::try_from(stored).map_err(|why| Damage::new(&info.name(), why.to_string()))?;
            let key = StoredRecord {
                encoded: record.key(),
                provenance_len: 0,
                ..stored
            };
            key.put(&mut records);
            put_varint(&mut records, record.encoded_len());
            Ok(())
        })?;
        if records.len() as u64 > bytes_max {
            return Ok(());
        }
    }
    let (mut raw, blocks) = (header(info), &reader.into_open().blocks);
    put_varint(&mut raw, blocks.len() as u64);
    for block in blocks {
        for number in [
            block.main.cast_unsigned(),
            block.sub.into(),
            block.len.into(),
            block.offset,
        ] {
            put_varint(&mut raw, number);
        }
    }
    raw.append(&mut records);
    BlockEncoder::new().put(&raw, &mut records);
    let written = disk
        .create(&names::key_file(info.generation))?
        .write_at(0, &records);
    Ok(written?)
}

fn header(info: &SegmentInfo) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    put_u32(&mut header, FORMAT_VERSION);
    put_u32(&mut header, info.checksum);
    header
}

/// Passes stubs and tombstones for all records of a segment to `take`, and opens the segment without reading its
/// blocks. Returns `None` without calling `take` if the segment has no usable key file.
pub(super) fn read(
    disk: &dyn Disk,
    info: &SegmentInfo,
    mut take: impl FnMut(Record) -> Result<(), StorageError>,
) -> Result<Option<Arc<OpenSegment>>, StorageError> {
    let name = names::key_file(info.generation);
    let raw = match read_raw(disk, &name) {
        Err(error) if error.cause.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.unwrap_or_default(),
    };
    let Some((blocks, mut fields)) = check(&raw, info) else {
        tracing::debug!(name, "removing a corrupt key index file");
        let _ = disk.remove(&name);
        return Ok(None);
    };
    let file = open_whole(disk, &info.name(), info.bytes)?;
    let mut start = [0; HEADER_BYTES as usize];
    file.read_at(0, &mut start)?;
    if !segment::is_header(&start) {
        // The segment reader distinguishes corruption from a different format version.
        return Ok(None);
    }
    while let Some((parts, len)) = take_record(&mut fields) {
        take(Record::without_value(parts, len))?;
    }
    let info = *info;
    Ok(Some(Arc::new(OpenSegment {
        info,
        file: file.into(),
        blocks,
    })))
}

/// Reads and decodes the file. Returns no bytes if it is not a valid block.
fn read_raw(disk: &dyn Disk, name: &str) -> Result<Vec<u8>, DiskError> {
    let file = disk.open(name)?;
    let (mut block, mut raw) = (
        vec![0; file.len()?.min(2 * KEY_FILE_BYTES_MAX) as usize],
        Vec::new(),
    );
    file.read_at(0, &mut block)?;
    Ok(read_block(&block, &mut raw).map(|()| raw).unwrap_or_default())
}

/// Returns the block positions and record bytes, or `None` if they are incomplete or belong to another segment.
fn check<'a>(raw: &'a [u8], info: &SegmentInfo) -> Option<(Box<[BlockLocation]>, FieldReader<'a>)> {
    let mut fields = FieldReader(raw.strip_prefix(&header(info)[..])?);
    let count = fields.varint().filter(|count| *count > 0)?;
    let take_block = |_| {
        Some(BlockLocation {
            main: fields.varint()?.try_into().ok()?,
            sub: fields.varint()?.try_into().ok()?,
            len: fields.varint().filter(|len| *len < info.bytes)?.try_into().ok()?,
            offset: fields.varint()?,
        })
    };
    let blocks = (0..count).map(take_block).collect::<Option<_>>()?;
    let mut rest = fields;
    (0..info.counts.records).try_for_each(|_| take_record(&mut rest).map(drop))?;
    rest.is_done().then_some((blocks, fields))
}

/// The fields of the next record, and its length in the segment.
fn take_record<'a>(fields: &mut FieldReader<'a>) -> Option<(RecordParts<'a>, u32)> {
    let stored = StoredRecord::take(fields).filter(|stored| !stored.encoded.is_empty())?;
    let parts = RecordParts {
        main: Revision(stored.main),
        sub: stored.sub,
        create_revision: Revision(stored.create),
        version: stored.version,
        lease: LeaseId(stored.lease),
        tombstone: stored.is_tombstone,
        key: stored.encoded,
        value: &[],
    };
    Some((parts, fields.varint()?.try_into().ok()?))
}
