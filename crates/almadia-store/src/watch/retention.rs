//! Keeps the view from just before a compaction for readers that poll the history.
//!
//! A reader that polls is always a little behind, so a compaction at the current revision would overtake it. The store
//! has no clock: the reader ends the retention by calling [`Retention::expire`] periodically.

use super::{WatchHub, WatchPublisher};
use crate::view::View;
use almadia_command::Revision;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Maximum number of views retained per reader. At the limit, the oldest is dropped.
const VIEWS_MAX: usize = 32;

/// The pre-compaction views retained for one reader.
#[derive(Debug, Default)]
pub struct Retention {
    /// The retained views, oldest first.
    views: Mutex<Vec<RetainedView>>,
    /// The time, in the unit of the owner.
    pub(super) clock: AtomicU64,
}

#[derive(Debug)]
struct RetainedView {
    view: Arc<View>,
    /// The revision of the compaction.
    until: Revision,
    retained_at: u64,
}

/// The retention handles of all readers of one store.
#[derive(Debug, Default)]
pub(super) struct RetentionRegistry(Mutex<Vec<Weak<Retention>>>);

impl Retention {
    /// The newest retained view in which `revision` is not compacted.
    pub fn view_with(&self, revision: Revision) -> Option<Arc<View>> {
        let views = lock(&self.views);
        let mut views = views.iter().map(|retained| &retained.view);
        views
            .rfind(|view| view.compacted() < revision && revision <= view.revision())
            .cloned()
    }

    /// Drops the views that were already retained at the previous call.
    pub fn expire(&self) {
        self.clock.fetch_add(1, Ordering::Relaxed);
        self.release(|age, _| age >= 2);
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.views).is_empty()
    }

    /// Drops the views for whose age and compaction revision `is_due` holds.
    pub(super) fn release(&self, is_due: impl Fn(u64, Revision) -> bool) {
        let now = self.clock.load(Ordering::Relaxed);
        let is_due = |it: &mut RetainedView| is_due(now.saturating_sub(it.retained_at), it.until);
        // Freed without the lock, which the store takes when it applies a compaction.
        let expired: Vec<_> = lock(&self.views).extract_if(.., is_due).collect();
        drop(expired);
    }

    pub(super) fn retain(&self, view: Arc<View>, until: Revision) {
        let retained_at = self.clock.load(Ordering::Relaxed);
        let mut views = lock(&self.views);
        if views.len() == VIEWS_MAX {
            views.remove(0);
        }
        views.push(RetainedView {
            view,
            until,
            retained_at,
        });
    }
}

impl WatchHub {
    /// Starts retaining the view before each compaction. Views are kept until they expire or the handle is dropped.
    pub fn retention(&self) -> Arc<Retention> {
        let retention = Arc::default();
        let mut all = lock(&self.shared.retentions.0);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&retention));
        retention
    }
}

impl WatchPublisher {
    /// Must be called when a compaction up to `until` has been applied, with the state before it.
    pub(crate) fn compacted(&self, before: &Arc<View>, until: Revision) {
        self.hub.begin_grace(before, until);
        let all = lock(&self.hub.shared.retentions.0);
        for retention in all.iter().filter_map(Weak::upgrade) {
            retention.retain(before.clone(), until);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use crate::store::Store;
    use almadia_command::{Compact, Kind, LogIndex, Put, Revision, Term};

    #[test]
    fn pre_compaction_view_is_retained_until_second_expiry() {
        let mut store = Store::empty();
        let retention = store.watches().retention();
        let put = Kind::Put(Put {
            key: "k".into(),
            ..Put::default()
        });
        let compact = Kind::Compact(Compact {
            revision: 3,
            physical: false,
        });
        for (index, kind) in (1..).zip([put.clone(), put, compact]) {
            store.apply(LogIndex(index), Term(1), &kind.into());
        }
        while store.compact_slice(100) {}
        assert_eq!(store.publish().history(b"k", None).count(), 1);
        retention.expire();
        let retained = retention.view_with(Revision(2)).unwrap();
        assert_eq!(retained.history(b"k", None).count(), 2);
        assert!(retention.view_with(Revision(4)).is_none());
        retention.expire();
        assert!(retention.view_with(Revision(2)).is_none());
    }
}
