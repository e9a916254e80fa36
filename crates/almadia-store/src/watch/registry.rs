//! Matches new records to the live watchers of their keys.
//!
//! Each record is matched once, and the events of a range are collected once for all watchers of that range.
//!
//! It uses neither tasks nor clocks; [`super::WatchHub`] calls it under its lock.

use super::event::{EVENT_OVERHEAD_BYTES, Event, EventBatch, previous};
use super::inbox::Inbox;
use super::key_range::KeyRange;
use super::ranges::WatchRangeIndex;
use crate::index::RangeTombstone;
use crate::record::{Record, end_of};
use crate::revision_log::LogItem;
use crate::view::View;
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

/// Maximum number and size of the records matched per dispatch round, which then ends at the next revision boundary.
/// This bounds how long the lock is held.
const TURN_RECORDS_MAX: usize = if cfg!(test) { 7 } else { 1000 };
const TURN_BYTES_MAX: usize = 512 * 1024;

/// Maximum number of events collected per dispatch round across all groups. Only a very large revision exceeds it. A
/// group that is over the normal per-round limit then gets no batch, and its watchers stream the revision from the log.
const TURN_EVENTS_MAX: usize = if cfg!(test) { 4 } else { 64 * 1024 };
const GROUP_EVENTS_MAX: usize = if cfg!(test) { 3 } else { 2 * TURN_RECORDS_MAX };

/// Maximum size of the events that a dispatch round creates from a range tombstone.
const DELETION_BYTES_MAX: u64 = if cfg!(test) { 200 } else { 4 << 20 };

/// The live watchers.
#[derive(Debug, Default)]
pub(super) struct WatcherRegistry {
    /// The last revision dispatched to watchers. Undefined while no watcher is live.
    dispatched: Revision,
    ranges: WatchRangeIndex,
    groups: Vec<WatcherGroup>,
    /// Indices of unused groups.
    free: Vec<usize>,
    /// The position of each live watcher in its group. It is never iterated, because its order depends on addresses.
    positions: BTreeMap<LiveWatcherId, usize>,
    /// Number of events collected in this dispatch round across all groups.
    turn_events: usize,
    /// Memory of the batches created since the last [`WatcherRegistry::has_distributed`], counting each record once.
    distributed_bytes: u64,
}

/// All watchers of the same range.
#[derive(Debug, Default)]
struct WatcherGroup {
    followers: Vec<LiveWatcher>,
    /// Number of watchers that requested previous versions.
    prev_wanted: usize,
    /// The events collected in this dispatch round.
    gathered: Vec<Event>,
    /// Whether the group exceeded the event limit in this dispatch round.
    has_overflowed: bool,
}

/// A live watcher.
#[derive(Clone, Debug)]
pub(super) struct LiveWatcher {
    pub(super) inbox: Arc<Inbox>,
    pub(super) watcher: u64,
    pub(super) wants_prev: bool,
}

/// Identifies a watcher by its inbox address and its number within that inbox.
type LiveWatcherId = (usize, u64);

impl LiveWatcher {
    fn id(&self) -> LiveWatcherId {
        (Arc::as_ptr(&self.inbox).addr(), self.watcher)
    }
}

impl WatcherRegistry {
    /// Returns the number of live watchers.
    pub(super) fn live(&self) -> usize {
        self.positions.len()
    }

    /// Returns up to `count_max` ranges with the most watchers, in descending order.
    pub(super) fn followed(&self, count_max: usize) -> Vec<(KeyRange, usize)> {
        let mut followed = Vec::new();
        self.ranges.each(&mut |range, group| {
            followed.push((range, self.groups[group].followers.len()));
        });
        followed.sort_by(|one, other| other.1.cmp(&one.1).then_with(|| one.0.cmp(&other.0)));
        followed.truncate(count_max);
        followed
    }

    /// Returns the last dispatched revision.
    pub(super) fn dispatched(&self) -> Revision {
        self.dispatched
    }

