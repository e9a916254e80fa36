//! Manages the watchers of one stream and yields their events.

use super::WatchHub;
use super::cursor::EventCursor;
use super::event::{Event, EventBatch, Events, drop_compacted_previous, load_previous};
use super::history::{self, LOADED_BYTES_MAX, WatchFilter, WatchSelector};
use super::inbox::{ALL_TOLD, DequeueResult, Inbox, QueuedNotification};
use super::key_range::KeyRange;
use super::planted;
use super::registry::LiveWatcher;
use crate::index::ChangeKinds;
use crate::record::{Record, end_of};
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Memory threshold above which events are streamed through a cursor.
const WHOLE_BYTES_MAX: u64 = if cfg!(test) { 200 } else { 32 * 1024 };

/// A stream yields to other tasks after reading this many events from the history. A slice costs [`SLICE_EFFORT`] more.
const TURN_EFFORT_MAX: usize = if cfg!(test) { 10 } else { 256 };
const SLICE_EFFORT: usize = 4;

/// The parameters of a new watcher.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The keys to watch.
    pub range: KeyRange,
    /// The first revision to send, or `None` for the next revision. May be a future revision.
    pub from: Option<Revision>,
    /// Whether to send put events.
    pub puts: bool,
    /// Whether to send delete events.
    pub deletes: bool,
    /// Whether to include the previous version in each event.
    pub prev: bool,
}

impl Watch {
    /// Watches all changes to a range, starting at the next revision.
    pub fn all(range: KeyRange) -> Self {
        Self {
            range,
            from: None,
            puts: true,
            deletes: true,
            prev: false,
        }
    }
}

/// Identifies one watcher of a stream; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchSlot(u64);

/// The next message of a stream.
#[derive(Clone, Debug)]
pub enum WatchNotification {
    /// Changes for one watcher.
    Events {
        /// The watcher.
        slot: WatchSlot,
        /// The events, in order.
        events: Events,
        /// The response header revision, which is at least that of the last event.
        revision: Revision,
    },
    /// The revision that the watcher needs next is compacted, so the watcher has ended.
    Compacted {
        /// The watcher.
        slot: WatchSlot,
        /// The compacted revision.
        compacted: Revision,
    },
    /// A progress notification: all events up to `revision` have been sent to one or all watchers of the stream.
    Reached {
        /// The watcher, or `None` for all watchers of the stream.
        slot: Option<WatchSlot>,
        /// The last revision whose events have all been sent.
        revision: Revision,
    },
}

/// The next message of a stream, for callers that send large messages incrementally.
#[derive(Debug)]
#[non_exhaustive]
pub enum Delivery {
    /// A message with at most 32 KiB of events.
    Whole(WatchNotification),
    /// Like [`WatchNotification::Events`], for events that may be of any size.
    Streamed {
        /// The watcher.
        slot: WatchSlot,
        /// A cursor over the events.
        events: Box<EventCursor>,
        /// The response header revision, which is at least that of the last event.
        revision: Revision,
    },
}

/// The watchers of a stream. A stream that is not polled uses a bounded amount of memory. Dropping it ends all of them.
#[derive(Debug)]
pub struct Watches {
    hub: WatchHub,
    inbox: Arc<Inbox>,
    watchers: BTreeMap<u64, Watcher>,
    /// Lagging watchers, which are catching up from the revision log.
    behind: BTreeSet<u64>,
    /// The lagging watcher that read most recently, for round-robin scheduling.
    last_turn: u64,
    /// The position of the slowest lagging watcher, in the previous round and in the current one.
    slowest: [Revision; 2],
    /// The stream's number in the hub.
    stream: u64,
    /// Notifications dequeued from the inbox but not yet delivered.
    queue: VecDeque<QueuedNotification>,
    /// Watchers with an unanswered progress request, and whether there has been another request since.
    asked: BTreeMap<Option<u64>, bool>,
    next_number: u64,
    /// Whether a progress request for the stream waits for watchers that have missed events.
    is_progress_deferred: bool,
    /// The cost of the slices that were read since the stream last yielded to other tasks.
    effort: usize,
    /// Set if an evicted record was unreadable. The stream ends, and the client resumes elsewhere or after the repair.
    is_broken: bool,
}

