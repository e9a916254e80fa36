//! Reads, writes, syncs and renames files, on a real disk or in memory.
//!
//! Names are relative to the disk's root and separated by `/` (`wal/0000000000000001.wal`). All calls block, so they
//! are made only on the WAL and storage threads and at startup. The in-memory disk can lose unsynced data and inject
//! errors, for tests. Contents are never interpreted here.

mod direct;
mod directories;
mod memory;
mod open_files;
mod plan;
mod real;
mod released;
mod split;

use std::fmt::Debug;
use std::io;

pub use directories::{create_directories, sync_parent};
pub use memory::{Failure, Fault, MemDisk, Operation, PowerLossMode, Recording, Replay};
pub use open_files::raise_open_files_limit;
pub use real::RealDisk;
pub use split::SplitDisk;

#[doc(hidden)]
pub use released::*;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::plan::{VolumePlan, or_unlimited};

    /// The device and inode numbers of a file. Some file systems keep them stable only while the file is open.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct FileId(pub(crate) u64, pub(crate) u64);
}

/// A disk error, with the failed action, the file and the cause.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {name}: {cause}")]
pub struct DiskError {
    /// The action that failed: "write", "sync", "rename to …".
    pub action: &'static str,
    /// The file or directory.
    pub name: String,
    /// The operating system's error.
    #[source]
    pub cause: io::Error,
}

/// Space on the volume, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes available to this process.
    pub free_bytes: u64,
    /// Total size of the volume.
    pub total_bytes: u64,
}

/// A directory tree, shared by the threads of one member.
pub trait Disk: Send + Sync + Debug {
    /// Creates an empty file for reading and writing. Fails if it already exists.
    fn create(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError>;
    /// Like [`Disk::create`], but optimized for a log file, which is mostly written in whole blocks and rarely read.
    fn create_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.create(name)
    }
    /// Like [`Disk::open`], but optimized for a log file.
    fn open_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.open(name)
    }
    /// Creates a directory and its parents. Succeeds if it already exists.
    fn create_dir(&self, name: &str) -> Result<(), DiskError>;
    /// Returns the sorted file names in a directory, or nothing if it does not exist. `""` is the root.
    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError>;
    /// Renames a file and replaces an existing one. Durable after [`Disk::sync_dir`] of the directory.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Creates a hard link. Fails if `to` exists.
    fn link(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes a file.
    fn remove(&self, name: &str) -> Result<(), DiskError>;
    /// Makes all changes to a directory's entries durable.
    fn sync_dir(&self, dir: &str) -> Result<(), DiskError>;
    /// Returns the volume's space. A volume of unknown size reports more than any threshold.
    fn space(&self) -> Result<Space, DiskError>;

    /// Returns the space on the WAL volume, or `None` if the WAL is not on a separate volume.
    fn separate_wal_space(&self) -> Option<Result<Space, DiskError>> {
        None
    }

    /// Returns the space on the volume that contains the `wal` directory.
    fn wal_space(&self) -> Result<Space, DiskError> {
        self.separate_wal_space().unwrap_or_else(|| self.space())
    }

    /// Returns true if `name` certainly does not exist, or names another file than `open`. For `""`, the open file is the
    /// disk's root. An I/O error proves neither.
    #[doc(hidden)]
    fn has_lost(&self, _name: &str, _open: Option<&dyn DiskFile>) -> bool {
        false
    }
}

/// An open file. Offsets are explicit: there is no cursor.
pub trait DiskFile: Send + Sync + Debug {
    /// Length in bytes.
    fn len(&self) -> Result<u64, DiskError>;
    /// True when the file is empty.
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }
    /// Fills the whole buffer from `offset`. Fails if the file is too short.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError>;
    /// Like [`DiskFile::read_at`], but returns false instead of blocking on the device, leaving the buffer unspecified.
    fn read_cached_at(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }
    /// Starts reading this range into the page cache in the background. Returns false if that is unsupported.
    fn prefetch(&self, _offset: u64, _len: u64) -> bool {
        false
    }

    /// Writes all bytes at `offset`, growing the file where needed.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Hints that this range was appended to a large file. Incremental writeback prevents the final sync from
    /// saturating the device and delaying the WAL. It provides no durability guarantee.
    fn start_writeback(&self, _appended: std::ops::Range<u64>) {}
    /// Makes the written bytes durable (`fdatasync`).
    fn sync_data(&self) -> Result<(), DiskError>;
    /// Makes bytes and length durable (`fsync`).
    fn sync_all(&self) -> Result<(), DiskError>;
    /// Truncates or grows the file.
    fn set_len(&self, len: u64) -> Result<(), DiskError>;
    /// Identifies the file independently of its name, if possible.
    #[doc(hidden)]
    fn id(&self) -> Option<internal::FileId> {
        None
    }
}

/// Returns whether a name stays below the root: normal components separated by single slashes, or `""` for the root.
fn is_inside(name: &str) -> bool {
    name.is_empty() || name.split('/').all(|part| !matches!(part, "" | "." | "..")) && !name.contains('\0')
}
