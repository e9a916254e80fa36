//! Reads a segment, validating all lengths and checksums.

use almadia_command::planted::Mutant;
use almadia_disk::{Disk, DiskFile};
use std::sync::Arc;

use super::block::{StoredRecord, read_block};
use super::error::{Damage, StorageError};
use super::fields::FieldReader;
use super::lookup::{BlockLocation, OpenSegment};
use super::segment::{FORMAT_VERSION, Footer, HEADER_BYTES, SegmentInfo, SegmentTail, TAIL_BYTES, is_header};

/// Chunk size for verifying the whole file.
const CHECK_BYTES: usize = 256 << 10;

/// Reads a segment from its first block to its last.
#[derive(Debug)]
pub(super) struct SegmentReader {
    file: Box<dyn DiskFile>,
    info: SegmentInfo,
    footer: Footer,
    footer_start: u64,
    /// CRC32C of the footer and tail, used to compute the whole-file checksum.
    end_checksum: u32,
    /// Read progress: the blocks read so far, their checksum, the record count and the last record.
    blocks: Vec<BlockLocation>,
    checksum: u32,
    records: u64,
    last: Option<(i64, u32)>,
    /// A read buffer, reused for each block.
    stored: Vec<u8>,
    raw: Vec<u8>,
}

impl SegmentReader {
    /// Opens a segment and reads its footer.
    pub(super) fn open(disk: &dyn Disk, info: &SegmentInfo) -> Result<Self, StorageError> {
        let name = info.name();
        let file = open_whole(disk, &name, info.bytes)?;
        let newer = |version| newer_or_damaged(file.as_ref(), &name, info, version);
        let SegmentFrame {
            footer,
            footer_start,
            start_checksum,
            end_checksum,
        } = read_footer(file.as_ref(), &name, info.bytes, newer)?;
        if (footer.first, footer.last, footer.counts) != (info.first, info.last, info.counts) {
            return Err(Damage::new(&name, "footer does not match the manifest").into());
        }
        Ok(Self {
            file,
            info: *info,
            blocks: Vec::with_capacity(footer.offsets.len()),
            footer,
            footer_start,
            end_checksum,
            checksum: start_checksum,
            records: 0,
            last: None,
            stored: Vec::new(),
            raw: Vec::new(),
        })
    }

    /// Passes the records of the next block to `take`. After the last block it checks the whole file, and returns false.
    pub(super) fn read_next(
        &mut self,
        mut take: impl FnMut(StoredRecord<'_>) -> Result<(), StorageError>,
    ) -> Result<bool, StorageError> {
        let offsets = &self.footer.offsets[self.blocks.len()..];
        let (offset, next) = (offsets[0], offsets.get(1).copied());
        let len = u32::try_from(next.unwrap_or(self.footer_start) - offset)
            .map_err(|_| self.damaged("block is too large"))?;
        self.stored.resize(len as usize, 0);
        self.file.read_at(offset, &mut self.stored)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &self.stored);
        read_block(&self.stored, &mut self.raw).map_err(|why| self.damaged(why))?;
        let (mut fields, mut first) = (FieldReader(&self.raw), None);
        while !fields.is_done() {
            let stored = StoredRecord::take(&mut fields)
                .ok_or_else(|| self.damaged("block contains a truncated record"))?;
            let (main, sub) = stored.place();
            if self.last.replace((main, sub)) >= self.last
                || !(self.info.first..=self.info.last).contains(&main)
            {
                return Err(self.damaged(format!("the record at revision {main}.{sub} is out of order")));
            }
            first.get_or_insert(BlockLocation {
                main,
                sub,
                len,
                offset,
            });
            self.records += 1;
            take(stored)?;
        }
        self.blocks
            .push(first.ok_or_else(|| self.damaged("empty block"))?);
        if next.is_none() {
            self.check_whole()?;
        }
        Ok(next.is_some())
    }

    /// Keeps the file open for lookups. All blocks must have been read.
    pub(super) fn into_open(self) -> Arc<OpenSegment> {
        Arc::new(OpenSegment {
            info: self.info,
            file: self.file.into(),
            blocks: self.blocks.into(),
        })
    }

    fn check_whole(&self) -> Result<(), StorageError> {
        let end_len = (self.info.bytes - self.footer_start) as usize;
        if differs(
            crc32c::crc32c_combine(self.checksum, self.end_checksum, end_len),
            self.info.checksum,
        ) {
            return Err(self.damaged("file checksum mismatch"));
        }
        if self.records != self.info.counts.records {
            return Err(self.damaged("record count does not match the footer"));
        }
        Ok(())
    }

