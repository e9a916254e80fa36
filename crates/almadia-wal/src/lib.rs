//! Makes entries, votes and truncations durable, in order, with one sync per group.
//!
//! [`Wal`] is the handle that the consensus library's storage calls. [`Writer`] does the file work; [`spawn_thread`]
//! drives it, or the simulator step by step. Everything acknowledged has been synced. After a failed write or sync
//! nothing is retried: the log calls [`Options::on_fatal`], and every later call fails.
//!
//! This crate does not interpret entries, has no clock and no randomness of its own, and does not decide what may be
//! purged. `docs/internals/log.md` describes the bytes on disk.

mod bit_repair;
mod commit_file;
mod error;
mod format;
mod log;
mod open;
mod options;
mod positions;
mod recover;
mod released;
mod segment;
mod segment_pool;
mod tail;
mod thread;
mod types;
mod verify;
mod wal;
mod writer;

pub use error::WalError;
pub use options::{Counters, GroupStats, Observer, Options};
pub use recover::{RecoveredLog, RepairedBit, TornTail};
pub use segment_pool::SegmentPool;
pub use thread::{WalThread, spawn_thread};
pub use types::{CompletionCallback, Entry, EntryKind, LogId, Vote};
pub use wal::Wal;
pub use writer::Writer;

#[doc(hidden)]
pub use released::*;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::segment_pool::{erase_sealed, lost_segment, seal};
    pub use crate::verify::verify_segments;
}

#[cfg(test)]
mod tests;
