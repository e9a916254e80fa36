//! Keeps a store within a memory budget: evicted records are read from segments.
//!
//! The index always has every key and the metadata of every version. Eviction changes no result, so each member evicts
//! at its own pace. `compaction.rs` evicts; this module divides the budget and reloads evicted records.

mod backlog;
mod borrowed;
mod load;
mod pager;
mod plan;

pub(crate) use borrowed::PinnedRecords;
pub(crate) use pager::Pager;
pub use plan::{MemoryConsumer, MemoryPlan};

use crate::disk::SegmentSet;
use crate::view::View;
use almadia_command::Revision;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Revision log size above which older records are evicted. Capped at a sixteenth of the budget.
const RECENT_BYTES_MAX: u64 = 16 << 20;

/// Upper limit on the revision log of a large store, which may otherwise reach a sixteenth of the live data. Each
/// eviction visits all frequently written keys and creates a segment, so large stores need fewer, larger evictions.
const LARGE_RECENT_BYTES_MAX: u64 = 64 << 20;

/// Maximum cache size, in quarters of the value memory. The rest keeps recently written values resident, so that
/// listing all keys does not force every later update to read its previous value from disk.
const CACHE_QUARTERS: u64 = 3;

/// Approximate memory of a superseded version in a history.
const VERSION_BYTES: u64 = 6;

/// Runs blocking disk I/O without stalling other tasks on the caller's thread.
pub type BlockingRunner = fn(&mut dyn FnMut());

/// The memory budget of a store. It may change at any time.
#[derive(Debug)]
pub struct PagingBudget {
    budget_bytes: AtomicU64,
    /// Memory withheld from values while the process exceeds the budget.
    withheld_bytes: AtomicU64,
    /// See [`PagingBudget::eager`].
    eager_bytes: Option<u64>,
    blocking: BlockingRunner,
    blocks_read: AtomicU64,
}

/// The approximate memory usage of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Memory used by keys, version metadata and leases, which are never evicted.
    pub index_bytes: u64,
    /// Memory used by resident records.
    pub record_bytes: u64,
    /// Memory used by the caches for evicted records and for the positions of changes.
    pub cache_bytes: u64,
}

/// The state that a view needs to load evicted records.
#[derive(Clone, Debug)]
pub(crate) struct EvictedRecords {
    pub(crate) pager: Arc<Pager>,
    /// The segments that contain this view's evicted records. They stay open after the disk store replaces them.
    pub(crate) segments: Arc<SegmentSet>,
    /// The revision up to which the revision log must evict records. Never above the revision of `segments`.
    pub(crate) evict_to: Revision,
    /// Whether the current value of any key may have been evicted.
    pub(crate) evicts_values: bool,
}

impl PagingBudget {
    /// Creates a budget. With `u64::MAX`, only superseded versions are evicted.
    pub fn new(budget_bytes: u64, blocking: BlockingRunner) -> Arc<Self> {
        Arc::new(Self {
            budget_bytes: budget_bytes.into(),
            eager_bytes: None,
            blocking,
            blocks_read: 0.into(),
            withheld_bytes: 0.into(),
        })
    }

    /// Creates a budget that evicts all but about `recent_bytes` of recent changes and does not limit the index.
    /// Intended for tests and for tools that verify or copy a store. Callers must be allowed to block.
    pub fn eager(recent_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            budget_bytes: u64::MAX.into(),
            eager_bytes: Some(recent_bytes),
            blocking: |work| work(),
            blocks_read: 0.into(),
            withheld_bytes: 0.into(),
        })
    }

    /// The current budget.
    pub fn budget_bytes(&self) -> u64 {
        self.budget_bytes.load(Ordering::Relaxed)
    }

    /// Sets the budget, which takes effect with the next compaction slices.
    pub fn set_budget_bytes(&self, bytes: u64) {
        self.budget_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Reports the process memory; call it about once per second. If clients and fragmentation exceed their share, the
    /// memory for values is reduced. This happens in small steps, because the allocator releases memory late.
    pub fn note_process_bytes(&self, bytes: u64) {
        let (budget, withheld) = (self.budget_bytes(), self.withheld_bytes.load(Ordering::Relaxed));
        let (over, under) = (
            bytes.saturating_sub(budget),
            (budget / 10 * 9).saturating_sub(bytes),
        );
        let withheld = (withheld + over / 4).saturating_sub(under / 4).min(budget / 2);
        self.withheld_bytes.store(withheld, Ordering::Relaxed);
    }

    /// Returns the number of blocks read to load evicted records.
    pub fn blocks_read(&self) -> u64 {
        self.blocks_read.load(Ordering::Relaxed)
    }

    /// Whether the process has recently exceeded the budget.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.withheld_bytes.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn is_eager(&self) -> bool {
        self.eager_bytes.is_some()
    }

    pub(crate) fn note_block_read(&self) {
        self.blocks_read.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn recent_bytes(&self) -> u64 {
        self.revlog_bytes_max(0)
    }

    /// Returns the revision log size that triggers eviction, given the size of the live data.
    pub(crate) fn revlog_bytes_max(&self, live_bytes: u64) -> u64 {
        let bytes = (live_bytes / 16).clamp(RECENT_BYTES_MAX, LARGE_RECENT_BYTES_MAX);
        self.eager_bytes.unwrap_or(bytes.min(self.budget_bytes() / 16))
    }

    /// Returns the maximum size of the recent records that are kept in memory at startup.
    pub(crate) fn loaded_bytes_max(&self) -> u64 {
        self.value_bytes(0).max(self.recent_bytes())
    }

    /// Returns the memory available for records and the cache, given the index size.
    fn value_bytes(&self, index_bytes: u64) -> u64 {
        let budget = self.eager_bytes.map_or(self.budget_bytes(), |_| 0);
        MemoryPlan::new(budget)
            .bytes(MemoryConsumer::Store)
            .saturating_sub(index_bytes + self.withheld_bytes.load(Ordering::Relaxed))
            .max(budget / 8)
    }

    pub(crate) fn block_on<T>(&self, work: impl FnOnce() -> T) -> T {
        let (mut work, mut result) = (Some(work), None);
        (self.blocking)(&mut || result = work.take().map(|work| work()));
        result.expect("`BlockingRunner` runs its work once")
    }
}

