//! Defines the settings and the statistics of the log.

use crate::WalError;

const MIB: u64 = 1024 * 1024;

/// Settings of a log. The defaults are for production.
pub struct Options {
    /// Initial segment size, which keeps an idle member small. Must be a multiple of 4 KiB and at least 8 KiB.
    pub segment_bytes_min: u64,
    /// Maximum segment size. Sizes double until they reach it.
    pub segment_bytes_max: u64,
    /// Maximum frame size. A larger group is written and synced in several frames. This bounds the write buffer, except
    /// for a single larger entry.
    pub frame_bytes_max: usize,
    /// Maximum size of the in-memory tail. Unsynced entries are kept even above this limit.
    pub tail_bytes_max: usize,
    /// Minimum number of spare (preallocated) segments. If none is available, the writer creates one inline.
    pub spares_min: usize,
    /// Maximum number of purged segments kept for reuse while the disk has plenty of space. Reuse avoids writing each
    /// byte twice, first as a zero. No spares are created to reach this number.
    pub spares_kept_max: usize,
    /// Generates each segment's salt. It must not repeat within a directory: random in production, from a seed in the
    /// simulator. It distinguishes new bytes from the earlier contents of a recycled segment.
    pub life: Box<dyn FnMut() -> u64 + Send>,
    /// Called once on a write or sync failure, before pending calls fail. In production it logs and aborts.
    pub on_fatal: Box<dyn FnMut(&WalError) + Send>,
    /// Receives the statistics of each group.
    pub observer: Box<dyn Observer>,
}

impl Options {
    /// Creates default options from the two required callbacks.
    pub fn new(life: Box<dyn FnMut() -> u64 + Send>, on_fatal: Box<dyn FnMut(&WalError) + Send>) -> Self {
        Self {
            segment_bytes_min: 4 * MIB,
            // Every member pays for two spares and the rest of the newest segment, however small it is. Larger segments would only save
            // some of the three syncs at the start of each segment.
            segment_bytes_max: 16 * MIB,
            frame_bytes_max: MIB as usize,
            tail_bytes_max: 8 * MIB as usize,
            spares_min: 2,
            // About what a checkpoint after 64 MiB of log frees at once.
            spares_kept_max: 6,
            life,
            on_fatal,
            observer: Box::new(NoObserver),
        }
    }
}

/// Metrics callbacks, invoked on the writer thread. The log has no clock, so the observer must do its own timing.
pub trait Observer: Send {
    /// Called before a frame is written.
    fn write_begins(&mut self) {}
    /// Called after a frame is written and before it is synced.
    fn sync_begins(&mut self) {}
    /// Called when a spare becomes a segment. The storage thread should then call [`crate::Wal::prepare_spares`].
    fn segment_begins(&mut self) {}
    /// Called after a frame is synced and before its completion callbacks run.
    fn group_ends(&mut self, group: GroupStats) {
        let _ = group;
    }
}

struct NoObserver;

impl Observer for NoObserver {}

/// Statistics for one group, which is written and synced together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupStats {
    /// Number of entries in the group.
    pub entries: u64,
    /// Bytes written, with padding.
    pub bytes: u64,
    /// Number of calls that the group completes.
    pub calls: u64,
}

/// Totals since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Number of groups, each with one sync. A rotation adds two more syncs.
    pub groups: u64,
    /// Number of entries written.
    pub entries: u64,
    /// Bytes written, with padding, without segment headers.
    pub bytes: u64,
    /// Number of segment rotations.
    pub rotations: u64,
    /// Rotations that found no spare and had to make one in the hot path.
    pub spares_missed: u64,
}
