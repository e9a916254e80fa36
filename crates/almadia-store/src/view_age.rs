//! Measures how long outdated views are held.
//!
//! An outdated view keeps deleted data in memory and replaced files on disk. The views between two samples share one
//! reference count, so readers incur no overhead. The store has no clock: the caller passes the time.

use crate::view::View;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Shared by consecutive views and their clones. The flag is set once the generation has been sampled.
#[derive(Clone, Debug, Default)]
pub(crate) struct ViewGeneration(Arc<AtomicBool>);

impl ViewGeneration {
    /// Starts a new generation if this one has been sampled. Must be called before publishing a view.
    pub(crate) fn advance(&mut self) {
        if self.0.load(Ordering::Relaxed) {
            *self = Self::default();
        }
    }
}

/// The ages of one store's views, to the precision of the sampling interval.
#[derive(Debug, Default)]
pub struct ViewAges {
    /// The generations that are still held, oldest first, each with the last time at which it was current.
    held: Vec<(Weak<AtomicBool>, Duration)>,
}

impl ViewAges {
    /// Samples the newest view at monotonic time `now`. Returns how long the oldest view in use has been outdated.
    pub fn sample(&mut self, newest: &View, now: Duration) -> Duration {
        newest.generation.0.store(true, Ordering::Relaxed);
        let current = Arc::downgrade(&newest.generation.0);
        self.held
            .retain(|(generation, _)| generation.strong_count() > 0 && !generation.ptr_eq(&current));
        self.held.push((current, now));
        now.saturating_sub(self.held[0].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;

    #[test]
    fn age_counts_only_outdated_views_still_held() {
        let (mut store, mut ages) = (Store::empty(), ViewAges::default());
        let mut age = |view: &View, now| ages.sample(view, Duration::from_secs(now)).as_secs();
        let held = View::clone(&store.publish());
        assert_eq!([age(&store.publish(), 1), age(&store.views().load(), 5)], [0, 0]);
        assert_eq!(
            [age(&store.publish(), 6), age(&store.replace(Store::empty()), 9)],
            [1, 4]
        );
        drop(held);
        assert_eq!(age(&store.publish(), 10), 0);
    }
}