#[derive(Debug)]
struct Watcher {
    selection: WatchSelector,
    /// The requested start revision, or 0. As in etcd, no progress is reported until the store reaches it.
    start: Revision,
    /// The first revision that the watcher has not received.
    next: Revision,
    state: WatcherState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatcherState {
    /// Catching up from the revision log, and not yet registered with the hub.
    New,
    /// Receives new events from the hub.
    Live,
    /// Missed live events and is catching up from the revision log.
    Missed,
    /// Cancelled because its next revision is compacted.
    Ended,
}

impl Watches {
    pub(super) fn new(hub: WatchHub) -> Self {
        let inbox = Arc::default();
        Self {
            stream: hub.enter(&inbox),
            hub,
            inbox,
            watchers: BTreeMap::new(),
            behind: BTreeSet::new(),
            last_turn: 0,
            slowest: [ALL_TOLD; 2],
            queue: VecDeque::new(),
            asked: BTreeMap::new(),
            next_number: 0,
            is_progress_deferred: false,
            effort: 0,
            is_broken: false,
        }
    }

    /// The number of watchers, including ended ones that have not been removed.
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    /// Whether there is no watcher.
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Adds a watcher; returns its slot and the store's current revision.
    pub fn add(&mut self, watch: Watch) -> (WatchSlot, Revision) {
        let number = self.next_number;
        self.next_number += 1;
        let now = self.hub.view().revision();
        let watcher = Watcher {
            selection: WatchSelector {
                range: watch.range,
                filter: WatchFilter {
                    kinds: ChangeKinds {
                        puts: watch.puts,
                        deletes: watch.deletes,
                    },
                    prev: watch.prev,
                },
            },
            start: watch.from.unwrap_or(Revision(0)),
            next: watch
                .from
                .filter(|from| *from <= now || !Mutant::WatchFuture.is_planted())
                .map(|from| Revision(from.0 + i64::from(Mutant::WatchSkipsStart.is_planted())))
                .unwrap_or(Revision(now.0 + 1))
                .max(Revision(1)),
            state: WatcherState::New,
        };
        let is_at_the_present = watcher.next > now;
        let next = watcher.next;
        self.watchers.insert(number, watcher);
        self.fall_behind(number, next);
        if is_at_the_present {
            // If this fails now, the next poll continues.
            self.try_to_join(number);
        }
        if self.behind.contains(&number) {
            self.inbox.waits(next);
        }
        (WatchSlot(number), now)
    }

    /// Removes a watcher, so that no further messages are sent for it. Returns false if it does not exist.
    pub fn remove(&mut self, slot: WatchSlot) -> bool {
        let Some(watcher) = self.watchers.remove(&slot.0) else {
            return false;
        };
        self.behind.remove(&slot.0);
        self.leave(slot.0, &watcher);
        true
    }

    /// Requests a progress message ([`WatchNotification::Reached`]) after all current events, for one watcher or, with `None`, the
    /// whole stream. No message is sent if a new watcher has not caught up, or if there are no watchers.
    pub fn ask_progress(&mut self, slot: Option<WatchSlot>) {
        let number = slot.map(|slot| slot.0);
        if !self.may_report(number, self.hub.view().revision()) {
            return;
        }
        // One mark at a time: a client that requests progress and does not read must not make its inbox grow.
        if let Some(again) = self.asked.get_mut(&number) {
            *again = true;
            return;
        }
        self.asked.insert(number, false);
        let revision = if Mutant::ProgressAhead.is_planted() {
            let revision = self.hub.view().revision();
            self.queue
                .push_front(QueuedNotification::Reached(number, revision));
            return;
        } else {
            self.hub.dispatch_all()
        };
        self.inbox.mark(number, revision);
    }

    /// Like [`Watches::have_reached`], and defers the stream's request while its watchers read events that they missed.
    fn may_report(&mut self, number: Option<u64>, revision: Revision) -> bool {
        let has_missed = |number| self.watchers[number].state == WatcherState::Missed;
        self.is_progress_deferred |= number.is_none() && self.behind.iter().any(has_missed);
        self.have_reached(number, revision)
    }

