//! Shares the latest segments, cache and known corruption between disk store, store and views.

use super::PagingBudget;
use crate::disk::SegmentSet;
use crate::record::{Position, Record};
use arc_swap::ArcSwap;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Number of cache shards. It is fixed, like the hasher, to keep simulations identical on every machine.
const CACHE_SHARDS: usize = 4;

/// Memory overhead of a cache entry.
const CACHE_ENTRY_BYTES: u64 = 96;

type Retired = Arc<dyn Any + Send + Sync>;

/// Shared paging state. Each loaded state has its own, because a snapshot may change which record a position refers to.
#[derive(Debug)]
pub(crate) struct Pager {
    pub(crate) paging: Arc<PagingBudget>,
    /// The segments of the newest manifest, published by the disk store and adopted by the store.
    pub(crate) newest: ArcSwap<SegmentSet>,
    /// The compacted revision up to which all reclaimable disk space has been freed.
    pub(crate) reclaimed: AtomicI64,
    cache: Cache<Position, Record, RecordWeighter, BuildHasherDefault<DefaultHasher>>,
    repairs: Mutex<RepairState>,
    retired: Mutex<Vec<Retired>>,
}

#[derive(Debug, Default)]
pub(crate) struct RepairState {
    /// Generations of the segments in which a read failed.
    pub(crate) damaged: BTreeSet<u64>,
    /// Records from corrupt blocks, supplied by peers. Cleared when the repair is complete.
    pub(crate) supplied: BTreeMap<Position, Record>,
    /// Positions whose provenance the current repair no longer waits for.
    pub(crate) abandoned: BTreeSet<Position>,
}

#[derive(Clone, Debug)]
struct RecordWeighter;

impl Weighter<Position, Record> for RecordWeighter {
    fn weight(&self, _: &Position, record: &Record) -> u64 {
        record.memory_bytes() + CACHE_ENTRY_BYTES
    }
}

impl Pager {
    pub(crate) fn new(paging: Arc<PagingBudget>) -> Arc<Self> {
        let options = OptionsBuilder::new()
            .shards(CACHE_SHARDS)
            .weight_capacity(1 << 20)
            .build();
        let options = options.expect("the options are constants");
        let cache = Cache::with_options(
            options,
            RecordWeighter,
            BuildHasherDefault::new(),
            DefaultLifecycle::default(),
        );
        Arc::new(Self {
            paging,
            newest: ArcSwap::default(),
            reclaimed: AtomicI64::new(0),
            cache,
            repairs: Mutex::default(),
            retired: Mutex::default(),
        })
    }

    pub(crate) fn repairs(&self) -> MutexGuard<'_, RepairState> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a value that is slow to drop until [`Pager::free_unused`], so that neither the writer nor a request drops it.
    pub(crate) fn free_later(&self, value: Retired) {
        self.retired().push(value);
    }

    /// Drops the values that no view has any longer. The storage thread calls it.
    pub(crate) fn free_unused(&self) {
        // Dropped without the lock, which the writer takes.
        let unused: Vec<_> = self
            .retired()
            .extract_if(.., |value| Arc::strong_count(value) == 1)
            .collect();
        drop(unused);
    }

    fn retired(&self) -> MutexGuard<'_, Vec<Retired>> {
        self.retired.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn cached(&self, position: Position) -> Option<Record> {
        self.cache.get(&position)
    }

    pub(super) fn has_cached(&self, position: Position) -> bool {
        self.cache.contains_key(&position)
    }

    pub(super) fn cache(&self, record: &Record) {
        self.cache.insert(record.position(), record.clone());
    }

    pub(crate) fn clear_cache(&self) {
        self.cache.clear();
    }

    pub(super) fn cache_bytes(&self) -> u64 {
        self.cache.weight()
    }

    /// Resizes the cache, ignoring changes below a sixteenth because resizing locks all shards.
    pub(super) fn resize_cache(&self, bytes: u64) {
        if self.cache.capacity().abs_diff(bytes) > bytes / 16 {
            self.cache.set_capacity(bytes);
        }
    }
}
