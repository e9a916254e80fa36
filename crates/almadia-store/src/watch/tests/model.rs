//! Compares the events that watchers receive with a plain list of all changes.
//!
//! The tests use random writes, compactions, snapshots, start revisions and slow readers. Inbox, dispatch and slice
//! limits are small in tests, so that all of them are reached.

use crate::record::Record;
use crate::store::Store;
use crate::watch::grace::advance_watch_clock;
use crate::watch::*;
use almadia_command::{
    Command, Compact, DeleteRange, Kind, LogIndex, Operation, OperationKind, Put, Term, Txn,
};
use bytes::Bytes;
use proptest::prelude::*;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

#[derive(Clone, Debug)]
enum Step {
    Put(u8),
    Delete(u8, u8),
    /// Two puts and a delete in one revision.
    Txn(u8, u8, u8),
    /// Compacts at this many revisions before the current one.
    Compact(i64),
    /// Publishes the applied changes.
    Publish,
    /// Runs one dispatch round.
    Turn,
    /// Installs a snapshot from a member that is ahead of this one.
    Snapshot,
    /// Adds a watcher: stream, range, start offset from the current revision (0 for now), and `prev_kv`.
    Watch(u8, u8, u8, i64, bool),
    Forget(u8),
    /// Reads a stream this many times.
    Read(u8, u8),
    /// Continues a stream's large response by this many events, or begins its next response.
    Stream(u8, u8),
    Progress(u8, bool),
    /// Advances the clock by this many seconds. Before the first time, compactions grant no grace.
    Wait(u64),
}

const STREAMS: usize = 3;

fn step() -> impl Strategy<Value = Step> {
    let key = 0u8..5;
    prop_oneof![
        8 => key.clone().prop_map(Step::Put),
        3 => (key.clone(), 1u8..4).prop_map(|(key, width)| Step::Delete(key, width)),
        3 => (key.clone(), key.clone(), key.clone()).prop_map(|(a, b, c)| Step::Txn(a, b, c)),
        2 => (0i64..6).prop_map(Step::Compact),
        8 => Just(Step::Publish),
        6 => Just(Step::Turn),
        1 => Just(Step::Snapshot),
        3 => (0u64..7).prop_map(Step::Wait),
        3 => (0..STREAMS as u8, key, 0u8..4, -8i64..6, any::<bool>())
            .prop_map(|(stream, key, width, from, prev)| Step::Watch(stream, key, width, from, prev)),
        1 => any::<u8>().prop_map(Step::Forget),
        6 => (0..STREAMS as u8, 1u8..8).prop_map(|(stream, times)| Step::Read(stream, times)),
        8 => (0..STREAMS as u8, 1u8..4).prop_map(|(stream, events)| Step::Stream(stream, events)),
        2 => (0..STREAMS as u8, any::<bool>()).prop_map(|(stream, all)| Step::Progress(stream, all)),
    ]
}

fn key(number: u8) -> Bytes {
    vec![b'a' + number].into()
}

fn put(number: u8, value: usize) -> Put {
    Put {
        key: key(number),
        value: value.to_string().into(),
        ..Put::default()
    }
}

/// All changes, with the previous versions.
#[derive(Default)]
struct ChangeHistory {
    events: Vec<(Record, Option<Record>)>,
}

impl ChangeHistory {
    /// The events that `watcher` must receive, from revision `from` up to `upto`.
    fn expected(&self, watcher: &WatcherExpectation, from: i64, upto: i64) -> Vec<&(Record, Option<Record>)> {
        let within = |record: &Record| (from..=upto).contains(&record.mod_revision().0);
        self.events
            .iter()
            .filter(|(record, _)| within(record) && watcher.range.bounds().contains(record.key()))
            .collect()
    }
}

struct WatcherExpectation {
    stream: usize,
    slot: WatchSlot,
    range: KeyRange,
    prev: bool,
    /// The first revision that the watcher has not received.
    next: i64,
    is_ended: bool,
}