    /// Returns true if at least `bytes` of batches were created since it last returned true.
    pub(super) fn has_distributed(&mut self, bytes: u64) -> bool {
        let has = self.distributed_bytes >= bytes;
        if has {
            self.distributed_bytes = 0;
        }
        has
    }

    /// Registers a watcher for the events after `upto`. Returns false if some of them were already dispatched or are no
    /// longer in the log, in which case the watcher must catch up first.
    pub(super) fn join(
        &mut self,
        range: &KeyRange,
        follower: LiveWatcher,
        upto: Revision,
        view: &View,
    ) -> bool {
        if self.positions.is_empty() {
            self.dispatched = upto.min(view.revision);
        }
        if self.dispatched > upto || !view.holds_from(Revision(self.dispatched.0 + 1)) {
            return false;
        }
        let group = match self.ranges.get(range) {
            Some(group) => group,
            None => self.add_group(range),
        };
        let group = &mut self.groups[group];
        group.prev_wanted += usize::from(follower.wants_prev);
        self.positions.insert(follower.id(), group.followers.len());
        group.followers.push(follower);
        true
    }

    /// Re-registers a watcher that missed events and has caught up.
    pub(super) fn rejoin(&mut self, follower: &LiveWatcher, upto: Revision) -> bool {
        let caught_up = self.dispatched <= upto;
        if caught_up {
            follower.inbox.readmit(follower.watcher);
        }
        caught_up
    }

    /// Unregisters a live watcher.
    ///
    /// # Panics
    /// Panics if the watcher is not live.
    pub(super) fn leave(&mut self, range: &KeyRange, follower: &LiveWatcher) {
        let number = self.ranges.get(range).expect("a live watcher has a group");
        let group = &mut self.groups[number];
        let at = self.positions.remove(&follower.id());
        let at = at.expect("a live watcher has a position");
        let gone = group.followers.swap_remove(at);
        assert_eq!(gone.id(), follower.id(), "a live watcher is at its position");
        if let Some(moved) = group.followers.get(at) {
            self.positions.insert(moved.id(), at);
        }
        gone.inbox.readmit(gone.watcher);
        group.prev_wanted -= usize::from(gone.wants_prev);
        if group.followers.is_empty() {
            self.ranges.remove(range);
            self.groups[number] = WatcherGroup::default();
            self.free.push(number);
        }
    }

    fn add_group(&mut self, range: &KeyRange) -> usize {
        let number = self.free.pop().unwrap_or_else(|| {
            self.groups.push(WatcherGroup::default());
            self.groups.len() - 1
        });
        self.ranges.insert(range, number);
        number
    }

    /// Dispatches a bounded number of new records from `view`.
    pub(super) fn turn(&mut self, view: &View, wake: &mut Vec<Waker>) {
        if self.positions.is_empty() || view.revision <= self.dispatched {
            return;
        }
        let from = Revision(self.dispatched.0 + 1);
        if !view.holds_from(from) {
            // A snapshot has replaced the store and is further ahead: each watcher must read for itself.
            if !Mutant::WatchOverSnapshot.is_planted() {
                self.all_miss(from, wake);
            }
            self.dispatched = view.revision;
            return;
        }
        let mut touched = Vec::new();
        self.turn_events = 0;
        self.dispatched = self.gather(view, &mut touched);
        for number in touched {
            self.hand_over(number, from, wake);
        }
    }

    /// Matches the next complete revisions against the watched ranges. Returns the last revision processed.
    fn gather(&mut self, view: &View, touched: &mut Vec<usize>) -> Revision {
        let (mut current, mut records, mut bytes) = (self.dispatched, 0, 0);
        for item in view.log_items_from(end_of(self.dispatched)) {
            let (first, count) = match item {
                LogItem::Record(record) => (record, 1),
                LogItem::RangeTombstone(tombstone) => (tombstone.first(), tombstone.len() as usize),
            };
            let revision = first.mod_revision();
            if revision > current && (records >= TURN_RECORDS_MAX || bytes >= TURN_BYTES_MAX) {
                return current;
            }
            current = revision;
            records += count;
            bytes += first.encoded().len();
            match item {
                LogItem::Record(record) => self.gather_one(view, record, touched),
                LogItem::RangeTombstone(tombstone) => self.gather_deletion(view, tombstone, touched),
            }
        }
        view.revision
    }

