//! Defines the events that watchers receive: changes and previous versions.

use crate::outcome::Refusal;
use crate::record::Record;
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Memory overhead of an event, excluding its two records.
pub(super) const EVENT_OVERHEAD_BYTES: usize = 80;

/// One change of one key. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The new version, or the tombstone.
    pub record: Record,
    /// The previous version, if a watcher requested it and the preceding revision is not compacted.
    pub prev: Option<Record>,
}

/// A non-empty, ordered list of events. It contains all of the watcher's events for each revision that it covers.
#[derive(Clone, Debug)]
pub struct Events(pub(super) Arc<EventBatch>);

/// A batch of matched events, for one watcher or shared by all live watchers of a range.
#[derive(Debug)]
pub(super) struct EventBatch {
    pub(super) events: Vec<Event>,
    /// Total size of the records when fully loaded.
    pub(super) bytes: usize,
    /// The ticket number from the last time the batch was parked.
    pub(super) ticket_number: AtomicU64,
}

/// The encoded lengths of an event's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventSize {
    /// Whether the record is a tombstone.
    pub is_delete: bool,
    /// The length of the new version, or of the tombstone.
    pub record_bytes: usize,
    /// The length of the previous version, if the event includes it.
    pub prev_bytes: Option<usize>,
}

impl EventBatch {
    pub(super) fn new(events: Vec<Event>) -> Arc<Self> {
        Arc::new(Self {
            bytes: events.iter().map(Event::bytes).sum(),
            events,
            ticket_number: AtomicU64::new(0),
        })
    }

    /// Returns an upper bound of the memory required.
    pub(super) fn memory_bytes(&self) -> u64 {
        (self.bytes + self.events.len() * EVENT_OVERHEAD_BYTES) as u64
    }
}

impl Events {
    /// Returns the revision of the last event.
    pub fn last_revision(&self) -> Revision {
        self.last()
            .map_or(Revision(0), |event| event.record.mod_revision())
    }
}

impl Deref for Events {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        &self.0.events
    }
}

impl Event {
    /// Returns the total size of the event's records.
    pub fn bytes(&self) -> usize {
        self.record.encoded().len() + self.prev.as_ref().map_or(0, |prev| prev.encoded_len() as usize)
    }

    /// Returns the record lengths, including the previous version only if `with_prev` is set.
    pub fn size(&self, with_prev: bool) -> EventSize {
        let prev = self.prev.as_ref().filter(|_| with_prev);
        EventSize {
            is_delete: self.record.is_tombstone(),
            record_bytes: self.record.encoded().len(),
            prev_bytes: prev.map(|prev| prev.encoded_len() as usize),
        }
    }

    /// Whether the key had a previous version that the event does not have.
    pub(super) fn lacks_previous(&self) -> bool {
        self.prev.is_none() && !is_creation(&self.record)
    }

    /// Returns the number of bytes that must be read from disk to load the previous version.
    pub(super) fn evicted_bytes(&self) -> u64 {
        let stub = self.prev.as_ref().filter(|prev| prev.is_stub());
        stub.map_or(0, Record::encoded_len)
    }
}

fn is_creation(record: &Record) -> bool {
    !record.is_tombstone() && record.version() == 1
}

/// Returns the previous version or its stub, or `None` if it is compacted or `record` created the key.
pub(super) fn previous(view: &View, record: &Record) -> Option<Record> {
    let before = Revision(record.mod_revision().0 - 1);
    if is_creation(record) || before < view.compacted {
        return None;
    }
    view.index
        .get(record.key())?
        .at(Some(before))
        .map(Cow::into_owned)
}

/// Removes evicted previous versions that were compacted after matching, because they may no longer be on disk.
pub(super) fn drop_compacted_previous(view: &View, events: &mut [Event]) {
    for event in events
        .iter_mut()
        .filter(|event| event.record.mod_revision() <= view.compacted)
    {
        event.prev.take_if(|prev| prev.is_stub());
    }
}

/// Loads the evicted previous versions, which must not be compacted.
pub(super) fn load_previous(view: &View, events: &mut [Event]) -> Result<(), Refusal> {
    view.load_all(events.iter_mut().filter_map(|event| event.prev.as_mut()))
}
