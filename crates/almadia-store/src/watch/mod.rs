//! Sends changes to watchers, without a queue for each watcher.
//!
//! The revision log is the queue. A watcher is a range of keys and a cursor: the next revision that it has not
//! received. A watcher that is behind reads the log in slices ([`Watches::poll_next`]), each from the current view. A
//! watcher that has caught up is *live*: one task ([`WatchHub::run`]) matches each new record once, after it is
//! published, and adds it to the inbox of each stream that watches its key. An inbox is bounded; when it is full, its
//! watchers fall behind and read the log again. So no event is lost or sent twice, a client that does not read costs a
//! bounded amount of memory and delays no other client, and applying never waits for watchers.
//!
//! `docs/internals/watch.md` explains why this is correct. Nothing here reads a clock, opens a socket or knows etcd's messages.

mod cursor;
mod event;
pub(crate) mod grace;
mod history;
mod inbox;
mod key_range;
mod notifier;
mod parking;
mod planted;
mod ranges;
mod registry;
mod retention;
#[cfg(test)]
mod tests;
mod watches;

pub use cursor::EventCursor;
pub use event::{Event, EventSize, Events};
pub use key_range::KeyRange;
pub use retention::Retention;
pub use watches::{Delivery, Watch, WatchNotification, WatchSlot, Watches};

use crate::paging::MemoryConsumer;
use crate::store::ViewHandle;
use crate::view::View;
use almadia_command::Revision;
use event::EventBatch;
use inbox::Inbox;
use notifier::Notifier;
use parking::{ParkedBatchHandle, ParkedEvents};
use registry::{LiveWatcher, WatcherRegistry};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard};

#[doc(hidden)]
pub use self::WatchNotification as Told;

/// Creates watch streams. Each store has one hub for its whole lifetime, even after a snapshot replaces its state.
/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct WatchHub {
    shared: Arc<HubState>,
}

#[derive(Debug)]
struct HubState {
    views: ViewHandle,
    registry: Mutex<WatcherRegistry>,
    notifier: Notifier,
    /// Number of live watchers. Publishing sends no notification while it is zero.
    live: AtomicUsize,
    is_closed: AtomicBool,
    /// The inboxes of all streams in creation order, used to compute the watch lag metric.
    streams: Mutex<StreamRegistry>,
    /// Compaction keeps the records after this revision, because watchers still need them. Read by the store.
    held: Arc<AtomicI64>,
    parking: Arc<ParkedEvents>,
    retentions: retention::RetentionRegistry,
    grace: grace::CompactionGrace,
}

#[derive(Debug, Default)]
struct StreamRegistry {
    next: u64,
    inboxes: BTreeMap<u64, Arc<Inbox>>,
}

/// The store's handle to the hub, used to signal published views and shutdown.
#[derive(Debug)]
pub(crate) struct WatchPublisher {
    hub: WatchHub,
}

impl WatchPublisher {
    pub(crate) fn new(views: ViewHandle) -> Self {
        let shared = HubState {
            views,
            registry: Mutex::default(),
            notifier: Notifier::default(),
            live: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            streams: Mutex::default(),
            held: Arc::new(AtomicI64::new(i64::MAX)),
            parking: Arc::default(),
            retentions: retention::RetentionRegistry::default(),
            grace: grace::CompactionGrace::default(),
        };
        let hub = WatchHub {
            shared: Arc::new(shared),
        };
        Self { hub }
    }

    pub(crate) fn hub(&self) -> WatchHub {
        self.hub.clone()
    }

    /// The revision that the store checks before it releases records.
    pub(crate) fn held(&self) -> Arc<AtomicI64> {
        self.hub.shared.held.clone()
    }

    /// Must be called after publishing a view. Costs a few nanoseconds without watchers, else at most one wake-up.
    pub(crate) fn published(&self) {
        // Either this sees a watcher that has just become live, or the watcher sees the view that was just published.
        fence(Ordering::SeqCst);
        if self.hub.shared.live.load(Ordering::SeqCst) > 0 {
            self.hub.shared.notifier.ring();
        }
    }
}

impl Drop for WatchPublisher {
    fn drop(&mut self) {
        let mut wake = Vec::new();
        self.hub.shared.is_closed.store(true, Ordering::SeqCst);
        self.hub.registry().close(&mut wake);
        wake.into_iter().for_each(std::task::Waker::wake);
        self.hub.shared.notifier.remove();
        self.end_grace();
    }
}

impl WatchHub {
    /// Dispatches new records to watchers until the store is dropped. Run it once, outside the apply runtime.
    pub async fn run(self) {
        loop {
            if self.turn() {
                notifier::rest().await;
            } else if !self.shared.notifier.wait().await {
                return;
            }
        }
    }

    /// Creates a stream without watchers.
    pub fn watches(&self) -> Watches {
        Watches::new(self.clone())
    }

    /// Returns the number of live watchers, for metrics.
    pub fn live(&self) -> usize {
        self.shared.live.load(Ordering::Relaxed)
    }