/// A large response that the client has only partially read.
struct PartialResponse {
    slot: WatchSlot,
    revision: Revision,
    cursor: Box<EventCursor>,
    measured: Vec<EventSize>,
    taken: Vec<Event>,
}

struct WatchFixture {
    /// The store that clients see.
    store: Store,
    /// Applies the same commands but never compacts, so it has every version.
    oracle: Store,
    commands: Vec<Command>,
    past: ChangeHistory,
    streams: Vec<Watches>,
    streaming: [Option<PartialResponse>; STREAMS],
    watchers: Vec<WatcherExpectation>,
    now: Duration,
}

impl WatchFixture {
    fn new() -> Self {
        let mut store = Store::empty();
        store.enable_range_tombstones();
        let hub = store.watches();
        Self {
            store,
            oracle: Store::empty(),
            commands: Vec::new(),
            past: ChangeHistory::default(),
            streams: (0..STREAMS).map(|_| hub.watches()).collect(),
            streaming: Default::default(),
            watchers: Vec::new(),
            now: Duration::ZERO,
        }
    }

    fn apply(&mut self, kind: Kind) {
        let command = Command::from(kind);
        self.commands.push(command.clone());
        let index = LogIndex(self.commands.len() as u64);
        self.store.apply(index, Term(1), &command);
        while self.store.compact_slice(3) {
            if self.store.views().load().revision().0 % 2 == 0 {
                break;
            }
        }
        if !matches!(command.kind, Some(Kind::Compact(_))) {
            let before = self.oracle.publish();
            self.oracle.apply(index, Term(1), &command);
            let after = self.oracle.publish();
            for record in after.records_after(before.revision()) {
                let prev = before.get(record.key()).cloned();
                self.past.events.push((record.clone(), prev));
            }
        }
    }

