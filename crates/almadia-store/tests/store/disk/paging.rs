//! Tests memory budget enforcement and the I/O cost of reading evicted records.

use crate::disk::common::{TERM, compact, delete, delete_all, noise, put, put_together};
use almadia_command::{Command, Kind, LogIndex, Put, Range, Revision};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{DiskStore, Options};
use almadia_store::watch::{Delivery, EventCursor, KeyRange, Watch, WatchNotification, Watches};
use almadia_store::{PagingBudget, Refusal, Store, View};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const BUDGET_BYTES: u64 = 1 << 20;

pub(super) struct PagedStore {
    pub(super) disk: MemDisk,
    pub(super) paging: Arc<PagingBudget>,
    pub(super) disk_store: DiskStore,
    pub(super) store: Store,
}

impl PagedStore {
    pub(super) fn open(disk: MemDisk, budget_bytes: u64) -> Self {
        let paging = PagingBudget::new(budget_bytes, |work| work());
        let options = Options {
            segment_bytes: 256 << 10,
            ..Options::deterministic()
        };
        let (disk_store, store) =
            DiskStore::open_paged(Arc::new(disk.clone()), options, Some(&paging)).unwrap();
        Self {
            disk,
            paging,
            disk_store,
            store,
        }
    }

    /// Put `n` writes `value(n)` to `key(n % keys)` at revision `n + 2`.
    pub(super) fn filled(puts: u64, keys: u64) -> Self {
        let mut paged = Self::open(MemDisk::new(), BUDGET_BYTES);
        (0..puts).for_each(|number| paged.apply(&put(&key(number % keys), &value(number))));
        paged
    }

    pub(super) fn apply(&mut self, command: &Command) {
        let index = LogIndex(self.store.publish().applied().0.0 + 1);
        assert!(self.store.apply_unheard(index, TERM, command));
        let view = self.store.publish();
        if view.needs_checkpoint() {
            // It fails on a full disk.
            let _ = self.disk_store.checkpoint(&view);
        }
        self.view();
    }

    pub(super) fn view(&mut self) -> Arc<View> {
        while self.store.compact_slice(64) {}
        self.store.publish()
    }

    fn bytes(&mut self) -> u64 {
        let memory = self.view().memory();
        memory.index_bytes + memory.record_bytes + memory.cache_bytes
    }

    fn blocks_for(&mut self, range: &Range) -> u64 {
        let before = self.paging.blocks_read();
        assert!(self.view().range(range).unwrap().count > 0);
        self.paging.blocks_read() - before
    }
}

fn key(number: u64) -> String {
    format!("/registry/pods/{number:06}")
}

fn value(number: u64) -> Vec<u8> {
    noise(number, 1000)
}

fn one(number: u64) -> Range {
    Range {
        key: key(number).into(),
        ..Range::default()
    }
}

fn all() -> Range {
    Range {
        range_end: "\0".into(),
        ..one(0)
    }
}

#[test]
fn large_dataset_stays_within_budget_across_restart() {
    let mut paged = PagedStore::filled(10_000, 10_000);
    let view = paged.view();
    paged.disk_store.checkpoint(&view).unwrap();
    let restarted = PagedStore::open(paged.disk.copy(), BUDGET_BYTES);
    for mut paged in [paged, restarted] {
        let records = paged.view().range(&all()).unwrap().records;
        assert!(
            records
                .iter()
                .map(|record| record.value())
                .eq((0..10_000).map(value))
        );
        assert!(
            paged.bytes() < BUDGET_BYTES * 2 / 3,
            "{:?}",
            paged.view().memory()
        );
    }
}

#[test]
fn copied_value_is_not_cached() {
    let mut paged = PagedStore::filled(2000, 2000);
    let before = paged.paging.blocks_read();
    paged.apply(&Command::from(Kind::Put(Put {
        key: key(0).into(),
        ignore_value: true,
        ..Put::default()
    })));
    assert_eq!(paged.paging.blocks_read() - before, 1);
    assert_eq!(paged.view().memory().cache_bytes, 0);
    assert_eq!(paged.view().range(&one(0)).unwrap().records[0].value(), value(0));
}