    /// Returns how many published revisions the slowest watcher lags, accurate to one slice. Reads one counter per
    /// stream, and blocks only the creation and removal of streams.
    pub fn lag(&self) -> u64 {
        let now = self.view().revision().0;
        u64::try_from(now.saturating_add(1).saturating_sub(self.first_untold().0)).unwrap_or(0)
    }

    /// Returns the first revision that some watcher may not have received.
    fn first_untold(&self) -> Revision {
        // Read first: events are in the inboxes before they count as dispatched.
        let undispatched = Revision(self.shared.held.load(Ordering::SeqCst).saturating_add(1));
        let streams = self.streams();
        streams
            .inboxes
            .values()
            .map(|inbox| inbox.untold())
            .fold(undispatched, Revision::min)
    }

    /// Returns the memory used by buffered events of large responses that clients have not read yet.
    pub fn parked_bytes(&self) -> u64 {
        self.shared.parking.bytes()
    }

    /// Returns up to `count_max` ranges with the most live watchers, and their watcher counts. Holds the hub's lock for
    /// a time proportional to the number of ranges.
    pub fn followed(&self, count_max: usize) -> Vec<(KeyRange, usize)> {
        self.registry().followed(count_max)
    }

    fn registry(&self) -> MutexGuard<'_, WatcherRegistry> {
        let registry = self.shared.registry.lock();
        registry.expect("no task panics while holding the registry")
    }

    fn streams(&self) -> MutexGuard<'_, StreamRegistry> {
        let streams = self.shared.streams.lock();
        streams.expect("no task panics while holding the streams")
    }

    /// Registers a stream and returns its number.
    fn enter(&self, inbox: &Arc<Inbox>) -> u64 {
        let mut streams = self.streams();
        let number = streams.next;
        streams.next += 1;
        streams.inboxes.insert(number, inbox.clone());
        number
    }

    /// Removes a stream.
    fn exit(&self, number: u64) {
        self.streams().inboxes.remove(&number);
    }

    fn view(&self) -> Arc<View> {
        self.shared.views.load()
    }

    fn park(&self, event_batch: Arc<EventBatch>) -> ParkedBatchHandle {
        let bytes_max = share_bytes(&self.view(), MemoryConsumer::WatchSlices);
        self.shared.parking.park(event_batch, bytes_max)
    }

    /// Dispatches a bounded number of newly published records. Returns true if more remain.
    fn turn(&self) -> bool {
        let mut wake = Vec::new();
        let (more, sheds) = {
            let mut registry = self.registry();
            let (view, next) = (self.view(), Revision(registry.dispatched().0 + 1));
            let earlier = (view.compacted() >= next).then(|| self.view_with(next));
            registry.turn(earlier.as_ref().unwrap_or(&view), &mut wake);
            let more = registry.live() > 0 && registry.dispatched() < view.revision();
            self.note(&registry);
            // A stream loses its inbox if it takes nothing while this much is distributed, so all inboxes hold about twice that.
            let stalled_bytes = share_bytes(&view, MemoryConsumer::WatchInboxes) / 2;
            (more, registry.has_distributed(stalled_bytes))
        };
        wake.into_iter().for_each(std::task::Waker::wake);
        if sheds {
            self.streams()
                .inboxes
                .values()
                .for_each(|inbox| inbox.shed_if_stalled());
        }
        self.check_grace(more);
        more
    }

    /// Dispatches all published records and returns the last revision.
    fn dispatch_all(&self) -> Revision {
        while self.turn() {}
        self.registry().dispatched()
    }

    /// Registers a watcher as live once it has received all events up to `upto`. See [`WatcherRegistry::join`].
    fn join(&self, range: &KeyRange, follower: LiveWatcher, upto: Revision) -> bool {
        let mut registry = self.registry();
        // Before the view is loaded: see [`WatchPublisher::published`].
        self.shared.live.fetch_add(1, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        let joined = registry.join(range, follower, upto, &self.view());
        self.note(&registry);
        drop(registry);
        if joined {
            self.shared.notifier.ring();
        }
        joined
    }

    fn rejoin(&self, follower: &LiveWatcher, upto: Revision) -> bool {
        self.registry().rejoin(follower, upto)
    }

    fn leave<'a>(&self, watchers: impl Iterator<Item = (&'a KeyRange, LiveWatcher)>) {
        let mut registry = self.registry();
        for (range, follower) in watchers {
            registry.leave(range, &follower);
        }
        self.note(&registry);
    }

    fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::Relaxed)
    }

    /// Publishes the registry's counters for lock-free readers.
    fn note(&self, registry: &WatcherRegistry) {
        let live = registry.live();
        self.shared.live.store(live, Ordering::SeqCst);
        let held = if live == 0 {
            i64::MAX
        } else {
            registry.dispatched().0
        };
        self.shared.held.store(held, Ordering::SeqCst);
    }
}

/// Returns the limit of a memory share. It is small in unit tests, so that a few events reach it.
fn share_bytes(view: &View, share: MemoryConsumer) -> u64 {
    if cfg!(test) {
        300
    } else {
        view.memory_plan().bytes(share)
    }
}
