//! Lists the positions of a range's changes, and shares costly lists between readers.
//!
//! The history never changes, so a list is valid in all views of a store. A snapshot brings a cache of its own.

use super::ChangeSelection;
use super::compacted::SortedRuns;
use crate::bounds::UpperBound;
use crate::index::{ChangeKinds, FirstChanges};
use crate::outcome::Refusal;
use crate::record::{Position, end_of};
use crate::view::View;
use arc_swap::ArcSwapOption;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum length of a list, which then takes 512 KiB. Each list visits all keys of the range that have changed since.
const POSITIONS_MAX: usize = if cfg!(test) { 4 } else { 32 * 1024 };

/// A list that visited at most this many versions is not worth caching.
const CHEAP_VERSIONS_MAX: usize = if cfg!(test) { 3 } else { 256 };

/// Visiting more leaves takes about a millisecond, and is treated like blocking I/O.
const QUICK_LEAVES_MAX: usize = 256;

/// The cache takes 1/N of the memory budget up to this size, or one list.
const BUDGET_SHARE: u64 = 64;
const CACHE_BYTES_MAX: u64 = 16 << 20;

/// Memory overhead of a cached list.
const ENTRY_BYTES: usize = 384;

/// Positions in order, among which are those of all selected changes of an interval.
pub(super) struct ChangeList {
    pub(super) interval: Range<Position>,
    pub(super) positions: Box<[Position]>,
}

/// The most recently built lists.
#[derive(Default)]
pub(crate) struct ChangeLists {
    cache: Mutex<ListCache>,
    /// Written under the lock of the cache.
    bytes: AtomicU64,
    pub(super) compacted: ArcSwapOption<SortedRuns>,
}

#[derive(Default)]
struct ListCache {
    lists: BTreeMap<ListKey, Arc<ChangeList>>,
    /// The keys of `lists`, oldest first.
    order: VecDeque<ListKey>,
}

/// The key, range end and kinds of a selection, and the end of the list's interval.
type ListKey = ((Vec<u8>, Vec<u8>, ChangeKinds), Position);

impl View {
    /// Returns a list whose interval contains `from`.
    pub(super) fn change_list(
        &self,
        selection: ChangeSelection<'_>,
        from: Position,
    ) -> Result<Arc<ChangeList>, Refusal> {
        let ChangeSelection { bounds, kinds, .. } = selection;
        let range_end = match bounds.end {
            UpperBound::Only => &[][..],
            UpperBound::Open => &[0],
            UpperBound::Before(end) => end,
        };
        let key = ((bounds.start.to_vec(), range_end.to_vec(), kinds), from);
        if let Some(list) = self.change_lists.containing(&key) {
            return Ok(list);
        }
        let is_compacted = from.0 <= self.compacted;
        let last = if is_compacted { from.0 } else { self.revision };
        let mut found = FirstChanges::new(kinds, from..end_of(last), POSITIONS_MAX);
        if is_compacted {
            self.find_compacted_changes(bounds, &mut found)?;
        } else if (self.index).has_few_changed_leaves(bounds, kinds, from.0, QUICK_LEAVES_MAX) {
            self.index.find_changes(bounds, &mut found);
        } else {
            self.blocking(|| self.index.find_changes(bounds, &mut found));
        }
        let is_cheap = found.visited() <= CHEAP_VERSIONS_MAX;
        let (interval, positions) = found.finish();
        let list = Arc::new(ChangeList {
            interval,
            positions: positions.into(),
        });
        if !is_cheap {
            let bytes_max = (self.memory_plan().budget_bytes() / BUDGET_SHARE).min(CACHE_BYTES_MAX);
            (self.change_lists).insert((key.0, list.interval.end), list.clone(), bytes_max);
        }
        Ok(list)
    }
}

impl ChangeLists {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn containing(&self, key: &ListKey) -> Option<Arc<ChangeList>> {
        let cache = self.cache();
        let later = cache.lists.range((Excluded(key), Unbounded));
        let mut same_selection = later.take_while(|(other, _)| other.0 == key.0);
        same_selection.find_map(|(_, list)| (list.interval.start <= key.1).then(|| list.clone()))
    }

    fn insert(&self, key: ListKey, list: Arc<ChangeList>, bytes_max: u64) {
        let mut cache = self.cache();
        let mut bytes = self.bytes() + entry_bytes(&key, &list);
        while bytes > bytes_max
            && let Some(oldest) = cache.order.pop_front()
        {
            bytes -= (cache.lists.remove(&oldest)).map_or(0, |list| entry_bytes(&oldest, &list));
        }
        match cache.lists.insert(key.clone(), list) {
            Some(replaced) => bytes -= entry_bytes(&key, &replaced),
            None => cache.order.push_back(key),
        }
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    fn cache(&self) -> MutexGuard<'_, ListCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry_bytes(((key, range_end, _), _): &ListKey, list: &ChangeList) -> u64 {
    (ENTRY_BYTES + 2 * (key.len() + range_end.len()) + size_of_val(&*list.positions)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PagingBudget;
    use crate::bounds::KeyBounds;
    use crate::disk::{DiskStore, Options};
    use almadia_command::{Kind, LogIndex, Put, Revision, Term};
    use almadia_disk::MemDisk;

    #[test]
    fn cache_keeps_the_newest_lists_that_fit_or_else_one() {
        // The cache holds the range end twice, so a list takes a little over 2 MiB.
        for (budget_mib, kept) in [(64, 1), (7 * 64, 3), (1 << 20, 7)] {
            let (disk, paging) = (
                Arc::new(MemDisk::new()),
                PagingBudget::new(budget_mib << 20, |work| work()),
            );
            let (_, mut store) =
                DiskStore::open_paged(disk, Options::deterministic(), Some(&paging)).unwrap();
            for index in 1..=8 {
                let put = Kind::Put(Put {
                    key: format!("a{index}").into(),
                    ..Put::default()
                });
                assert!(store.apply_unheard(LogIndex(index), Term(1), &put.into()));
            }
            let view = store.publish();
            let lists = Vec::from_iter((b'b'..b'l').map(|end| {
                let range_end = vec![end; 1 << 20];
                let selection = ChangeSelection {
                    bounds: KeyBounds::new(b"a", &range_end),
                    kinds: ChangeKinds::ALL,
                    last: view.revision,
                    fills_cache: false,
                };
                Arc::downgrade(&view.change_list(selection, (Revision(2), 0)).unwrap())
            }));
            let alive = (0..10).filter(|at| lists[*at].strong_count() > 0);
            assert_eq!(Vec::from_iter(alive), Vec::from_iter(10 - kept..10));
            assert_eq!(view.memory().cache_bytes >> 20, 2 * kept as u64);
        }
    }
}