/// Mimics Kubernetes: lists all keys, then renews leases and creates events while watching with previous values.
#[test]
fn frequently_written_key_stays_resident_after_list() {
    const LEASES: u64 = 40;
    let mut paged = PagedStore::open(MemDisk::new(), 2 * BUDGET_BYTES);
    (0..2000).for_each(|number| paged.apply(&put(&key(number), &value(number))));
    paged.blocks_for(&all());
    for number in 0..40 * LEASES {
        if number >= 10 * LEASES {
            assert_eq!(paged.blocks_for(&one(number % LEASES)), 0, "renewal {number}");
        }
        paged.apply(&put(&key(number % LEASES), &value(number)));
        if number % 4 == 0 {
            paged.apply(&put(&key(2000 + number), &value(number)));
        }
    }
    assert!(paged.bytes() <= 2 * BUDGET_BYTES * 3 / 5);
    assert_eq!(
        paged.blocks_for(&one(2000)),
        1,
        "older values are evicted instead"
    );
}

impl PagedStore {
    /// Builds a checkpointed store far larger than the budget, with deletions, overwrites and key files.
    fn with_key_files() -> Self {
        let mut paged = Self::filled(6000, 5000);
        (0..100).for_each(|number| paged.apply(&delete(&key(number * 7))));
        (6000..7000).for_each(|number| paged.apply(&put(&key(number), &value(number))));
        let view = paged.view();
        paged.disk_store.checkpoint(&view).unwrap();
        while paged.disk_store.collect_garbage(&view).unwrap() {}
        paged
    }

    fn files(&self, suffix: &str) -> Vec<String> {
        let names = self.disk.list("seg").unwrap().into_iter();
        names
            .filter(|name| name.ends_with(suffix))
            .map(|name| format!("seg/{name}"))
            .collect()
    }

    fn contents(&mut self) -> impl PartialEq + use<> {
        let view = self.view();
        let at = |revision| view.range(&Range { revision, ..all() }).unwrap().records;
        (at(0), at(5500), view.sizes())
    }
}

/// Flips a bit in a segment to prove that startup does not read it.
#[test]
fn startup_skips_cold_segments_and_read_detects_corruption() {
    let mut paged = PagedStore::with_key_files();
    assert!(PagedStore::open(paged.disk.copy(), BUDGET_BYTES).contents() == paged.contents());
    let bytes = |name: &String| paged.disk.contents(name).unwrap().len();
    let key_bytes: usize = paged.files(".keys").iter().map(bytes).sum();
    assert!(key_bytes < 7000 * 20, "{key_bytes}");

    paged.disk.flip_bit(&paged.files(".seg")[0], 100, 0);
    let mut restarted = PagedStore::open(paged.disk.copy(), BUDGET_BYTES);
    assert_eq!(restarted.disk_store.damages(), []);
    let oldest = Range {
        revision: 2,
        ..one(0)
    };
    assert_eq!(restarted.view().range(&oldest).err(), Some(Refusal::Corrupt));
    assert!(restarted.view().has_damage());

    let (disk, newest) = (paged.disk.copy(), paged.files(".seg").pop().unwrap());
    disk.flip_bit(&newest, 100, 0);
    let opened = DiskStore::open_paged(Arc::new(disk), Options::deterministic(), Some(&paged.paging));
    let is_unnoticed = opened.is_ok_and(|(disk_store, _)| disk_store.damages().is_empty());
    assert!(!is_unnoticed, "a start reads the newest segments");
}

#[test]
fn corrupt_truncated_or_mismatched_key_file_is_replaced() {
    let mut paged = PagedStore::with_key_files();
    let (names, disk) = (paged.files(".keys"), paged.disk.copy());
    disk.flip_bit(&names[0], 50, 3);
    disk.open(&names[1]).unwrap().set_len(0).unwrap();
    disk.rename(&names[2], &names[3]).unwrap();
    let mut restarted = PagedStore::open(disk, BUDGET_BYTES);
    assert!(restarted.contents() == paged.contents());
    assert_eq!(restarted.files(".keys").len(), names.len() - 4);
    let view = restarted.view();
    while restarted.disk_store.collect_garbage(&view).unwrap() {}
    for name in &names {
        assert_eq!(restarted.disk.contents(name), paged.disk.contents(name));
    }
}