    fn take(&mut self, step: Step) {
        let value = self.commands.len();
        match step {
            Step::Put(number) => self.apply(Kind::Put(put(number, value))),
            Step::Delete(number, width) => self.apply(Kind::DeleteRange(DeleteRange {
                key: key(number),
                range_end: key(number + width),
                ..DeleteRange::default()
            })),
            Step::Txn(one, other, gone) => {
                let operation = |kind| Operation { kind: Some(kind) };
                let deletion = DeleteRange {
                    key: key(gone),
                    ..DeleteRange::default()
                };
                let success = vec![
                    operation(OperationKind::DeleteRange(deletion)),
                    operation(OperationKind::Put(put(one, value))),
                    operation(OperationKind::Put(put(other, value + 1))),
                ];
                // The API layer rejects a transaction that writes a key twice.
                if one != other && one != gone && other != gone {
                    self.apply(Kind::Txn(Txn {
                        success,
                        ..Txn::default()
                    }));
                }
            }
            Step::Compact(back) => {
                let revision = self.store.revision().0 - back;
                self.apply(Kind::Compact(Compact {
                    revision,
                    ..Compact::default()
                }));
            }
            Step::Publish => {
                self.store.publish();
            }
            Step::Turn => {
                self.store.watches().turn();
            }
            Step::Wait(seconds) => self.wait(seconds),
            Step::Snapshot => self.install_snapshot(),
            Step::Watch(stream, number, width, from, prev) => self.watch(stream, number, width, from, prev),
            Step::Forget(which) => self.forget(which),
            Step::Read(stream, times) => {
                for _ in 0..times {
                    self.read(usize::from(stream));
                }
            }
            Step::Stream(stream, events) => {
                for _ in 0..events {
                    self.stream(usize::from(stream));
                }
            }
            Step::Progress(stream, all) => {
                let stream = usize::from(stream);
                let one = self.watchers.iter().find(|watcher| watcher.stream == stream);
                let slot = one.map(|watcher| watcher.slot).filter(|_| !all);
                self.streams[stream].ask_progress(slot);
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        advance_watch_clock(&self.store.watches(), self.now);
    }

    /// Installs a snapshot from a member that is two puts ahead and has compacted.
    fn install_snapshot(&mut self) {
        let mut other = Store::empty();
        for (number, command) in self.commands.iter().enumerate() {
            other.apply(LogIndex(number as u64 + 1), Term(1), command);
        }
        for number in 0..2 {
            let before = self.commands.len();
            let kind = Kind::Put(put(number, before));
            // Not applied here: only the snapshot brings it.
            let (index, command) = (LogIndex(before as u64 + 1), Command::from(kind));
            other.apply(index, Term(1), &command);
            self.commands.push(command.clone());
            let view = self.oracle.publish();
            self.oracle.apply(index, Term(1), &command);
            let after = self.oracle.publish();
            for record in after.records_after(view.revision()) {
                let prev = view.get(record.key()).cloned();
                self.past.events.push((record.clone(), prev));
            }
        }
        let index = LogIndex(self.commands.len() as u64 + 1);
        let compact = Command::from(Kind::Compact(Compact {
            revision: other.revision().0 - 1,
            ..Compact::default()
        }));
        other.apply(index, Term(1), &compact);
        self.commands.push(compact);
        while other.compact_slice(100) {}
        self.store.replace(other);
    }

    fn watch(&mut self, stream: u8, number: u8, width: u8, from: i64, prev: bool) {
        let end = if width == 0 {
            Bytes::new()
        } else {
            key(number + width)
        };
        let range = KeyRange::new(&key(number), &end);
        let now = self.store.views().load().revision().0;
        let from = (from != 0).then(|| Revision((now + from).max(1)));
        let stream = usize::from(stream);
        let watch = Watch {
            from,
            prev,
            ..Watch::all(range.clone())
        };
        let (slot, revision) = self.streams[stream].add(watch);
        assert_eq!(revision.0, now);
        self.watchers.push(WatcherExpectation {
            stream,
            slot,
            range,
            prev,
            next: from.map_or(now + 1, |from| from.0),
            is_ended: false,
        });
    }

    fn forget(&mut self, which: u8) {
        if !self.watchers.is_empty() {
            let watcher = self.watchers.remove(usize::from(which) % self.watchers.len());
            assert!(self.streams[watcher.stream].remove(watcher.slot));
            self.streaming[watcher.stream].take_if(|streaming| streaming.slot == watcher.slot);
        }
    }

    /// Polls a stream once. Returns true if it yielded a message.
    fn read(&mut self, stream: usize) -> bool {
        if self.streaming[stream].is_some() {
            self.stream(stream);
            return true;
        }
        let told = self.streams[stream].poll_next(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(told) = told else { return false };
        self.check(stream, told.expect("the store is there"));
        true
    }

    /// Reads a stream as the API layer does: it measures a large response, then takes one event at a time and parks the others.
    fn stream(&mut self, stream: usize) {
        let Some(mut streaming) = self.streaming[stream].take() else {
            return self.begin_response(stream);
        };
        match streaming.cursor.current() {
            Ok(None) => {}
            Ok(Some(event)) => {
                streaming.taken.push(event.clone());
                streaming.cursor.advance();
            }
            Err(refusal) => {
                assert_eq!(refusal, crate::Refusal::Compacted);
                assert!(streaming.cursor.position().0 <= self.store.views().load().compacted());
                // The stream ends, and its client starts again.
                self.streams[stream] = self.store.watches().watches();
                self.watchers.retain(|watcher| watcher.stream != stream);
                return;
            }
        }
        if !streaming.cursor.is_finished() {
            streaming.cursor.park();
            self.streaming[stream] = Some(streaming);
            return;
        }
        let prev = find(&mut self.watchers, stream, streaming.slot).prev;
        let sizes: Vec<_> = streaming.taken.iter().map(|event| event.size(prev)).collect();
        assert_eq!(sizes, streaming.measured, "the response has its announced length");
        if !streaming.taken.is_empty() {
            let told = WatchNotification::Events {
                slot: streaming.slot,
                events: Events(EventBatch::new(streaming.taken)),
                revision: streaming.revision,
            };
            self.check(stream, told);
        }
    }

    fn begin_response(&mut self, stream: usize) {
        let delivery = self.streams[stream].poll_delivery(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(delivery) = delivery else { return };
        match delivery.expect("the store is there") {
            Delivery::Whole(told) => self.check(stream, told),
            Delivery::Streamed {
                slot,
                events: mut cursor,
                revision,
            } => {
                let (mut measured, mut next) = (Vec::new(), Some(cursor.position()));
                while let Some(from) = next {
                    let accept = |size| {
                        measured.push(size);
                        true
                    };
                    next = cursor.measure(from, accept).expect("nothing was compacted since");
                }
                cursor.park();
                self.streaming[stream] = Some(PartialResponse {
                    slot,
                    revision,
                    cursor,
                    measured,
                    taken: Vec::new(),
                });
            }
        }
    }

    /// Compares a message with what its watchers expect.
    fn check(&mut self, stream: usize, told: WatchNotification) {
        let compacted = self.store.views().load().compacted().0;
        match told {
            WatchNotification::Events {
                slot,
                events,
                revision,
            } => {
                let watcher = find(&mut self.watchers, stream, slot);
                assert!(!watcher.is_ended);
                let last = events.last_revision().0;
                assert!(revision.0 >= last && revision <= self.store.views().load().revision());
                // Filtered, ordered, unique, atomic, resumable, reliable: exactly these events, all of each revision.
                let expected = self.past.expected(watcher, watcher.next, last);
                assert_eq!(
                    events.iter().map(|event| &event.record).collect::<Vec<_>>(),
                    expected.iter().map(|(record, _)| record).collect::<Vec<_>>()
                );
                for (event, (_, prev)) in events.iter().zip(expected) {
                    let before_is_compacted = event.record.mod_revision().0 - 1 < compacted;
                    match (&event.prev, watcher.prev) {
                        (None, false) => {}
                        (None, true) => assert!(prev.is_none() || before_is_compacted),
                        (found, true) => assert_eq!(found, prev),
                        // Shared with watchers that asked for previous versions; the API layer leaves them out.
                        (found, false) => assert_eq!(found, prev),
                    }
                }
                watcher.next = last + 1;
            }
            WatchNotification::Compacted { slot, compacted: at } => {
                let watcher = find(&mut self.watchers, stream, slot);
                assert_eq!(at.0, compacted);
                assert!(!watcher.is_ended);
                watcher.is_ended = true;
                // No watcher ends without need.
                assert!(watcher.next < at.0);
            }
            WatchNotification::Reached { slot, revision } => {
                // Bookmarkable: no event up to this revision is still to come for the watchers that the answer covers.
                let concerned = self.watchers.iter_mut().filter(|watcher| {
                    watcher.stream == stream && slot.is_none_or(|slot| slot == watcher.slot)
                });
                for watcher in concerned {
                    assert!(!watcher.is_ended && watcher.next <= revision.0 + 1);
                    assert!(self.past.expected(watcher, watcher.next, revision.0).is_empty());
                    watcher.next = revision.0 + 1;
                }
            }
        }
    }

    /// Asserts that no live watcher lags more than reported.
    fn check_lag(&self) {
        let now = self.store.views().load().revision().0;
        let behind = |watcher: &WatcherExpectation| {
            let first = *self.past.expected(watcher, watcher.next, now).first()?;
            Some(now + 1 - first.0.mod_revision().0)
        };
        let alive = self.watchers.iter().filter(|watcher| !watcher.is_ended);
        let lag = alive.filter_map(behind).max().unwrap_or(0);
        let said = self.store.watches().lag() as i64;
        assert!(said >= lag && said <= now, "{said} is said, {lag} it is");
    }

    /// Drains all streams and checks that no live watcher has missed an event.
    fn settle(&mut self) {
        self.store.publish();
        let hub = self.store.watches();
        for stream in 0..STREAMS {
            let mut silent = 0;
            while silent < 40 {
                while hub.turn() {}
                silent = if self.read(stream) { 0 } else { silent + 1 };
            }
        }
        let now = self.store.views().load().revision().0;
        for watcher in self.watchers.iter().filter(|watcher| !watcher.is_ended) {
            let missing = self.past.expected(watcher, watcher.next, now);
            assert!(
                missing.is_empty(),
                "{:?} is missing from {}",
                missing,
                watcher.next
            );
        }
        assert_eq!(self.store.watches().lag(), 0, "all is told");
    }
}

fn find(watchers: &mut [WatcherExpectation], stream: usize, slot: WatchSlot) -> &mut WatcherExpectation {
    let found = watchers
        .iter_mut()
        .find(|watcher| watcher.stream == stream && watcher.slot == slot);
    found.expect("only watchers that are there are told anything")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    /// The watch guarantees hold for any order of steps, and no watcher stays registered after its stream ends.
    #[test]
    fn watch_events_match_model(steps in proptest::collection::vec(step(), 1..120)) {
        let mut world = WatchFixture::new();
        for step in steps {
            world.take(step);
            world.check_lag();
        }
        world.settle();
        let hub = world.store.watches();
        world.streams.clear();
        prop_assert_eq!((hub.live(), hub.parked_bytes()), (0, 0));
        prop_assert!(hub.streams().inboxes.is_empty());
        let held = hub.shared.held.load(Ordering::SeqCst);
        prop_assert_eq!(held, i64::MAX, "compaction waits for no watcher");
    }
}

/// A watch from the compacted revision on receives that revision's changes, deletes included.
#[test]
fn watch_can_start_at_compacted_revision() {
    let mut world = WatchFixture::new();
    world.apply(Kind::Put(put(0, 1)));
    world.take(Step::Delete(0, 1));
    world.apply(Kind::Put(put(1, 1)));
    for compacted in [3, 4] {
        world.apply(Kind::Compact(Compact {
            revision: compacted,
            ..Compact::default()
        }));
        while world.store.compact_slice(100) {}
        world.store.publish();
        world.watch(0, 0, 4, compacted - world.store.revision().0, true);
        world.settle();
        assert!(world.watchers.iter().all(|watcher| watcher.next == 5));
    }
    let held: Vec<i64> = world
        .store
        .views()
        .load()
        .records_after(Revision(0))
        .map(|record| record.mod_revision().0)
        .collect();
    assert_eq!(held, [4], "nothing older is kept");
}

/// An unread stream also does not delay other streams.
#[test]
fn unread_stream_uses_bounded_memory() {
    let mut world = WatchFixture::new();
    for stream in [0, 1] {
        world.watch(stream, 0, 4, 0, false);
    }
    for number in 0..500 {
        world.apply(Kind::Put(put(number as u8 % 4, number)));
        world.store.publish();
        world.store.watches().turn();
        assert!(world.read(1), "the other stream hears of it at once");
        assert_eq!(world.watchers[1].next, number as i64 + 3);
        // A client that asks for progress and does not read holds no more memory.
        world.streams[0].ask_progress(None);
    }
    // The messages dequeued by the first request, its response, and later arrivals.
    let waiting = world.streams[0].waiting();
    assert!(waiting <= 2 * 6 + 1, "{waiting}");
    assert_eq!(
        world.store.watches().lag(),
        500,
        "the lag shows how far behind it is"
    );
    world.settle();
    assert_eq!(world.watchers[0].next, 502);
}

/// A stream that consumes each event immediately has no lag, even if its inbox is never empty.
#[test]
fn busy_stream_reports_no_lag() {
    let mut world = WatchFixture::new();
    for stream in [0, 1] {
        world.watch(stream, 0, 4, 0, false);
    }
    for number in 0..100 {
        world.apply(Kind::Put(put(number as u8 % 4, number)));
        world.store.publish();
        world.store.watches().turn();
        for stream in [0, 1] {
            assert!(world.read(stream));
        }
        assert!(world.store.watches().lag() <= 1);
    }
}

/// After its history is compacted, a slow stream receives an error, and never silently skips events.
#[test]
fn slow_stream_receives_compacted_error() {
    let mut world = WatchFixture::new();
    world.watch(0, 0, 4, 0, false);
    for number in 0..100 {
        world.apply(Kind::Put(put(0, number)));
        world.store.publish();
        world.store.watches().turn();
    }
    world.apply(Kind::Compact(Compact {
        revision: 90,
        ..Compact::default()
    }));
    world.settle();
    assert!(world.watchers[0].is_ended);
    assert_eq!(world.store.watches().live(), 0);
}

/// Watchers that are up to date still receive a put that is followed by a compaction in the same batch.
#[test]
fn compaction_does_not_cancel_synced_watchers() {
    let mut world = WatchFixture::new();
    world.watch(0, 0, 4, 0, false);
    for number in 0..4 {
        world.apply(Kind::Put(put(0, number)));
    }
    world.apply(Kind::Compact(Compact {
        revision: 5,
        ..Compact::default()
    }));
    assert!(!world.store.compact_slice(100), "nothing is left to do for now");
    world.settle();
    assert!(!world.watchers[0].is_ended);
    assert_eq!(world.watchers[0].next, 6);
    world.store.publish();
    let view = world.store.views().load();
    assert_eq!(view.records_after(Revision(0)).count(), 1, "then it is dropped");
}

/// A stalled stream's inbox is dropped even if it is not full, and no events are lost.
#[test]
fn stalled_stream_releases_records() {
    let mut world = WatchFixture::new();
    world.watch(0, 0, 0, 0, false);
    world.watch(1, 1, 0, 0, false);
    for number in 0..20 {
        world.apply(Kind::Put(put(u8::from(number >= 3), number)));
        world.store.publish();
        world.store.watches().turn();
        world.read(1);
    }
    assert_eq!(
        world.streams[0].waiting(),
        1,
        "only the note that it has missed events"
    );
    world.settle();
    assert_eq!(world.watchers[0].next, 5);
}

/// A large response whose events were dropped and then compacted fails instead of skipping them.
#[test]
fn large_response_fails_if_its_events_are_compacted() {
    let mut world = WatchFixture::new();
    (0..5).for_each(|number| world.apply(Kind::Put(put(number, 0))));
    world.store.publish();
    world.watch(0, 0, 5, 0, true);
    world.take(Step::Delete(0, 5));
    world.take(Step::Publish);
    world.take(Step::Turn);
    world.stream(0);
    let mut cursor = world.streaming[0].take().expect("the revision is large").cursor;
    world.take(Step::Put(0));
    world.take(Step::Compact(0));
    world.take(Step::Publish);
    let mut taken = 0;
    while cursor.current().is_ok_and(|event| event.is_some()) {
        cursor.advance();
        taken += 1;
    }
    assert!(taken < 5 && !cursor.is_finished());
    assert_eq!(cursor.current(), Err(crate::Refusal::Compacted));
}

/// A restore may skip a billion revisions.
#[test]
fn revision_gap_is_skipped_in_one_slice() {
    let restored = crate::RestoredState {
        applied: (LogIndex(1), Term(1)),
        membership: Bytes::new(),
        revision: Revision(1_000_000_000),
        compacted: Revision(0),
        sections: BTreeMap::new(),
        records: Vec::new(),
    };
    let store = Store::restore(restored).expect("the state is consistent");
    let mut watches = store.watches().watches();
    watches.add(Watch {
        from: Some(Revision(1)),
        ..Watch::all(KeyRange::new(b"a", b""))
    });
    let told = watches.poll_next(&mut Context::from_waker(Waker::noop()));
    assert!(told.is_pending());
    assert_eq!(store.watches().live(), 1);
}
