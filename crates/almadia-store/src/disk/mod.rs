//! Persists the store as immutable segments and a manifest that lists them.
//!
//! A checkpoint writes only the revisions since the last one. Files are never changed in place, so after a crash or a
//! disk error the old or the new state is complete. `docs/internals/segments.md` describes the format and the rules.
//! The member's storage thread decides when to call this module. The module uses no clock and no randomness, and starts
//! threads only to load, if its options allow it.

mod archive;
mod archive_records;
mod batch;
mod block;
mod checkpoint;
pub(crate) mod checkpoint_files;
mod commit;
mod defragment;
mod disk_store;
mod error;
mod fields;
mod footprint;
mod foreign;
mod full_volume;
mod garbage;
mod inspect;
mod key_file;
mod load;
mod lookup;
pub(crate) mod lost_files;
mod manifest;
mod names;
mod open;
mod repair;
mod replay;
mod reserve;
pub(crate) mod retained;
mod rewrite;
mod segment;
mod segment_reader;
mod segment_writer;
mod snapshot_sink;
mod snapshot_source;

pub use archive::{Archive, ArchiveSource, RestoreOverrides, is_archive};
pub use checkpoint::CheckpointResult;
pub use disk_store::{DiskStore, Options};
pub use error::{Damage, StorageError};
pub use footprint::DiskDemand;
pub(crate) use footprint::DiskFootprint;
pub use foreign::ForeignState;
pub use inspect::Summary;
pub(crate) use lookup::{RecordCursor, SegmentSet};
pub use manifest::MANIFEST_BYTES_MAX;
pub use repair::ScrubResult;
pub use replay::{ReplayTarget, ReplayedChange};
pub(crate) use retained::RetainedHistory;
pub use retained::{HistoryChunk, HistoryChunkRequest, RetainedUsage};
pub use snapshot_sink::{SnapshotSink, SpaceShortage};
pub use snapshot_source::{SnapshotFile, SnapshotSource};

#[doc(hidden)]
pub use self::{
    DiskStore as Keeper, ReplayedChange as Replayed, RestoreOverrides as Beginning, ScrubResult as Scrubbed,
    StorageError as KeeperError,
};

#[doc(hidden)]
pub use self::CheckpointResult as CheckpointDone;
