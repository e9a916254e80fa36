//! Checks which watchers a compaction cancels, and how long they hold the view before it.

use super::*;
use crate::PagingBudget;
use crate::disk::{DiskStore, Options};
use crate::watch::grace::{advance_watch_clock, report_space_shortage};
use almadia_disk::MemDisk;
use std::time::Duration;

const KEYS: usize = 100;
const BUDGET_BYTES: u64 = 1 << 30;

/// Deletes the watched keys and compacts a later revision, before the stream has read anything.
fn overtaken(watches: impl IntoIterator<Item = Watch>) -> (WatchedStore, Watches) {
    let (disk, paging) = (
        Arc::new(MemDisk::new()),
        PagingBudget::new(BUDGET_BYTES, |work| work()),
    );
    let (_, store) = DiskStore::open_paged(disk, Options::deterministic(), Some(&paging)).unwrap();
    let mut store = WatchedStore::filled(store, keys("a", KEYS));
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

/// Returns the second in which a client that pauses between messages is cancelled.
fn cancelled_at(pause_seconds: usize, process_bytes: u64) -> Option<u64> {
    let (store, mut stream) = overtaken(keys("a", KEYS).map(on_key));
    store
        .0
        .state()
        .paging()
        .unwrap()
        .note_process_bytes(process_bytes);
    // These come from the inbox.
    (0..5).for_each(|_| drop(store.next(&mut stream)));
    (0..90).step_by(pause_seconds).find(|now| {
        store.set_time(*now);
        matches!(store.next(&mut stream), Some(WatchNotification::Compacted { .. }))
    })
}

#[test]
fn slow_client_holds_the_view_for_a_limited_time() {
    assert_eq!(cancelled_at(6, BUDGET_BYTES), Some(6));
    assert_eq!(cancelled_at(2, BUDGET_BYTES), Some(62));
}

#[test]
fn memory_pressure_shortens_the_grace_of_a_reading_client() {
    assert_eq!(cancelled_at(1, 2 * BUDGET_BYTES), Some(6));
}

#[test]
fn shortage_of_disk_space_ends_the_grace_at_once() {
    let (store, _unread) = overtaken([on_prefix("a")]);
    let hub = store.0.watches();
    hub.dispatch_all();
    assert!(store.has_compacted_history());
    report_space_shortage(&hub, true);
    hub.dispatch_all();
    assert!(!store.has_compacted_history());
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
