//! Limits the checkpoint backlog: the recent records, which can leave memory only after a checkpoint.
//!
//! The store never waits itself. It reports whether a command fits, and its caller delays the command.

use super::MemoryConsumer;
use crate::growth::Growth;
use crate::store::Store;
use crate::view::View;
use almadia_command::Command;

/// The backlog may reach this multiple of the size that starts a checkpoint, but at most a quarter of the budget.
const CHECKPOINTS_MAX: u64 = 8;

/// Minimum limit of the backlog, so that a tiny budget does not cost a checkpoint for each entry.
const BACKLOG_BYTES_MIN: u64 = 256 * 1024;

/// Memory of the entries that can be in the log before a leader learns that checkpoints fail.
const IN_FLIGHT_BYTES: u64 = 40 << 20;

/// One command may copy this much with any budget, because a request can be as large.
const COPIED_BYTES_MIN: u64 = 16 << 20;

/// Revisions processed per call to [`Store::evict_for`].
const SLICE_REVISIONS: usize = 1024;

impl View {
    /// The memory of the recent records, including all that are not checkpointed.
    pub fn backlog_bytes(&self) -> u64 {
        self.revlog_bytes
    }

    /// The backlog above which commands should wait for a checkpoint; `u64::MAX` without a budget.
    pub fn backlog_bytes_max(&self) -> u64 {
        self.paging().map_or(u64::MAX, |paging| {
            let bytes = paging
                .revlog_bytes_max(self.sizes.live_bytes)
                .saturating_mul(CHECKPOINTS_MAX);
            bytes.min(paging.budget_bytes() / 4).max(BACKLOG_BYTES_MIN)
        })
    }

    /// The backlog that fits into the budget if it displaces all other values and buffers.
    pub fn emergency_backlog_bytes_max(&self) -> u64 {
        let unused_bytes = self
            .memory_plan()
            .budget_bytes()
            .saturating_sub(self.memory().index_bytes);
        unused_bytes.max(self.backlog_bytes_max().saturating_add(IN_FLIGHT_BYTES))
    }

    /// The limit on [`Growth::copied_bytes`]: what fits into the store's memory if all other values are evicted.
    pub fn copied_bytes_max(&self) -> u64 {
        let plan = self.memory_plan();
        let value_bytes = plan
            .bytes(MemoryConsumer::Store)
            .saturating_sub(self.memory().index_bytes);
        value_bytes.max(plan.budget_bytes() / 4).max(COPIED_BYTES_MIN)
    }

    /// Whether the backlog stays within `bytes_max` after `growth`. A command of any size fits into a nearly empty
    /// backlog, because a committed entry must be applied.
    pub fn fits_backlog(&self, growth: Growth, bytes_max: u64) -> bool {
        self.revlog_bytes.saturating_add(growth.memory_bytes) <= bytes_max
            || growth.memory_bytes == 0
            || self.revlog_bytes <= self.backlog_bytes_max() / 8
    }

    /// Whether the disk store has checkpointed every revision of this view.
    pub fn is_checkpointed(&self) -> bool {
        self.paged
            .as_ref()
            .is_some_and(|paged| paged.pager.newest.load().revision >= self.revision)
    }

    /// Whether the values would exceed their share by more than an eighth of the budget, which is left for the delay of
    /// the background eviction.
    fn overflows_values(&self, added_bytes: u64) -> bool {
        self.paging().is_some_and(|paging| {
            let slack_bytes = paging.budget_bytes() / 8;
            // The cache is left out: it has its own limit, and reading its size takes locks.
            let bytes_max = paging.value_bytes(self.index.bytes()).max(self.revlog_bytes) + slack_bytes;
            self.index.record_bytes().saturating_add(added_bytes) > bytes_max
        })
    }

    /// Whether a command is so large that all other values must make room for it.
    fn displaces_values(&self, growth: Growth) -> bool {
        growth.memory_bytes > self.memory_plan().budget_bytes() / 8
            && self.overflows_values(growth.memory_bytes.saturating_add(self.memory().cache_bytes))
    }
}

impl Store {
    /// Returns the growth of `command` if it needs [`Store::evict_for`] or a checkpoint before it is applied.
    pub fn lacks_memory_for(&self, command: &Command) -> Option<Growth> {
        let state = self.state();
        state.paging()?;
        let growth = state.growth(command);
        let lacks_memory = !state.fits_backlog(growth, state.backlog_bytes_max())
            || state.overflows_values(0) && state.has_leftovers()
            || state.displaces_values(growth);
        lacks_memory.then_some(growth)
    }

    /// Evicts some checkpointed records to make room for `growth`, and publishes a view to free them. Returns true if
    /// the command should wait for another call.
    pub fn evict_for(&mut self, growth: Growth) -> bool {
        let state = self.state_mut();
        let is_backlog_full = !state.fits_backlog(growth, state.backlog_bytes_max());
        if let Some(paged) = state.paged.as_mut().filter(|_| is_backlog_full) {
            paged.evict_to = paged.evict_to.max(paged.segments.revision);
        }
        let has_more = self.compact_slice(SLICE_REVISIONS);
        let view = self.publish();
        let (overflows, displaces) = (view.overflows_values(0), view.displaces_values(growth));
        drop(view);
        has_more && (is_backlog_full || overflows || displaces) || displaces && self.vacate_slice()
    }
}
