//! Defines the errors of the log.

use std::sync::Arc;

use almadia_command::LogIndex;
use almadia_disk::DiskError;

/// An error from a WAL operation.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// A disk I/O error. Write failures are permanent; see [`WalError::Stopped`].
    #[error("WAL I/O error: {0}")]
    Disk(Arc<DiskError>),
    /// Acknowledged data is corrupt. The member must not reuse this directory, because it could vote while missing
    /// acknowledged entries. It may rejoin as a learner once the directory is wiped.
    #[error(
        "the WAL is corrupt: {file} at byte {offset}: {what}. Do not reuse this data directory: replace the member, or restore a backup if the cluster has no other member"
    )]
    Damaged {
        /// Path of the segment, relative to the data directory.
        file: String,
        /// The position in the segment.
        offset: u64,
        /// Description of the corruption.
        what: &'static str,
    },
    /// The segment was written in a newer, unsupported format.
    #[error(
        "{file} has WAL format version {version}, but this release supports only versions up to {known}; run a newer release"
    )]
    NewerFormat {
        /// Path of the segment.
        file: String,
        /// The segment's format version.
        version: u32,
        /// The newest format that this release reads.
        known: u32,
    },
    /// The entry has been purged; only a snapshot contains its effect.
    #[error("log entry {index} has been purged; the first available entry is {first}")]
    Purged {
        /// The requested entry.
        index: LogIndex,
        /// The first entry of the log.
        first: LogIndex,
    },
    /// A write or sync has failed before. The state on disk is unknown until a restart.
    #[error("the WAL accepts no writes after an earlier failure; check the disk and restart the member: {0}")]
    Stopped(Arc<WalError>),
    /// The log was closed.
    #[error("the WAL is closed because the member is shutting down")]
    Closed,
}

impl From<DiskError> for WalError {
    fn from(error: DiskError) -> Self {
        WalError::Disk(Arc::new(error))
    }
}