/// A key file is built in memory. Here the oldest segment, a single revision, has 1.2 MB of keys.
#[test]
fn key_file_is_limited_by_budget() {
    for (budget_mib, has_key_file) in [(4, false), (24, true)] {
        let mut paged = PagedStore::open(MemDisk::new(), budget_mib << 20);
        for (round, key_bytes) in [(0, 40_000), (1, 10)] {
            let pair = |number| (format!("{round}/{number:0key_bytes$}"), vec![0; 600_000]);
            paged.apply(&put_together(&Vec::from_iter((0..30).map(pair))));
        }
        let view = paged.view();
        while paged.disk_store.collect_garbage(&view).unwrap() {}
        assert_eq!(!paged.files(".keys").is_empty(), has_key_file);
    }
}

/// Only a bug or faulty memory can produce such a file.
#[test]
fn invalid_key_file_with_valid_checksum_does_not_prevent_startup() {
    let mut paged = PagedStore::with_key_files();
    // Both manifests name the oldest segment.
    paged.apply(&put("more", b""));
    let view = paged.view();
    paged.disk_store.checkpoint(&view).unwrap();
    let oldest = paged.files(".seg")[0].replace(".seg", ".keys");
    let (disk, name) = (
        paged.disk.copy(),
        &format!("seg/{}", oldest.rsplit('-').next().unwrap()),
    );
    let block = disk.contents(name).unwrap();
    let raw_len = u32::from_le_bytes(block[4..8].try_into().unwrap());
    let mut raw = lz4_flex::block::decompress(&block[12..], raw_len as usize).unwrap();
    // The version of the first key: lease and length of the key follow it.
    let first = raw
        .windows(key(0).len())
        .position(|bytes| bytes == key(0).as_bytes());
    raw[first.unwrap() - 3] = 9;
    let lengths = [raw_len.to_le_bytes(); 2].concat();
    let checksum = crc32c::crc32c(&[&lengths[..], &raw].concat());
    let wrong = [&lengths[..], &checksum.to_le_bytes(), &raw].concat();
    disk.open(name).unwrap().write_at(0, &wrong).unwrap();
    let mut restarted = PagedStore::open(disk, BUDGET_BYTES);
    assert!(restarted.contents() == paged.contents());
    assert_eq!(restarted.files(".keys"), [""; 0]);
}

#[test]
fn key_files_are_removed_when_values_fit_or_volume_is_full() {
    let mut paged = PagedStore::with_key_files();
    let mut full = PagedStore::open(paged.disk.copy(), BUDGET_BYTES);
    let space = full.disk.space().unwrap();
    full.disk
        .set_capacity(space.total_bytes - space.free_bytes + 100_000);
    (100..7000).for_each(|number| paged.apply(&delete(&key(number))));
    for paged in [&mut paged, &mut full] {
        assert!(!paged.files(".keys").is_empty());
        let view = paged.view();
        paged.disk_store.checkpoint(&view).unwrap();
        while paged.disk_store.collect_garbage(&view).unwrap() {}
        assert_eq!(paged.files(".keys"), [""; 0]);
    }
}

#[test]
fn key_files_are_removed_with_their_segments() {
    let mut paged = PagedStore::with_key_files();
    let old = paged.files(".keys");
    (0..7000).for_each(|number| paged.apply(&put(&key(number), &value(number))));
    let revision = paged.view().revision().0;
    paged.apply(&compact(revision));
    let view = paged.view();
    while paged.disk_store.collect_garbage(&view).unwrap() {}
    paged.disk_store.remove_replaced().unwrap();
    let new = paged.files(".keys");
    assert!(!new.is_empty() && old.iter().all(|name| !new.contains(name)));
}

#[test]
fn history_is_evicted_while_current_values_stay_resident() {
    let mut paged = PagedStore::filled(10_000, 50);
    assert!(paged.bytes() < 300_000, "{:?}", paged.view().memory());
    assert_eq!(paged.blocks_for(&all()), 0);
    assert_eq!(
        paged.view().hash_at(Revision(101)),
        PagedStore::filled(100, 50).view().hash_at(Revision(101))
    );
}

