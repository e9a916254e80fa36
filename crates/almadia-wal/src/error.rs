//! Defines the errors of the log.

use std::sync::Arc;

use almadia_command::LogIndex;
use almadia_disk::DiskError;

/// Why the log could not do what the caller asked.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// The disk failed. After a failed write this is final, see [`WalError::Stopped`].
    #[error("the log's disk failed: {0}")]
    Disk(Arc<DiskError>),
    /// Acknowledged bytes have changed. The member must not continue with this directory: it could vote without entries that it has
    /// acknowledged. After wiping the directory, it may join again as a learner.
    #[error(
        "the log is damaged: {file} at byte {offset}: {what}; acknowledged data is lost, do not reuse this directory"
    )]
    Damaged {
        /// The segment, below the data directory.
        file: String,
        /// The position in the segment.
        offset: u64,
        /// The defect found there.
        what: &'static str,
    },
    /// Written by a newer release.
    #[error("{file} has log format {version}, this release reads up to {known}")]
    NewerFormat {
        /// The segment.
        file: String,
        /// Its format.
        version: u32,
        /// The newest format that this release reads.
        known: u32,
    },
    /// The entry has been purged; only a snapshot contains its effect.
    #[error("entry {index} is purged, the log begins at {first}")]
    Purged {
        /// The requested entry.
        index: LogIndex,
        /// The first entry of the log.
        first: LogIndex,
    },
    /// A write or sync has failed before. The state on disk is unknown until a restart.
    #[error("the log has stopped: {0}")]
    Stopped(Arc<WalError>),
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

impl From<DiskError> for WalError {
    fn from(error: DiskError) -> Self {
        WalError::Disk(Arc::new(error))
    }
}