    /// Matches a range tombstone without visiting the keys that have no watcher. A group with too many events reads them
    /// from the history instead.
    fn gather_deletion(&mut self, view: &View, tombstone: &RangeTombstone, touched: &mut Vec<usize>) {
        let mut matches = Vec::new();
        self.ranges
            .intersecting(&|key| tombstone.key_from(key), &mut |bounds, number| {
                matches.push((tombstone.ranks(bounds), number));
            });
        // Narrow ranges come first, so that as many groups as possible fit.
        matches.sort_by_key(|(ranks, _)| ranks.end - ranks.start);
        let (mut records, mut bytes) = (BTreeMap::new(), 0);
        for (ranks, number) in matches {
            let fits = bytes <= DELETION_BYTES_MAX
                && ranks.end - ranks.start <= GROUP_EVENTS_MAX as u64
                && tombstone.records(ranks).all(|record| {
                    bytes += record.memory_bytes();
                    records.insert(record.sub(), record);
                    bytes <= DELETION_BYTES_MAX
                });
            let group = &mut self.groups[number];
            if !fits && !group.has_overflowed {
                touched.extend(group.gathered.is_empty().then_some(number));
                (group.has_overflowed, group.gathered) = (true, Vec::new());
            }
        }
        for record in records.values() {
            self.gather_one(view, record, touched);
        }
    }

    fn gather_one(&mut self, view: &View, record: &Record, touched: &mut Vec<usize>) {
        let mut prev: Option<Option<Record>> = None;
        let (groups, is_full) = (&mut self.groups, self.turn_events >= TURN_EVENTS_MAX);
        let mut events = 0;
        self.ranges.containing(record.key(), &mut |number| {
            let group = &mut groups[number];
            if group.has_overflowed || is_full && group.gathered.len() >= GROUP_EVENTS_MAX {
                (group.has_overflowed, group.gathered) = (true, Vec::new());
                return;
            }
            if group.gathered.is_empty() {
                touched.push(number);
            }
            events += 1;
            let prev = if group.prev_wanted > 0 && !Mutant::PrevForgotten.is_planted() {
                prev.get_or_insert_with(|| previous(view, record)).clone()
            } else {
                None
            };
            group.gathered.push(Event {
                record: record.clone(),
                prev,
            });
        });
        if events > 0 {
            let prev_bytes = prev.flatten().map_or(0, |prev| prev.encoded().len());
            let bytes =
                record.encoded().len() + prev_bytes + EVENT_OVERHEAD_BYTES + events * size_of::<Event>();
            self.distributed_bytes += bytes as u64;
            self.turn_events += events;
        }
    }

    fn hand_over(&mut self, number: usize, from: Revision, wake: &mut Vec<Waker>) {
        let group = &mut self.groups[number];
        if std::mem::take(&mut group.has_overflowed) {
            let followers = group.followers.iter();
            wake.extend(followers.filter_map(|follower| follower.inbox.miss(follower.watcher, from)));
            return;
        }
        let event_batch = EventBatch::new(std::mem::take(&mut group.gathered));
        let pushed = group
            .followers
            .iter()
            .map(|follower| follower.inbox.push(follower.watcher, &event_batch, from));
        wake.extend(pushed.flatten());
    }

    fn all_miss(&self, from: Revision, wake: &mut Vec<Waker>) {
        let followers = self.groups.iter().flat_map(|group| &group.followers);
        wake.extend(followers.filter_map(|follower| follower.inbox.miss(follower.watcher, from)));
    }

    /// Wakes all streams to signal shutdown.
    pub(super) fn close(&self, wake: &mut Vec<Waker>) {
        let followers = self.groups.iter().flat_map(|group| &group.followers);
        wake.extend(followers.filter_map(|follower| follower.inbox.wake()));
    }
}