#[test]
fn evicted_value_is_read_once_and_keys_need_no_io() {
    let mut paged = PagedStore::filled(3000, 3000);
    assert_eq!(
        paged.blocks_for(&Range {
            keys_only: true,
            ..all()
        }),
        0
    );
    assert_eq!((paged.blocks_for(&one(7)), paged.blocks_for(&one(7))), (1, 0));
    assert!(
        paged.blocks_for(&all()) < 3000 / 10,
        "a range reads each block once"
    );
    assert_eq!(
        paged.blocks_for(&one(7)),
        0,
        "a scan does not push out what is in use"
    );
}

#[test]
fn store_shrinks_when_budget_is_lowered() {
    let mut paged = PagedStore::filled(400, 400);
    assert_eq!(paged.view().evicted_bytes(&all(), u64::MAX), 0);
    paged.paging.set_budget_bytes(BUDGET_BYTES / 4);
    assert!(paged.bytes() < BUDGET_BYTES / 4);
    assert!(paged.view().evicted_bytes(&all(), u64::MAX) > 200_000);
}

#[test]
fn watcher_receives_evicted_changes_and_previous_values() {
    let mut paged = PagedStore::filled(4000, 2000);
    let mut watches = paged.store.watches().watches();
    watches.add(Watch {
        from: Some(Revision(2)),
        prev: true,
        ..Watch::all(KeyRange::new(&all().key, &all().range_end))
    });
    let (mut received, mut context) = (0, Context::from_waker(Waker::noop()));
    for turn in 0..1000 {
        if turn == 900 {
            // The watcher is live by now.
            paged.apply(&put(&key(0), &value(4000)));
            watches.ask_progress(None);
        }
        let Poll::Ready(Some(WatchNotification::Events { events, .. })) = watches.poll_next(&mut context)
        else {
            continue;
        };
        for event in events.iter() {
            assert_eq!(event.record.value(), value(received));
            assert_eq!(
                event.prev.as_ref().map(|prev| prev.value().to_vec()),
                received.checked_sub(2000).map(value)
            );
            received += 1;
        }
    }
    assert_eq!(received, 4001);
}

#[test]
fn records_stay_in_memory_while_the_disk_is_full() {
    let mut paged = PagedStore::filled(1000, 1000);
    let space = paged.disk.space().unwrap();
    paged
        .disk
        .set_capacity(space.total_bytes - space.free_bytes + 100);
    (1000..2000).for_each(|number| paged.apply(&put(&key(number), &value(number))));
    assert_eq!(paged.view().range(&all()).unwrap().records.len(), 2000);
    assert!(paged.bytes() > BUDGET_BYTES);
    paged.disk.set_capacity(space.total_bytes);
    paged.apply(&put("more", b"room"));
    assert!(paged.bytes() < BUDGET_BYTES * 2 / 3);
}

#[test]
fn old_view_stays_readable_after_idle_store_removes_files() {
    let mut paged = PagedStore::filled(5000, 10);
    let old = paged.view();
    paged.apply(&compact(5001));
    let view = paged.view();
    while paged.disk_store.collect_garbage(&view).unwrap() {}
    paged.disk_store.remove_replaced().unwrap();
    assert!(
        paged.disk_store.disk_bytes() < 400_000,
        "{}",
        paged.disk_store.disk_bytes()
    );
    assert_eq!(
        old.range(&Range {
            revision: 2,
            ..one(0)
        })
        .unwrap()
        .records[0]
            .value(),
        value(0)
    );
}

#[test]
fn values_are_evicted_while_process_exceeds_budget() {
    let mut paged = PagedStore::filled(400, 400);
    paged.paging.note_process_bytes(3 * BUDGET_BYTES);
    assert!(paged.bytes() < BUDGET_BYTES / 4);
    (0..10).for_each(|_| paged.paging.note_process_bytes(BUDGET_BYTES / 2));
    paged.view().fit_cache();
    assert!(
        paged.blocks_for(&all()) > 0 && paged.bytes() > BUDGET_BYTES / 3,
        "they come back"
    );
}

/// Watches all keys with previous values, on a stream of its own.
fn watch_all(paged: &PagedStore, from: Option<Revision>) -> Watches {
    let mut watches = paged.store.watches().watches();
    watches.add(Watch {
        from,
        prev: true,
        ..Watch::all(KeyRange::new(&all().key, &all().range_end))
    });
    watches
}

fn large_response(watches: &mut Watches) -> Box<EventCursor> {
    match watches.poll_delivery(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(Delivery::Streamed { events, .. })) => events,
        other => panic!("no large response: {other:?}"),
    }
}

