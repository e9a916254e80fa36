//! Converts between a store and etcd's snapshot, which is etcd's database file.
//!
//! `docs/internals/migration.md` lists the buckets. The SHA-256 that may follow the file is left to the caller.

mod bbolt;
mod directory;
pub(crate) mod read;
mod status;
#[cfg(test)]
mod tests;
mod write;

pub use directory::{DirectoryError, EtcdMembership};
pub use read::{EtcdSnapshot, record_of};
pub use status::FileStatus;
pub use write::Export;

use almadia_command::{AlarmKind, MemberId, Revision};
use almadia_store::{Alarm, Position};
use bytes::Buf;
use std::io;

const KEYS: &str = "key";
const META: &str = "meta";
const LEASES: &str = "lease";
const ALARMS: &str = "alarm";
const AUTH: &str = "auth";
const USERS: &str = "authUsers";
const ROLES: &str = "authRoles";

const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";
const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
const STORAGE_VERSION: &[u8] = b"storageVersion";
/// An Almadia-specific key, ignored by etcd, that holds a revision and the hash of the history up to it.
const HISTORY_HASH: &[u8] = b"almadiaHash";
/// An Almadia-specific key that holds an encoded `QuotaList`.
const QUOTAS: &[u8] = b"almadiaQuotas";

/// The upper half of the member id in a [`cut_over_alarm`].
const CUT_OVER_MARK: u64 = 0xa13a_d1a0;

/// An error from reading an etcd snapshot.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file ends before its last page.
    #[error("the etcd snapshot is truncated; save or copy it again")]
    Cut,
    /// Pages or entries are inconsistent.
    #[error("the etcd snapshot is damaged: {0}")]
    Damaged(String),
    /// The file is a bbolt database of another program.
    #[error("the file is a bbolt database but not an etcd snapshot: it has no bucket \"{0}\"")]
    NotEtcd(&'static str),
    /// The format version is not supported by this release.
    #[error("unsupported {0}; this release reads snapshots from etcd 3.4 to 3.7")]
    Unsupported(String),
    /// An I/O error occurred.
    #[error("failed to read the etcd snapshot: {0}")]
    Io(io::Error),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Cut,
            _ => Self::Io(error),
        }
    }
}

/// Whether a file that begins with these bytes is a bbolt database.
pub fn is_bbolt(beginning: &[u8]) -> bool {
    beginning
        .get(bbolt::HEADER_BYTES..)
        .is_some_and(|meta| meta.starts_with(&bbolt::MAGIC.to_le_bytes()))
}

/// Returns the alarm that blocks writes to an import's source. NOSPACE would still allow deletes and lease expiry.
pub fn cut_over_alarm(importer: u64) -> Alarm {
    Alarm {
        kind: AlarmKind::Corrupt as i32,
        member: MemberId(CUT_OVER_MARK << 32 | importer & u64::from(u32::MAX)),
    }
}

/// Returns true if an importer raised this alarm, in which case it does not indicate corruption.
pub fn is_cut_over(alarm: Alarm) -> bool {
    alarm == cut_over_alarm(alarm.member.0)
}

fn damaged(why: impl Into<String>) -> ReadError {
    ReadError::Damaged(why.into())
}

fn encode_position((revision, sub): Position, is_tombstone: bool) -> Vec<u8> {
    let mark: &[u8] = if is_tombstone { b"t" } else { b"" };
    [
        &revision.0.to_be_bytes()[..],
        b"_",
        &u64::from(sub).to_be_bytes(),
        mark,
    ]
    .concat()
}

fn decode_position(mut bytes: &[u8]) -> Result<(Position, bool), ReadError> {
    match (
        bytes.try_get_i64(),
        bytes.try_get_u8(),
        bytes.try_get_u32(),
        bytes.try_get_u32(),
        bytes,
    ) {
        (Ok(revision @ 0..), Ok(b'_'), Ok(0), Ok(sub), mark @ (b"" | b"t")) => {
            Ok(((Revision(revision), sub), mark == b"t"))
        }
        _ => Err(damaged("a revision is invalid")),
    }
}