    fn damaged(&self, why: impl Into<String>) -> StorageError {
        Damage::new(&self.info.name(), why).into()
    }
}

/// What surrounds the blocks of a segment.
pub(super) struct SegmentFrame {
    pub(super) footer: Footer,
    pub(super) footer_start: u64,
    /// CRC32C of the header, and of the footer with the tail.
    start_checksum: u32,
    end_checksum: u32,
}

/// Reads and checks header, footer and tail. `newer` returns the error for a later format version.
pub(super) fn read_footer(
    file: &dyn DiskFile,
    name: &str,
    bytes: u64,
    newer: impl FnOnce(u32) -> StorageError,
) -> Result<SegmentFrame, StorageError> {
    let damaged = |why: &str| StorageError::from(Damage::new(name, why));
    if bytes < HEADER_BYTES + TAIL_BYTES as u64 {
        return Err(damaged("file is too short to be a segment"));
    }
    let mut tail_bytes = [0; TAIL_BYTES];
    let tail_start = bytes - TAIL_BYTES as u64;
    file.read_at(tail_start, &mut tail_bytes)?;
    let tail = SegmentTail::decode(&tail_bytes).ok_or_else(|| damaged("invalid segment trailer"))?;
    if tail.version > FORMAT_VERSION {
        return Err(newer(tail.version));
    }
    let mut start_bytes = [0; HEADER_BYTES as usize];
    file.read_at(0, &mut start_bytes)?;
    if !is_header(&start_bytes) {
        return Err(damaged("invalid segment header"));
    }
    let footer_len = u64::from(tail.footer_len);
    let footer_start = tail_start
        .checked_sub(footer_len)
        .filter(|start| *start > HEADER_BYTES)
        .ok_or_else(|| damaged("invalid footer length"))?;
    let mut end = vec![0; (bytes - footer_start) as usize];
    file.read_at(footer_start, &mut end)?;
    let footer =
        Footer::decode(&end[..footer_len as usize], footer_start).ok_or_else(|| damaged("invalid footer"))?;
    Ok(SegmentFrame {
        footer,
        footer_start,
        start_checksum: crc32c::crc32c(&start_bytes),
        end_checksum: crc32c::crc32c(&end),
    })
}

/// Opens a file that must be `bytes` long. A missing file is reported as corruption, not as a disk error.
pub(super) fn open_whole(disk: &dyn Disk, name: &str, bytes: u64) -> Result<Box<dyn DiskFile>, StorageError> {
    let file = match disk.open(name) {
        Err(error) if error.cause.kind() == std::io::ErrorKind::NotFound => {
            return Err(Damage::new(name, "the file is missing").into());
        }
        opened => opened?,
    };
    let len = file.len()?;
    if len == bytes {
        Ok(file)
    } else {
        Err(Damage::new(name, format!("file size is {len} bytes, expected {bytes}")).into())
    }
}

/// CRC32C of a file's first `bytes` bytes.
pub(super) fn file_checksum(file: &dyn DiskFile, bytes: u64) -> Result<u32, StorageError> {
    let mut buffer = vec![0; CHECK_BYTES.min(bytes as usize)];
    let (mut checksum, mut at) = (0, 0);
    while at < bytes {
        let len = (bytes - at).min(CHECK_BYTES as u64) as usize;
        file.read_at(at, &mut buffer[..len])?;
        checksum = crc32c::crc32c_append(checksum, &buffer[..len]);
        at += len as u64;
    }
    Ok(checksum)
}

/// Checks a segment's file against its manifest without decoding it.
pub(super) fn verify_file(disk: &dyn Disk, name: &str, info: &SegmentInfo) -> Result<(), StorageError> {
    let file = open_whole(disk, name, info.bytes)?;
    if differs(file_checksum(file.as_ref(), info.bytes)?, info.checksum) {
        Err(Damage::new(name, "file checksum mismatch").into())
    } else {
        Ok(())
    }
}

pub(super) fn differs(found: u32, wanted: u32) -> bool {
    found != wanted && !Mutant::ChecksumIgnored.is_planted()
}

/// Reports a newer format version only if the whole file matches its manifest, and corruption otherwise.
fn newer_or_damaged(file: &dyn DiskFile, name: &str, info: &SegmentInfo, version: u32) -> StorageError {
    match file_checksum(file, info.bytes) {
        Ok(checksum) if checksum == info.checksum => StorageError::Newer {
            name: name.to_owned(),
            version,
            known: FORMAT_VERSION,
        },
        Ok(_) => Damage::new(name, "file checksum mismatch").into(),
        Err(error) => error,
    }
}