/// The previous values of a single revision may far exceed the memory budget.
#[test]
fn large_delete_is_streamed_to_watcher() {
    let mut paged = PagedStore::filled(4000, 4000);
    let mut watches = watch_all(&paged, None);
    paged.apply(&delete_all());
    // Distributes the events.
    watches.ask_progress(None);
    let blocks_before = paged.paging.blocks_read();
    let mut cursor = large_response(&mut watches);
    let (mut next, mut measured) = (Some(cursor.position()), Vec::new());
    while let Some(from) = next {
        let accept = |size| {
            measured.push(size);
            true
        };
        next = cursor.measure(from, accept).unwrap();
    }
    assert_eq!(measured.len(), 4000);
    assert_eq!(
        paged.paging.blocks_read(),
        blocks_before,
        "measuring loads no value"
    );
    for (number, size) in (0..).zip(measured) {
        let event = cursor.current().unwrap().unwrap();
        assert_eq!(event.size(true), size);
        assert_eq!(event.record.key(), key(number).as_bytes());
        assert_eq!(event.prev.as_ref().unwrap().value(), value(number));
        cursor.advance();
        cursor.park();
        assert!(paged.store.watches().parked_bytes() < BUDGET_BYTES * 3 / 4);
        // The tombstones are evicted meanwhile.
        if number == 1000 {
            paged.apply(&put("other", b""));
        }
    }
    assert!(cursor.is_finished());
}

/// Watchers that do not read share a bounded amount of memory, and lose no events.
#[test]
fn idle_watchers_drop_and_reload_buffered_events() {
    let paged = PagedStore::filled(2000, 2000);
    let idle = |_| {
        let mut cursor = large_response(&mut watch_all(&paged, Some(Revision(2))));
        assert_eq!(cursor.current().unwrap().unwrap().record.value(), value(0));
        cursor.advance();
        cursor.park();
        cursor
    };
    let mut cursors: Vec<_> = (0..100).map(idle).collect();
    // All their events would take 12 MiB.
    let share =
        almadia_store::MemoryPlan::new(BUDGET_BYTES).bytes(almadia_store::MemoryConsumer::WatchSlices);
    assert!((share / 4 * 3..=share).contains(&paged.store.watches().parked_bytes()));
    let rest = |mut cursor: Box<EventCursor>| {
        let mut values = Vec::new();
        while let Some(event) = cursor.current().unwrap() {
            values.push(event.record.value().to_vec());
            cursor.advance();
        }
        values
    };
    let (dropped, kept) = (rest(cursors.remove(0)), rest(cursors.pop().unwrap()));
    assert!(kept.len() > 100 && dropped == kept);
    assert!(
        kept.into_iter()
            .zip(1..)
            .all(|(found, number)| found == value(number))
    );
    drop(cursors);
    assert_eq!(paged.store.watches().parked_bytes(), 0);
}

/// Installing a snapshot holds two indexes in memory, but the values of only one state.
#[test]
fn store_evicts_values_before_installing_snapshot() {
    let mut paged = PagedStore::filled(400, 400);
    assert!(paged.view().memory().record_bytes > BUDGET_BYTES / 3);
    while paged.store.vacate_slice() {}
    let view = paged.store.views().load();
    assert!(view.memory().record_bytes < BUDGET_BYTES / 8);
    let records = view.range(&all()).unwrap().records;
    assert!(
        records
            .iter()
            .map(|record| record.value())
            .eq((0..400).map(value))
    );
}

/// Automatic compaction waits until no reclamation is pending.
#[test]
fn reclaim_stays_pending_until_space_is_freed() {
    let mut paged = PagedStore::filled(2000, 10);
    let used_bytes = |disk: &MemDisk| disk.space().map(|it| it.total_bytes - it.free_bytes).unwrap();
    let before = used_bytes(&paged.disk);
    paged.disk.set_capacity(before / 4 * 5);
    assert!(!paged.view().reclaim_pending());
    paged.apply(&compact(1000));
    let view = paged.view();
    while view.reclaim_pending() {
        paged.disk_store.collect_garbage(&view).unwrap();
    }
    assert!(used_bytes(&paged.disk) < before / 10 * 6);
}
