//! Queues matched events for one watch stream.
//!
//! An inbox is bounded. When it is full because the client does not read, its watchers get no more events here and read the revision log
//! instead, so no event is lost.
//!
//! It also publishes the first revision that the stream has not sent yet, readable without a lock.

use super::event::EventBatch;
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

/// Maximum number and size of the events queued for one stream. A single batch may exceed these limits.
const WAITING_EVENTS_MAX: usize = if cfg!(test) { 5 } else { 1000 };
const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// Maximum memory of the batches that a stream dequeues at once, unless the first is larger. The rest stay queued,
/// where they can be dropped.
const TAKEN_BYTES_MAX: u64 = if cfg!(test) { 200 } else { 32 * 1024 };

/// A sentinel meaning that all events have been sent.
pub(super) const ALL_TOLD: Revision = Revision(i64::MAX);

/// One stream's inbox.
#[derive(Debug)]
pub(super) struct Inbox {
    state: Mutex<InboxState>,
    /// The first revision that some watcher of the stream may not have received; written under the lock of the state.
    untold: AtomicI64,
}

impl Default for Inbox {
    fn default() -> Self {
        Self {
            state: Mutex::new(InboxState::default()),
            untold: AtomicI64::new(ALL_TOLD.0),
        }
    }
}

#[derive(Debug, Default)]
struct InboxState {
    arrived: VecDeque<QueuedNotification>,
    /// Whether batches were queued at the last [`Inbox::shed_if_stalled`] and none has been dequeued since.
    is_stalled: bool,
    events: usize,
    bytes: usize,
    /// Watchers that receive no live events until they have caught up.
    refused: BTreeSet<u64>,
    reader: Option<Waker>,
}

/// A queued notification for a watcher.
#[derive(Clone, Debug)]
pub(super) enum QueuedNotification {
    /// Events for the given watcher, starting at or after the given revision.
    Batch(u64, Arc<EventBatch>, Revision),
    /// The watcher missed events and must read the revision log starting at this revision.
    Missed(u64, Revision),
    /// A progress response for one or all watchers, ordered after all events queued before the request.
    Reached(Option<u64>, Revision),
}

impl QueuedNotification {
    /// Returns the first revision that the notification covers.
    fn first_revision(&self) -> Option<Revision> {
        match self {
            Self::Batch(_, _, from) | Self::Missed(_, from) => Some(*from),
            Self::Reached(..) => None,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DequeueResult {
    Something,
    Nothing,
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().expect("no task panics while holding an inbox")
    }

    /// Queues events that start no earlier than `from`. Returns the task to wake.
    pub(super) fn push(&self, watcher: u64, event_batch: &Arc<EventBatch>, from: Revision) -> Option<Waker> {
        let mut state = self.state();
        if state.refused.contains(&watcher) {
            return None;
        }
        let events = state.events + event_batch.events.len();
        let bytes = state.bytes + event_batch.bytes;
        if Mutant::WatchDrops.is_planted() && events > 8 {
            return None;
        }
        if state.events > 0 && (events > WAITING_EVENTS_MAX || bytes > WAITING_BYTES_MAX) {
            self.waits(from);
            return state.miss(watcher, from);
        }
        self.waits(from);
        (state.events, state.bytes) = (events, bytes);
        state
            .arrived
            .push_back(QueuedNotification::Batch(watcher, event_batch.clone(), from));
        state.reader.take()
    }

    /// Notifies a watcher that it receives no live events starting at `from`.
    pub(super) fn miss(&self, watcher: u64, from: Revision) -> Option<Waker> {
        let mut state = self.state();
        if state.refused.contains(&watcher) {
            return None;
        }
        self.waits(from);
        state.miss(watcher, from)
    }

    /// Queues a progress response after all pending notifications. Called only by the owning stream.
    pub(super) fn mark(&self, watcher: Option<u64>, revision: Revision) {
        self.state()
            .arrived
            .push_back(QueuedNotification::Reached(watcher, revision));
    }

    /// Drops the queued batches if the stream has dequeued none since the last call, because they would keep evicted
    /// records in memory. The affected watchers read the revision log instead.
    pub(super) fn shed_if_stalled(&self) {
        let mut state = self.state();
        let has_batches = state.events > 0;
        if !std::mem::replace(&mut state.is_stalled, has_batches) {
            return;
        }
        (state.events, state.bytes) = (0, 0);
        // Only the first loss of each watcher is kept: a later one would move it past the events in between.
        let mut missing = BTreeSet::new();
        for arrived in std::mem::take(&mut state.arrived) {
            match arrived {
                QueuedNotification::Batch(watcher, _, from) | QueuedNotification::Missed(watcher, from) => {
                    if missing.insert(watcher) {
                        state.arrived.push_back(QueuedNotification::Missed(watcher, from));
                    }
                }
                QueuedNotification::Reached(..) => state.arrived.push_back(arrived),
            }
        }
        state.refused.append(&mut missing);
        state.is_stalled = false;
    }

    /// Stops excluding a watcher that has caught up or ended.
    pub(super) fn readmit(&self, watcher: u64) {
        self.state().refused.remove(&watcher);
    }

    /// Returns the first revision that some watcher of this stream may not have received, or [`ALL_TOLD`]. The value
    /// reflects the last slice or batch that the stream consumed.
    pub(super) fn untold(&self) -> Revision {
        Revision(self.untold.load(Ordering::Relaxed))
    }

    /// Records that there are unsent events starting at `from`.
    pub(super) fn waits(&self, from: Revision) {
        self.untold.fetch_min(from.0, Ordering::Relaxed);
    }

    /// Returns the waker for the stream's task without queueing a notification.
    pub(super) fn wake(&self) -> Option<Waker> {
        self.state().reader.take()
    }

    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.state().arrived.len()
    }

    /// Appends the oldest notifications to `into`, or registers the task's waker if there are none. Call it only after
    /// sending all previously dequeued ones. `reads` is the first revision still to be read from the log.
    pub(super) fn take(
        &self,
        into: &mut VecDeque<QueuedNotification>,
        context: &Context<'_>,
        reads: Revision,
    ) -> DequeueResult {
        let mut state = self.state();
        if state.arrived.is_empty() {
            state.reader = Some(context.waker().clone());
            self.untold.store(reads.0, Ordering::Relaxed);
            return DequeueResult::Nothing;
        }
        let from = state.arrived.iter().find_map(QueuedNotification::first_revision);
        let from = from.unwrap_or(ALL_TOLD).min(reads);
        self.untold.store(from.0, Ordering::Relaxed);
        state.is_stalled = false;
        let mut bytes = 0;
        while let Some(arrived) = state.arrived.pop_front() {
            if let QueuedNotification::Batch(_, event_batch, _) = &arrived {
                bytes += event_batch.memory_bytes();
                if bytes > TAKEN_BYTES_MAX && !into.is_empty() {
                    state.arrived.push_front(arrived);
                    break;
                }
                state.events -= event_batch.events.len();
                state.bytes -= event_batch.bytes;
            }
            into.push_back(arrived);
        }
        DequeueResult::Something
    }
}

impl InboxState {
    fn miss(&mut self, watcher: u64, from: Revision) -> Option<Waker> {
        self.refused.insert(watcher);
        self.arrived.push_back(QueuedNotification::Missed(watcher, from));
        self.reader.take()
    }
}