    /// Returns true if the watcher is live and not waiting for a future revision. With `None`, checks all watchers and
    /// requires at least one.
    fn have_reached(&self, number: Option<u64>, revision: Revision) -> bool {
        let has_reached = |watcher: &Watcher| {
            watcher.state == WatcherState::Live
                && watcher.start <= revision
                && watcher.next.0 <= revision.0.saturating_add(1)
        };
        match number {
            Some(number) => self.watchers.get(&number).is_some_and(has_reached),
            None => !self.watchers.is_empty() && self.watchers.values().all(has_reached),
        }
    }

    /// Polls for the next message, yielding `None` if the store is dropped or unreadable. Reads a bounded part of the
    /// history, but always complete revisions. Use [`Watches::poll_delivery`] to avoid buffering a large revision.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<WatchNotification>> {
        loop {
            let (slot, events, revision) = match ready!(self.poll_delivery(context)) {
                Some(Delivery::Streamed {
                    slot,
                    events,
                    revision,
                }) => (slot, events.collect(), revision),
                Some(Delivery::Whole(told)) => return Poll::Ready(Some(told)),
                None => return Poll::Ready(None),
            };
            match events {
                Ok(events) if events.is_empty() => {}
                Ok(events) => {
                    let events = Events(EventBatch::new(events));
                    return Poll::Ready(Some(WatchNotification::Events {
                        slot,
                        events,
                        revision,
                    }));
                }
                Err(_) => self.is_broken = true,
            }
        }
    }

    /// Like [`Watches::poll_next`], in bounded memory. The caller must send all events of a cursor before the next
    /// message, or end the stream.
    pub fn poll_delivery(&mut self, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        while self.effort < TURN_EFFORT_MAX {
            while !self.is_broken
                && let Some(next) = self.queue.pop_front()
            {
                if let Some(told) = self.tell(next) {
                    return Poll::Ready(Some(told));
                }
            }
            if self.behind.is_empty() && std::mem::take(&mut self.is_progress_deferred) {
                self.ask_progress(None);
                continue;
            }
            if !self.is_broken && self.take(context) == DequeueResult::Something {
                continue;
            }
            if self.is_broken || self.hub.is_closed() {
                return Poll::Ready(None);
            }
            if self.behind.is_empty() {
                return Poll::Pending;
            }
            if let Some(told) = self.read_slice() {
                return Poll::Ready(Some(told));
            }
        }
        self.effort = 0;
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Waits for the next message. Returns `None` once the store is dropped.
    pub async fn next(&mut self) -> Option<WatchNotification> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    /// Returns the number of queued, undelivered messages.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.queue.len() + self.inbox.waiting()
    }

    fn take(&mut self, context: &Context<'_>) -> DequeueResult {
        if self.behind.is_empty() {
            self.slowest = [ALL_TOLD; 2];
        }
        self.inbox.take(&mut self.queue, context, self.slowest[0])
    }

    fn tell(&mut self, next: QueuedNotification) -> Option<Delivery> {
        match next {
            QueuedNotification::Batch(number, event_batch, _) => self.open_batch(number, event_batch),
            QueuedNotification::Missed(number, from) => {
                let watcher = self.watchers.get_mut(&number);
                let Some(watcher) = watcher.filter(|watcher| watcher.state != WatcherState::Ended) else {
                    self.inbox.readmit(number);
                    return None;
                };
                watcher.next = watcher.next.max(from);
                watcher.state = WatcherState::Missed;
                let next = watcher.next;
                self.fall_behind(number, next);
                None
            }
            QueuedNotification::Reached(number, revision) => {
                let told = self
                    .may_report(number, revision)
                    .then_some(WatchNotification::Reached {
                        slot: number.map(WatchSlot),
                        revision,
                    });
                let again = self.asked.remove(&number).unwrap_or(false);
                if again && self.hub.view().revision() > revision {
                    self.ask_progress(number.map(WatchSlot));
                }
                told.map(Delivery::Whole)
            }
        }
    }

