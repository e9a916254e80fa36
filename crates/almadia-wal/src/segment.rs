//! Names, creates and reads segment files.
//!
//! Frames are not interpreted here.

use std::fmt;
use std::sync::Arc;

use almadia_disk::{Disk, DiskError, DiskFile};
use bytes::Bytes;

use crate::WalError;
use crate::format::{BLOCK_BYTES, Frame, HEADER_BYTES};

/// The log's directory below the data directory.
pub(crate) const DIRECTORY: &str = "wal";

/// Write size for zero-filling a spare.
const FILL_BYTES: usize = 256 * 1024;

/// A file that is part of the log.
pub(crate) struct Segment {
    pub sequence: u64,
    pub name: String,
    /// Length in bytes, a multiple of the block size.
    pub bytes: u64,
    pub salt: u64,
    pub file: Arc<dyn DiskFile>,
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// A preallocated file that is ready to become a segment. It contains zeros or stale data.
pub(crate) struct PreallocatedSegment {
    pub name: String,
    pub bytes: u64,
    pub file: Arc<dyn DiskFile>,
}

/// Returns a segment's path, such as `wal/0000000000000001.wal`.
pub(crate) fn segment_name(sequence: u64) -> String {
    format!("{DIRECTORY}/{sequence:016}.wal")
}

/// Returns a spare's path, such as `wal/spare-1.wal`.
pub(crate) fn spare_name(number: u64) -> String {
    format!("{DIRECTORY}/spare-{number}.wal")
}

/// Parses the sequence number from a segment's file name.
pub(crate) fn parse_segment(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 16)?;
    digits
        .bytes()
        .all(|digit| digit.is_ascii_digit())
        .then(|| digits.parse().ok())?
}

/// Parses the number from a spare's file name.
pub(crate) fn parse_spare(name: &str) -> Option<u64> {
    name.strip_suffix(".wal")?.strip_prefix("spare-")?.parse().ok()
}

/// A spare segment that is being filled with zeros, so that later writes change no file metadata and are cheap to sync.
pub(crate) struct UnfinishedSpare {
    pub spare: PreallocatedSegment,
    filled_bytes: u64,
}

impl UnfinishedSpare {
    pub(crate) fn create(disk: &dyn Disk, name: String, bytes: u64) -> Result<Self, DiskError> {
        assert!(
            bytes >= 2 * HEADER_BYTES && bytes.is_multiple_of(HEADER_BYTES),
            "a segment is whole blocks"
        );
        let file = Arc::from(disk.create_for_log(&name)?);
        Ok(Self::overwriting(PreallocatedSegment { name, bytes, file }))
    }

    pub(crate) fn overwriting(spare: PreallocatedSegment) -> Self {
        Self {
            spare,
            filled_bytes: 0,
        }
    }

    /// Writes up to `bytes_max` more zeros. Returns true if the spare is complete and durable. Removes it on an error.
    pub(crate) fn fill(&mut self, disk: &dyn Disk, bytes_max: u64) -> Result<bool, DiskError> {
        let PreallocatedSegment { name, bytes, file } = &self.spare;
        let end = self.filled_bytes.saturating_add(bytes_max).min(*bytes);
        let mut fill = || {
            let zeros = vec![0; FILL_BYTES.min((end - self.filled_bytes) as usize)];
            while self.filled_bytes < end {
                let count = zeros.len().min((end - self.filled_bytes) as usize);
                file.write_at(self.filled_bytes, &zeros[..count])?;
                self.filled_bytes += count as u64;
            }
            if end == *bytes {
                file.sync_all()?;
                disk.sync_dir(DIRECTORY)?;
            }
            Ok(end == *bytes)
        };
        // Its space may be needed elsewhere. After a crash, the next start removes it or uses it as a smaller spare.
        fill().inspect_err(|_| drop(disk.remove(name)))
    }
}

/// Creates a spare segment at once.
pub(crate) fn make_spare(
    disk: &dyn Disk,
    name: String,
    bytes: u64,
) -> Result<PreallocatedSegment, DiskError> {
    let mut unfinished = UnfinishedSpare::create(disk, name, bytes)?;
    unfinished.fill(disk, bytes)?;
    Ok(unfinished.spare)
}

impl Segment {
    /// Reads the frame at `offset`. Returns `None` if it is invalid or has another salt. Fails only on I/O errors.
    pub(crate) fn read_frame(&self, offset: u64) -> Result<Option<Frame>, DiskError> {
        let Some(start) = self.read_block(offset)? else {
            return Ok(None);
        };
        let bytes = self.read_claimed(offset, &start)?;
        Ok(bytes.and_then(|bytes| Frame::verify(Bytes::from(bytes), self.salt, offset)))
    }

    /// Reads one block, or returns `None` past the end of the file.
    pub(crate) fn read_block(&self, offset: u64) -> Result<Option<Vec<u8>>, DiskError> {
        if self.bytes.saturating_sub(offset) < BLOCK_BYTES as u64 {
            return Ok(None);
        }
        let mut block = vec![0; BLOCK_BYTES];
        self.file.read_at(offset, &mut block)?;
        Ok(Some(block))
    }

    /// Reads the whole frame whose header is in `start`. Returns `None` if the header is invalid or the length exceeds
    /// the file.
    pub(crate) fn read_claimed(&self, offset: u64, start: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let left = self.bytes - offset;
        let Some(claimed) = Frame::claimed_bytes(start, self.salt).filter(|claimed| *claimed as u64 <= left)
        else {
            return Ok(None);
        };
        let mut bytes = vec![0; claimed];
        bytes[..BLOCK_BYTES].copy_from_slice(start);
        if claimed > BLOCK_BYTES {
            self.file
                .read_at(offset + BLOCK_BYTES as u64, &mut bytes[BLOCK_BYTES..])?;
        }
        Ok(Some(bytes))
    }

    /// Reads a frame that must exist.
    pub(crate) fn read_known_frame(&self, offset: u64, frame_bytes: u32) -> Result<Frame, WalError> {
        let mut bytes = vec![0; frame_bytes as usize];
        self.file.read_at(offset, &mut bytes)?;
        Frame::verify(Bytes::from(bytes), self.salt, offset)
            .ok_or_else(|| self.damaged(offset, "checksum mismatch in previously synced data"))
    }

    /// The position of the next valid frame, from `offset` on.
    pub(crate) fn find_frame(&self, mut offset: u64) -> Result<Option<u64>, DiskError> {
        let mut chunk = vec![0; FILL_BYTES];
        while offset < self.bytes {
            let count = chunk.len().min((self.bytes - offset) as usize);
            self.file.read_at(offset, &mut chunk[..count])?;
            let (blocks, _) = chunk[..count].as_chunks::<BLOCK_BYTES>();
            for (block, at) in blocks.iter().zip((offset..).step_by(BLOCK_BYTES)) {
                if Frame::claimed_bytes(block, self.salt).is_some() && self.read_frame(at)?.is_some() {
                    return Ok(Some(at));
                }
            }
            offset += count as u64;
        }
        Ok(None)
    }

    pub(crate) fn damaged(&self, offset: u64, what: &'static str) -> WalError {
        WalError::Damaged {
            file: self.name.clone(),
            offset,
            what,
        }
    }
}
