//! Limits what clients may write between two checks of the free space.
//!
//! The write gate closes only after a check. A fast writer or one large command could by then have taken the space of
//! the checkpoint that frees the volume.

use almadia_command::planted::Mutant;
use almadia_command::{Command, Kind};
use almadia_store::{Growth, View};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A deletion whose tombstones are no larger is admitted even without free space.
const SMALL_COMMAND_BYTES: u64 = 64 * 1024;

/// An entry needs space in the WAL, in a segment, and for the tombstones of its keys. The fourth part covers the commands
/// that were in flight at the last check.
const ENTRY_FACTOR: u64 = 4;

/// The padding that a batch may add to the WAL.
const BATCH_PADDING_BYTES: u64 = 4096;

/// Maximum pause after a batch. Larger batches exceed the rate instead of timing out.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The limits that the maintenance task sets and that proposers check.
#[derive(Debug)]
pub(crate) struct DiskAllowance {
    /// The space that commands may still consume until the next check.
    remaining_bytes: AtomicU64,
    /// The space for the tombstones of one command.
    tombstone_bytes_max: AtomicU64,
    /// The maximum growth of the log, or 0 if it is unlimited.
    log_bytes_per_second: AtomicU64,
    /// The time at which that rate covers the batches so far.
    paced_until: Mutex<Option<Instant>>,
}

impl Default for DiskAllowance {
    fn default() -> Self {
        Self {
            remaining_bytes: u64::MAX.into(),
            tombstone_bytes_max: u64::MAX.into(),
            log_bytes_per_second: 0.into(),
            paced_until: Mutex::default(),
        }
    }
}

impl DiskAllowance {
    pub(crate) fn renew(&self, remaining_bytes: u64, tombstone_bytes_max: u64) {
        self.remaining_bytes.store(remaining_bytes, Ordering::Relaxed);
        self.tombstone_bytes_max
            .store(tombstone_bytes_max.max(SMALL_COMMAND_BYTES), Ordering::Relaxed);
    }

    /// Charges a command that stores data. Returns false if the command does not fit.
    pub(crate) fn take(&self, entry_bytes: u64, copied_bytes: u64) -> bool {
        let charge = |remaining: u64| {
            remaining
                .checked_sub(copied_bytes)?
                .checked_sub(ENTRY_FACTOR * entry_bytes)
        };
        self.remaining_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, charge)
            .is_ok()
    }

    pub(crate) fn tombstone_bytes_max(&self) -> u64 {
        self.tombstone_bytes_max.load(Ordering::Relaxed)
    }

    /// Whether the tombstones of a client's command cannot be written. A compaction at its revision would keep them for
    /// watches, and would therefore free nothing.
    pub(crate) fn deletes_too_much(&self, command: &Command, growth: Growth, view: &View) -> bool {
        let bytes_max = self.tombstone_bytes_max();
        let is_expiry =
            matches!(&command.kind, Some(Kind::LeaseRevoke(revoke)) if revoke.expired_in_term != 0);
        growth.disk_bytes > bytes_max
            && !is_expiry
            && !Mutant::TombstonesDoNotFit.is_planted()
            && view.range_deletion_bytes(command) > bytes_max
    }

    /// Whether only a new revision can free the volume: the tombstones of the compacted revision are not written, and no
    /// key is left to delete. One small put is then admitted, so that the next compaction can pass them.
    pub(crate) fn needs_revision(growth: Growth, view: &View) -> bool {
        view.sizes().keys == 0
            && view.compacted() == view.revision()
            && growth.disk_bytes <= SMALL_COMMAND_BYTES
            && view.disk_demand().unsaved_tombstone_bytes > 0
    }

    /// Sets the maximum growth of the log. Returns true if it was unlimited.
    pub(crate) fn limit_log_rate(&self, bytes_per_second: Option<u64>) -> bool {
        self.log_bytes_per_second
            .swap(bytes_per_second.unwrap_or(0), Ordering::Relaxed)
            == 0
    }

    /// Charges a batch to the rate of the log. Returns the time before which the caller must send no other, if any.
    pub(crate) fn pace(&self, batch_bytes: u64) -> Option<Instant> {
        let rate = self.log_bytes_per_second.load(Ordering::Relaxed);
        let micros = (batch_bytes + BATCH_PADDING_BYTES)
            .saturating_mul(1_000_000)
            .checked_div(rate)?;
        let mut until = self
            .paced_until
            .lock()
            .expect("no task panics while holding the time");
        let now = Instant::now();
        *until = Some((until.unwrap_or(now).max(now) + Duration::from_micros(micros)).min(now + PAUSE_MAX));
        *until
    }
}