    /// Selects a watcher's events from a batch, and loads their previous versions unless that takes too much memory.
    fn open_batch(&mut self, number: u64, event_batch: Arc<EventBatch>) -> Option<Delivery> {
        let watcher = self.watchers.get_mut(&number);
        let watcher = watcher.filter(|watcher| watcher.state != WatcherState::Ended)?;
        let (from, filter) = (watcher.next, watcher.selection.filter);
        let last = event_batch.events.last()?.record.mod_revision();
        watcher.next = from.max(Revision(last.0 + 1));
        let is_wanted = |event: &&Event| event.record.mod_revision() >= from && filter.include(&event.record);
        let has_stub = |event: &Event| event.prev.as_ref().is_some_and(Record::is_stub);
        if Mutant::WatchTwice.is_planted() && last.0 % 16 == 0 {
            let once = event_batch
                .events
                .iter()
                .filter(is_wanted)
                .filter(|event| !has_stub(event));
            let twice = EventBatch::new(once.clone().chain(once).cloned().collect());
            return self.deliver(number, twice, last);
        }
        if Mutant::WatchSplitsRevision.is_planted()
            && let [first, second] = &event_batch.events[..]
            && is_wanted(&first)
            && !has_stub(first)
        {
            watcher.next = from;
            let [first, second] = [first, second].map(|event| EventBatch::new(vec![event.clone()]));
            self.queue
                .push_front(QueuedNotification::Batch(number, second, from));
            return self.deliver(number, first, last);
        }
        if event_batch
            .events
            .iter()
            .all(|event| is_wanted(&event) && !has_stub(event))
        {
            return self.deliver(number, event_batch, last);
        }
        let mut own: Vec<Event> = event_batch.events.iter().filter(is_wanted).cloned().collect();
        let (first, last) = (
            own.first()?.record.mod_revision(),
            own.last()?.record.mod_revision(),
        );
        if !filter.prev {
            own.iter_mut().for_each(|event| event.prev = None);
        }
        let view = self.hub.view_with(first);
        drop_compacted_previous(&view, &mut own);
        if own.len() == 1 || own.iter().map(Event::evicted_bytes).sum::<u64>() <= LOADED_BYTES_MAX {
            load_previous(&view, &mut own)
                .inspect_err(|_| self.is_broken = true)
                .ok()?;
            return self.deliver(number, EventBatch::new(own), last);
        }
        if first < view.compacted() {
            return Some(self.end(number, view.compacted()));
        }
        Some(streamed(
            number,
            self.cursor(number, first, last)?
                .compacted_at(Some(view.compacted())),
            last,
        ))
    }

    /// Builds a delivery from the loaded events of complete revisions. Returns `None` if there are no events.
    fn deliver(&self, number: u64, event_batch: Arc<EventBatch>, revision: Revision) -> Option<Delivery> {
        let first = event_batch.events.first()?.record.mod_revision();
        if event_batch.memory_bytes() <= WHOLE_BYTES_MAX {
            return Some(Delivery::Whole(WatchNotification::Events {
                slot: WatchSlot(number),
                events: Events(planted::distort(event_batch)),
                revision,
            }));
        }
        let last = event_batch.events.last()?.record.mod_revision();
        let is_complete = !event_batch.events.iter().any(Event::lacks_previous);
        let cursor = self
            .cursor(number, first, last)?
            .compacted_at(is_complete.then_some(Revision(0)))
            .buffering(event_batch, end_of(last));
        Some(streamed(number, cursor, revision))
    }

    fn cursor(&self, number: u64, first: Revision, last: Revision) -> Option<EventCursor> {
        let selection = self.watchers.get(&number)?.selection.clone();
        Some(EventCursor::new(self.hub.clone(), selection, first, last))
    }

    fn fall_behind(&mut self, number: u64, next: Revision) {
        self.behind.insert(number);
        self.slowest = self.slowest.map(|slowest| slowest.min(next));
    }

