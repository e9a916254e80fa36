//! Shares the newest segments, the cache and known damage between keeper, store and views.

use super::Paging;
use crate::disk::Segments;
use crate::record::{Position, Record};
use arc_swap::ArcSwap;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Fixed, as the hasher is: a simulation must run the same way on every machine.
const CACHE_SHARDS: usize = 4;

/// The cache's own memory for a record.
const CACHE_ENTRY_BYTES: u64 = 96;

/// There is one for each state that was loaded: after a snapshot, a position may mean another record than before.
#[derive(Debug)]
pub(crate) struct Pager {
    pub(crate) paging: Arc<Paging>,
    /// The segments of the newest manifest. The keeper stores them, the store adopts them.
    pub(crate) newest: ArcSwap<Segments>,
    /// The compacted revision for which the keeper has freed the disk space that it can free.
    pub(crate) reclaimed: AtomicI64,
    cache: Cache<Position, Record, Weight, BuildHasherDefault<DefaultHasher>>,
    repairs: Mutex<Repairs>,
}

#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// Generations of the segments in which a read failed.
    pub(crate) damaged: BTreeSet<u64>,
    /// Records of damaged blocks that peers have sent. Emptied when all damage is repaired.
    pub(crate) supplied: BTreeMap<Position, Record>,
    /// Positions whose provenance the current repair no longer waits for.
    pub(crate) abandoned: BTreeSet<Position>,
}

#[derive(Clone, Debug)]
struct Weight;

impl Weighter<Position, Record> for Weight {
    fn weight(&self, _: &Position, record: &Record) -> u64 {
        record.memory_bytes() + CACHE_ENTRY_BYTES
    }
}

impl Pager {
    pub(crate) fn new(paging: Arc<Paging>) -> Arc<Self> {
        let options = OptionsBuilder::new()
            .shards(CACHE_SHARDS)
            .weight_capacity(1 << 20)
            .build();
        let options = options.expect("the options are constants");
        let cache = Cache::with_options(
            options,
            Weight,
            BuildHasherDefault::new(),
            DefaultLifecycle::default(),
        );
        Arc::new(Self {
            paging,
            newest: ArcSwap::default(),
            reclaimed: AtomicI64::new(0),
            cache,
            repairs: Mutex::default(),
        })
    }

    pub(crate) fn repairs(&self) -> MutexGuard<'_, Repairs> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Follows only changes of a sixteenth or more: each one locks all shards.
    pub(super) fn resize_cache(&self, bytes: u64) {
        if self.cache.capacity().abs_diff(bytes) > bytes / 16 {
            self.cache.set_capacity(bytes);
        }
    }
}
