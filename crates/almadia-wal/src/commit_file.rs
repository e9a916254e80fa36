//! Stores the commit index in `wal/COMMITTED` while the log is idle.
//!
//! A frame's commit hint covers only earlier entries, so this file covers the last ones. It is overwritten in place and
//! synced only on close: it survives a process crash, but may be stale, torn or missing after a power loss. No
//! acknowledgement depends on it, so errors are not fatal, and recovery falls back to the hint in the frames.

use almadia_command::planted::Mutant;
use almadia_disk::{Disk, DiskError, DiskFile};
use bytes::{Buf, BufMut};

use crate::log::LogState;
use crate::segment::DIRECTORY;
use crate::types::LogId;

pub(crate) const COMMIT_FILE: &str = "wal/COMMITTED";

const MAGIC: [u8; 4] = *b"AWC1";

/// Size of the record: magic, salt of the newest segment, term, index and CRC32C.
const RECORD_BYTES: usize = 32;

/// Writes the commit file.
#[derive(Default)]
pub(crate) struct CommitFile {
    /// Opened on the first write, so that startup needs no free space.
    file: Option<Box<dyn DiskFile>>,
    /// The hint of the last write attempt. A failed write is not retried until there is a newer hint.
    pub attempted: Option<LogId>,
    pub needs_sync: bool,
}

impl CommitFile {
    /// Writes the hint without a sync. `salt` ties the file to this log.
    pub(crate) fn write(&mut self, disk: &dyn Disk, salt: u64, committed: LogId) {
        self.attempted = Some(committed);
        if Mutant::LastCommitForgotten.is_planted() {
            return;
        }
        if self.file.is_none() {
            self.file = disk.open(COMMIT_FILE).or_else(|_| disk.create(COMMIT_FILE)).ok();
        }
        if let Some(file) = &self.file {
            self.needs_sync |= file.write_at(0, &encode(salt, committed)).is_ok();
        }
    }

    /// Makes the last write durable.
    pub(crate) fn sync(&mut self, disk: &dyn Disk) {
        if std::mem::take(&mut self.needs_sync)
            && let Some(file) = &self.file
        {
            let _: Result<(), DiskError> = file.sync_all().and_then(|()| disk.sync_dir(DIRECTORY));
        }
    }
}

/// Reads the hint, if it was written by this log and names an entry that the log still has.
pub(crate) fn read(disk: &dyn Disk, log: &LogState) -> Option<LogId> {
    let mut record = [0; RECORD_BYTES];
    disk.open(COMMIT_FILE).ok()?.read_at(0, &mut record).ok()?;
    let mut fields = &record[MAGIC.len()..];
    let salt = fields.get_u64_le();
    let committed = LogId {
        term: fields.get_u64_le().into(),
        index: fields.get_u64_le().into(),
    };
    let is_valid = record == encode(salt, committed)
        && log.segments.iter().any(|segment| segment.salt == salt)
        && log.log_id_at(committed.index) == Some(committed);
    is_valid.then_some(committed)
}

fn encode(salt: u64, committed: LogId) -> [u8; RECORD_BYTES] {
    let mut record = [0; RECORD_BYTES];
    let (content, checksum) = record.split_at_mut(RECORD_BYTES - size_of::<u32>());
    let mut fields = &mut *content;
    fields.put_slice(&MAGIC);
    fields.put_u64_le(salt);
    fields.put_u64_le(committed.term.get());
    fields.put_u64_le(committed.index.get());
    checksum.copy_from_slice(&crc32c::crc32c(content).to_le_bytes());
    record
}
