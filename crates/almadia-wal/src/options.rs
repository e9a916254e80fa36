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
    /// Bytes of the log that are kept in memory. Entries that are not synced yet stay in any case.
    pub tail_bytes_max: usize,
    /// The number of segments kept ready. If there is none, the writer makes one itself.
    pub spares_min: usize,
    /// Maximum number of purged segments kept for reuse while the disk has plenty of space. Reuse avoids writing each
    /// byte twice, first as a zero. No spares are created to reach this number.
    pub spares_kept_max: usize,
    /// Generates each segment's salt. It must not repeat within a directory: random in production, from a seed in the simulator. It
    /// distinguishes new bytes from the earlier contents of a recycled segment.
    pub life: Box<dyn FnMut() -> u64 + Send>,
    /// Called once when a write or sync has failed, before the waiting calls get their errors. In production it logs and aborts.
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

/// Observes the writer, on its thread: for metrics. The log has no clock, so an observer that needs durations reads the time in these
/// calls.
pub trait Observer: Send {
    /// A frame is about to be written.
    fn write_begins(&mut self) {}
    /// The frame is written, and the sync starts.
    fn sync_begins(&mut self) {}
    /// Called when a spare becomes a segment. The storage thread should then call [`crate::Wal::prepare_spares`].
    fn segment_begins(&mut self) {}
    /// The frame is synced; the waiting calls return next.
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
    /// Segments started.
    pub rotations: u64,
    /// Rotations that found no spare and had to make one in the hot path.
    pub spares_missed: u64,
}
