//! Checks that the steps grow with watchers plus changes, not with their product.

use super::*;
use crate::steps;
use std::iter::repeat_n;

/// `scenario` gets a size, and returns a store, a stream and the number of events that the stream is due.
#[track_caller]
fn assert_linear(scenario: impl Fn(usize) -> (WatchedStore, Watches, usize)) {
    let [usual, tenfold] = [60, 600].map(|size| {
        let (store, mut stream, due) = scenario(size);
        steps::of(|| assert_eq!(store.events(&mut stream).len(), due))
    });
    assert!(
        usual > 0 && tenfold <= 15 * usual,
        "{usual} steps, then {tenfold}"
    );
}

const START: Option<Revision> = Some(Revision(1));

#[test]
fn resuming_watchers_skip_other_keys() {
    for watch in [on_key, on_prefix] {
        assert_linear(|size| {
            let store = WatchedStore::with_keys(keys("a", size).cycle().take(6 * size));
            let stream = store.stream(START, keys("a", size).map(watch));
            (store, stream, 6 * size)
        });
    }
}

/// The ranges differ, so they share no list.
#[test]
fn wide_watchers_skip_unchanged_keys() {
    assert_linear(|size| {
        let mut store = WatchedStore::with_keys(keys("a", 16 * size));
        let from = Revision(store.0.revision().0 + 1);
        keys("c", size).for_each(|key| store.put(&key));
        store.put("a00000");
        let watches = keys("b", size).map(|end| Watch::all(KeyRange::new(b"a", end.as_bytes())));
        let stream = store.stream(Some(from), watches);
        (store, stream, size)
    });
}

#[test]
fn watchers_of_one_range_share_the_search() {
    assert_linear(|size| {
        let mut store = WatchedStore::with_keys(repeat_n("a".to_owned(), size));
        store.delete("a");
        let watch = Watch {
            puts: false,
            ..on_prefix("a")
        };
        let stream = store.stream(START, repeat_n(watch, size));
        (store, stream, size)
    });
}

#[test]
fn watchers_read_only_their_part_of_a_deletion() {
    for is_expanded in [false, true] {
        assert_linear(|size| {
            let mut store = WatchedStore::with_keys(keys("a", 4 * size));
            let stream = store.stream(None, keys("a", 4 * size).step_by(4).map(on_key));
            store.delete("a");
            if is_expanded {
                store.sweep();
            }
            (store, stream, size)
        });
    }
}

#[test]
fn watchers_read_only_their_part_of_the_compacted_revision() {
    assert_linear(|size| {
        let mut store = WatchedStore::with_keys(keys("a", 4 * size));
        store.delete("a");
        store.compact();
        let stream = store.stream(
            Some(store.0.revision()),
            keys("a", 4 * size).step_by(4).map(on_key),
        );
        (store, stream, size)
    });
}

#[test]
fn deletions_skip_the_watchers_of_other_keys() {
    for watch in [on_key, on_prefix] {
        assert_linear(|size| {
            let pairs = keys("a", size).flat_map(|prefix| [format!("{prefix}/1"), format!("{prefix}/2")]);
            let mut store = WatchedStore::with_keys(pairs);
            let stream = store.stream(None, keys("a", size).map(|key| watch(key + "x")));
            keys("a", size).for_each(|prefix| store.delete(&(prefix + "/")));
            (store, stream, 0)
        });
    }
}