    /// Reads one slice for the next lagging watcher.
    fn read_slice(&mut self) -> Option<Delivery> {
        let after = self.behind.range(self.last_turn + 1..).next();
        if after.is_none() {
            self.slowest = [self.slowest[1], ALL_TOLD];
        }
        let number = *after.or_else(|| self.behind.first())?;
        self.last_turn = number;
        self.effort += SLICE_EFFORT;
        let watcher = self.watchers.get_mut(&number)?;
        let view = match watcher.state {
            WatcherState::Missed => self.hub.view_with(watcher.next),
            _ => self.hub.view(),
        };
        self.slowest[1] = self.slowest[1].min(watcher.next);
        if watcher.next < view.compacted() {
            if Mutant::WatchCompactedAtHead.is_planted() {
                return Some(self.end(number, view.revision()));
            }
            return Some(self.end(number, view.compacted()));
        }
        let first = watcher.next;
        let slice = history::read(&view, &watcher.selection, first)
            .and_then(|mut slice| load_previous(&view, &mut slice.events).map(|()| slice));
        let slice = slice.inspect_err(|_| self.is_broken = true).ok()?;
        self.effort += slice.events.len();
        let (revision, sub) = slice.end;
        let last = Revision(revision.0 - i64::from(sub == 0));
        watcher.next = Revision(last.0.saturating_add(1));
        if last >= view.revision() {
            if Mutant::WatchStaysBehind.is_planted() && watcher.state == WatcherState::Missed {
                self.behind.remove(&number);
            } else {
                self.try_to_join(number);
            }
        }
        let event_batch = EventBatch::new(slice.events);
        if sub == 0 && event_batch.memory_bytes() <= WHOLE_BYTES_MAX {
            return self.deliver(number, event_batch, view.revision());
        }
        let cursor = self
            .cursor(number, first, last)?
            .compacted_at(Some(view.compacted()));
        Some(streamed(
            number,
            cursor.buffering(event_batch, slice.end),
            view.revision(),
        ))
    }

    fn try_to_join(&mut self, number: u64) {
        let follower = self.follower(number);
        let Some(watcher) = self.watchers.get_mut(&number) else {
            return;
        };
        let upto = Revision(watcher.next.0 - 1);
        let joined = match watcher.state {
            WatcherState::New => self.hub.join(&watcher.selection.range, follower, upto),
            WatcherState::Missed => self.hub.rejoin(&follower, upto),
            WatcherState::Live | WatcherState::Ended => unreachable!("only watchers that are behind join"),
        };
        if joined {
            watcher.state = WatcherState::Live;
            self.behind.remove(&number);
        }
    }

    fn follower(&self, number: u64) -> LiveWatcher {
        let watcher = self.watchers.get(&number);
        LiveWatcher {
            inbox: self.inbox.clone(),
            watcher: number,
            wants_prev: watcher.is_some_and(|watcher| watcher.selection.filter.prev),
        }
    }

    fn end(&mut self, number: u64, compacted: Revision) -> Delivery {
        self.behind.remove(&number);
        if let Some(mut watcher) = self.watchers.remove(&number) {
            self.leave(number, &watcher);
            watcher.state = WatcherState::Ended;
            self.watchers.insert(number, watcher);
        }
        Delivery::Whole(WatchNotification::Compacted {
            slot: WatchSlot(number),
            compacted,
        })
    }

    fn leave(&self, number: u64, watcher: &Watcher) {
        if matches!(watcher.state, WatcherState::Live | WatcherState::Missed) {
            let follower = LiveWatcher {
                inbox: self.inbox.clone(),
                watcher: number,
                wants_prev: watcher.selection.filter.prev,
            };
            self.hub
                .leave(std::iter::once((&watcher.selection.range, follower)));
        }
    }
}

fn streamed(number: u64, cursor: EventCursor, revision: Revision) -> Delivery {
    Delivery::Streamed {
        slot: WatchSlot(number),
        events: Box::new(cursor),
        revision,
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        let followers = self.watchers.iter().filter_map(|(number, watcher)| {
            let follows = matches!(watcher.state, WatcherState::Live | WatcherState::Missed);
            follows.then(|| {
                let follower = LiveWatcher {
                    inbox: self.inbox.clone(),
                    watcher: *number,
                    wants_prev: watcher.selection.filter.prev,
                };
                (&watcher.selection.range, follower)
            })
        });
        self.hub.leave(followers);
        self.hub.exit(self.stream);
    }
}
