//! Reads and writes snapshot files, and restores a member's data from them.
//!
//! [`etcd`] is etcd's format; Almadia's own is the store's archive. [`SnapshotFile`] opens a file of either format, and
//! [`etcd_directory`] converts an etcd data directory. Both write to a caller-provided disk, and print nothing.

pub mod etcd;
pub mod etcd_directory;
mod file;
mod input;
mod packing;
mod reader;
mod space;

pub use file::{FileError, SnapshotFile, UnpackProgress, raise_open_files_limit, short_digest};
pub use reader::SnapshotReader;

/// Items that only Almadia's own crates use.
#[doc(hidden)]
pub mod internal {
    pub use crate::etcd::read::records_from;
    pub use crate::input::{
        copy_snapshot, is_stream, newest_snapshot, open_input, open_snapshot, snapshots_in,
    };
    pub use crate::space::{GuardedDisk, SpaceGuard, SpaceReserve, VolumeSpace, check_space};
}