impl View {
    /// The budget; `None` for a store that keeps everything in memory.
    pub fn paging(&self) -> Option<&Arc<PagingBudget>> {
        self.paged.as_ref().map(|paged| &paged.pager.paging)
    }

    /// Returns the store's approximate memory usage.
    pub fn memory(&self) -> Memory {
        let superseded = self
            .sizes
            .revisions
            .saturating_sub(self.index.versions_in_leaves());
        Memory {
            index_bytes: self.index.bytes() + superseded * VERSION_BYTES + self.leases.memory_bytes(),
            record_bytes: self.index.record_bytes(),
            cache_bytes: self.change_lists.bytes()
                + self.paged.as_ref().map_or(0, |paged| paged.pager.cache_bytes()),
        }
    }

    /// Returns true if a corrupt segment awaits [`DiskStore::repair_damaged`](crate::disk::DiskStore::repair_damaged).
    pub fn has_damage(&self) -> bool {
        self.paged
            .as_ref()
            .is_some_and(|paged| !paged.pager.repairs().damaged.is_empty())
    }

    /// Returns true if the disk space of the last compaction is not yet reclaimed. Always false without [`PagingBudget`].
    pub fn reclaim_pending(&self) -> bool {
        self.paged
            .as_ref()
            .is_some_and(|paged| paged.pager.reclaimed.load(Ordering::Relaxed) < self.compacted.0)
    }

    /// Returns true if values use more than their guaranteed eighth of the budget.
    pub(crate) fn has_many_values(&self) -> bool {
        self.paging().is_some_and(|paging| {
            let memory = self.memory();
            memory.record_bytes + memory.cache_bytes > paging.budget_bytes() / 8
        })
    }

    /// Returns true if current values must be evicted to stay within the budget.
    pub fn is_over_budget(&self) -> bool {
        self.paging().is_some_and(|paging| {
            let memory = self.memory();
            memory.record_bytes + memory.cache_bytes > paging.value_bytes(memory.index_bytes)
        })
    }

    /// The memory for values that neither the revision log nor the cache uses.
    pub(crate) fn spare_value_bytes(&self) -> u64 {
        self.paging().map_or(0, |paging| {
            let memory = self.memory();
            let used_bytes = self.revlog_bytes + memory.cache_bytes;
            paging.value_bytes(memory.index_bytes).saturating_sub(used_bytes)
        })
    }

    /// Resizes the cache to fit the budget; call it periodically. The cache stays small while only history is evicted.
    /// Otherwise it may use most of the value memory, so that records that clients read displace unread ones from the
    /// index.
    pub fn fit_cache(&self) {
        let Some(paged) = &self.paged else { return };
        let paging = &paged.pager.paging;
        let value_bytes = if paged.evicts_values {
            paging.value_bytes(self.memory().index_bytes)
        } else {
            0
        };
        let revlog_bytes = paging
            .revlog_bytes_max(self.sizes.live_bytes)
            .max(self.revlog_bytes);
        let cache_bytes = value_bytes.saturating_sub(revlog_bytes) / 4 * CACHE_QUARTERS;
        paged
            .pager
            .resize_cache(cache_bytes.max(paging.recent_bytes() / 2));
    }
}
