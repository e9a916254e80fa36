//! Keeps a weighted random sample of the last few seconds, in fixed memory.
//!
//! This is priority sampling (Duffield, Lund and Thorup, <https://doi.org/10.1145/1314690.1314696>). An item's priority
//! is its weight divided by a random fraction, and each second keeps the highest priorities. Any sum over the sample is
//! an unbiased estimate, so keys can be grouped when a report is requested, however many distinct ones there are.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Window length in seconds, including the current second.
pub(super) const SECONDS: u64 = 4;

/// Maximum number of items kept per second. Up to this rate the counts are exact; above it they are estimates.
pub(super) const ITEMS_MAX: usize = 512;

/// Fraction of a full bucket's threshold that the next second's bucket inherits.
const INHERITED_SHARE: f64 = 0.75;

/// A sliding window of samples.
pub(super) struct Sampler<T> {
    /// The newest second and its threshold, so that most items are discarded without the lock.
    newest: AtomicU64,
    threshold: AtomicU64,
    seconds: Mutex<[SampleBucket<T>; SECONDS as usize]>,
}

struct SampleBucket<T> {
    number: u64,
    /// Items and their weights, keyed by the bits of their priority, which sort like the positive float itself.
    items: BTreeMap<u64, (T, f64)>,
    /// Priority threshold. An item is kept if and only if its priority is higher.
    threshold: u64,
}

impl<T> Default for Sampler<T> {
    fn default() -> Self {
        Self {
            newest: AtomicU64::new(0),
            threshold: AtomicU64::new(0),
            seconds: Mutex::new(std::array::from_fn(|_| SampleBucket::new(0))),
        }
    }
}

impl<T> SampleBucket<T> {
    fn new(number: u64) -> Self {
        Self {
            number,
            items: BTreeMap::new(),
            threshold: 0,
        }
    }

    /// Returns the next second's bucket. If this bucket is full, the next inherits most of its threshold, to avoid
    /// inserting many items only to evict them. The threshold is independent of new items, so estimates stay unbiased.
    fn successor(&self, number: u64) -> Self {
        let is_busy = self.number + 1 == number && self.items.len() == ITEMS_MAX;
        let share = if is_busy { INHERITED_SHARE } else { 0.0 };
        Self {
            threshold: (f64::from_bits(self.threshold) * share).to_bits(),
            ..Self::new(number)
        }
    }
}

impl<T: Clone> Sampler<T> {
    /// Offers an item. `make` is called only if the item is likely to be kept.
    pub(super) fn offer(&self, second: u64, weight: f64, make: impl FnOnce() -> T) {
        let priority = (weight / random_fraction()).to_bits();
        if second == self.newest.load(Ordering::Acquire) && priority <= self.threshold.load(Ordering::Relaxed)
        {
            return;
        }
        let item = make();
        let mut seconds = self.seconds.lock().unwrap_or_else(PoisonError::into_inner);
        let second = second.max(self.newest.load(Ordering::Relaxed));
        let at = (second % SECONDS) as usize;
        if seconds[at].number != second {
            seconds[at] = seconds[(at + seconds.len() - 1) % seconds.len()].successor(second);
        }
        let current = &mut seconds[at];
        if priority > current.threshold {
            current.items.insert(priority, (item, weight));
        }
        if current.items.len() > ITEMS_MAX
            && let Some((lowest, _)) = current.items.pop_first()
        {
            current.threshold = current.threshold.max(lowest);
        }
        self.threshold.store(current.threshold, Ordering::Relaxed);
        self.newest.store(second, Ordering::Release);
    }

    /// Returns the items of the window that ends with `second`, each with the number of items that it represents.
    pub(super) fn window(&self, second: u64) -> Vec<(T, f64)> {
        let seconds = self.seconds.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = seconds.iter().filter(|kept| kept.number + SECONDS > second);
        let scaled = recent.flat_map(|kept| {
            let threshold = f64::from_bits(kept.threshold);
            (kept.items.values()).map(move |(item, weight)| (item.clone(), (threshold / weight).max(1.0)))
        });
        scaled.collect()
    }
}

/// Returns a pseudorandom number in (0, 1] from SplitMix64. It does not need to be unpredictable.
fn random_fraction() -> f64 {
    /// Gives each thread a different seed, because items with equal priorities would overwrite each other.
    static THREADS: AtomicU64 = AtomicU64::new(0);
    thread_local! {
        static STATE: Cell<u64> = Cell::new(THREADS.fetch_add(1, Ordering::Relaxed));
    }
    let mut bits = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(bits);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (((bits ^ (bits >> 31)) >> 11) + 1) as f64 / (1_u64 << 53) as f64
}
