//! Checks which watchers a compaction cancels, and how long they hold the view before it.

use super::*;
use crate::watch::grace::advance_watch_clock;
use std::time::Duration;

const KEYS: usize = 100;

/// Deletes the watched keys and compacts a later revision, before the stream has read anything.
fn overtaken(watches: impl IntoIterator<Item = Watch>) -> (WatchedStore, Watches) {
    let mut store = WatchedStore::with_keys(keys("a", KEYS));
    store.set_time(0);
    let stream = store.stream(
        None,
        watches.into_iter().map(|watch| Watch { prev: true, ..watch }),
    );
    store.delete("a");
    store.put("other");
    store.compact();
    (store, stream)
}

impl WatchedStore {
    fn set_time(&self, seconds: u64) {
        advance_watch_clock(&self.0.watches(), Duration::from_secs(seconds));
        self.0.watches().dispatch_all();
    }

    fn has_compacted_history(&self) -> bool {
        self.0.watches().view_with(Revision(2)).compacted() == Revision(0)
    }
}

#[test]
fn live_watchers_get_a_large_deletion_despite_compaction() {
    for watches in [vec![on_prefix("a")], keys("a", KEYS).map(on_key).collect()] {
        let (store, mut stream) = overtaken(watches);
        let events = store.events(&mut stream);
        assert_eq!(events.len(), KEYS);
        assert!(events.iter().all(|event| event.prev.is_some()));
        store.set_time(1);
        assert!(!store.has_compacted_history());
    }
}

#[test]
fn new_watcher_gets_no_compacted_history() {
    let (store, _unread) = overtaken([on_prefix("a")]);
    let message = store.next(&mut store.stream(Some(Revision(2)), [on_prefix("a")]));
    assert!(matches!(message, Some(WatchNotification::Compacted { .. })));
    assert!(store.has_compacted_history());
}

#[test]
fn view_is_dropped_at_once_if_no_stream_needs_it() {
    let (store, mut stream) = overtaken([on_prefix("b")]);
    assert!(store.next(&mut stream).is_none() && !store.has_compacted_history());
}

#[test]
fn slow_client_holds_the_view_for_a_limited_time() {
    for (pause_seconds, cancelled_at) in [(6, 6), (2, 62)] {
        let (store, mut stream) = overtaken(keys("a", KEYS).map(on_key));
        // These come from the inbox.
        (0..5).for_each(|_| drop(store.next(&mut stream)));
        let is_cancelled = |now: &u64| {
            store.set_time(*now);
            matches!(store.next(&mut stream), Some(WatchNotification::Compacted { .. }))
        };
        assert_eq!(
            (0..90).step_by(pause_seconds).find(is_cancelled),
            Some(cancelled_at)
        );
    }
}

#[test]
fn progress_is_reported_after_a_large_deletion() {
    let (store, mut stream) = overtaken([on_prefix("a")]);
    stream.ask_progress(None);
    let last = std::iter::from_fn(|| store.next(&mut stream)).last();
    let Some(WatchNotification::Reached { revision, .. }) = last else {
        panic!("no progress: {last:?}")
    };
    assert_eq!(revision, store.0.revision());
}
