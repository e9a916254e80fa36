//! Tests watchers that read an evicted history: their events, previous values and disk reads.

use super::common::{compact, delete, delete_all, noise, put, put_together};
use super::paging::PagedStore;
use almadia_command::Revision;
use almadia_disk::MemDisk;
use almadia_store::watch::{Event, KeyRange, Watch, WatchNotification};
use almadia_store::{Store, prefix_end};
use almadia_test_support::TestRng;
use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

/// Returns the events that a new watcher of `prefix` gets until it is live.
fn catch_up(store: &Store, prefix: &str, from: i64) -> Vec<Event> {
    let watch = Watch::all(KeyRange::new(prefix.as_bytes(), &prefix_end(prefix.as_bytes())));
    events_of(store, Watch { prev: true, ..watch }, from)
}

fn events_of(store: &Store, watch: Watch, from: i64) -> Vec<Event> {
    let (mut stream, mut all) = (store.watches().watches(), Vec::new());
    stream.add(Watch {
        from: Some(Revision(from)),
        ..watch
    });
    while store.watches().live() == 0 {
        match stream.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(WatchNotification::Events { events, .. })) => all.extend_from_slice(&events),
            other => assert!(other.is_pending(), "{other:?}"),
        }
    }
    all
}

#[test]
fn narrow_watchers_read_at_most_one_block_for_each_event() {
    let paged = PagedStore::filled(4000, 2000);
    let before = paged.paging.blocks_read();
    for number in 0..100 {
        let key = format!("/registry/pods/{:06}", number * 20);
        assert_eq!(catch_up(&paged.store, &key, 2).len(), 2);
        assert!(catch_up(&paged.store, &(key + "/quiet"), 2).is_empty());
    }
    let blocks = paged.paging.blocks_read() - before;
    assert!((100..=200).contains(&blocks), "{blocks} blocks");
}

#[test]
fn watcher_of_one_key_reads_no_block_for_an_evicted_deletion() {
    let mut paged = PagedStore::filled(2000, 2000);
    paged.store.enable_range_tombstones();
    paged.apply(&delete_all());
    let before = paged.paging.blocks_read();
    let watch = Watch::all(KeyRange::new(b"/registry/pods/001000", b""));
    assert_eq!(events_of(&paged.store, watch, 2002).len(), 1);
    assert_eq!(paged.paging.blocks_read(), before);
}

/// The previous value is absent in the compacted revision, and exact in all later ones.
#[test]
fn events_and_previous_values_survive_compactions_and_restarts() {
    for seed in 0..4 {
        let mut rng = TestRng::new(seed);
        let mut paged = PagedStore::open(MemDisk::new(), 1 << 16 << seed);
        let (mut history, mut values) = (Vec::new(), BTreeMap::new());
        for step in 0..400 {
            paged.store.enable_range_tombstones();
            let (before, first) = (paged.view(), rng.below(10_000));
            let pair = |at| (format!("k{:04}", (first + 7 * at) % 2000), noise(step, 20));
            let (compacted, revision) = (before.compacted().0, before.revision().0);
            let earlier = (revision - rng.below(3) as i64 * rng.below(30) as i64)
                .max(compacted)
                .max(1);
            paged.apply(&match rng.below(100) {
                0 => delete_all(),
                1..6 if earlier > compacted => compact(earlier),
                6..20 => delete(&pair(0).0),
                20..50 => put("k1000", &pair(0).1),
                _ => put_together(&(0..rng.below(100)).map(pair).collect::<Vec<_>>()),
            });
            let view = paged.view();
            for record in view.records_after(before.revision()).cloned() {
                let prev = values
                    .insert(record.key().to_vec(), record.clone())
                    .filter(|it| !it.is_tombstone());
                history.push(Event { record, prev });
            }
            if rng.below(30) == 0 {
                paged.disk_store.checkpoint(&view).unwrap();
                while paged.disk_store.collect_garbage(&view).unwrap() {}
                paged = PagedStore::open(paged.disk.copy(), paged.paging.budget_bytes());
            }
            let prefix = &pair(0).0[..2 + rng.below(4) as usize];
            let is_due = |event: &&Event| {
                event.record.mod_revision().0 >= earlier && event.record.key().starts_with(prefix.as_bytes())
            };
            let expected = history.iter().filter(is_due).cloned().map(|mut event| {
                event
                    .prev
                    .take_if(|_| event.record.mod_revision() == view.compacted());
                event
            });
            assert!(
                expected.eq(catch_up(&paged.store, prefix, earlier)),
                "seed {seed}, step {step}"
            );
        }
    }
}
