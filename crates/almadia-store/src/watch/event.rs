//! Defines the events that watchers receive: changes and previous versions.

use crate::outcome::Refusal;
use crate::record::Record;
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

/// One change of one key. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The new version, or the tombstone.
    pub record: Record,
    /// The version before, if a watcher asked for it and the revision before the change is not compacted.
    pub prev: Option<Record>,
}

/// Events in order, never empty. They contain every event of each revision that the watcher follows.
#[derive(Clone, Debug)]
pub struct Events(Held);

#[derive(Clone, Debug)]
enum Held {
    /// The same events for several watchers.
    Shared(Arc<Parcel>),
    /// Selected for one watcher. Shared too: an answer that is split into fragments holds them in each.
    Own(Arc<[Event]>),
}

/// Events that were matched once and go to every watcher of a range.
#[derive(Debug)]
pub(super) struct Parcel {
    pub(super) events: Vec<Event>,
    /// The size of its records.
    pub(super) bytes: usize,
}

impl Events {
    pub(super) fn shared(parcel: Arc<Parcel>) -> Self {
        Self(Held::Shared(parcel))
    }

    pub(super) fn own(events: Vec<Event>) -> Self {
        Self(Held::Own(events.into()))
    }

    /// The revision of the last one.
    pub fn last_revision(&self) -> Revision {
        self.last()
            .map_or(Revision(0), |event| event.record.mod_revision())
    }
}

impl Deref for Events {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        match &self.0 {
            Held::Shared(parcel) => &parcel.events,
            Held::Own(events) => events,
        }
    }
}

impl Event {
    /// The size of its records.
    pub fn bytes(&self) -> usize {
        self.record.encoded().len() + self.prev.as_ref().map_or(0, |prev| prev.encoded_len() as usize)
    }
}

/// The version that `record` replaced or its stub, as far as it is still readable; none if `record` created the key.
pub(super) fn previous(view: &View, record: &Record) -> Option<Record> {
    let before = Revision(record.mod_revision().0 - 1);
    let is_creation = !record.is_tombstone() && record.version() == 1;
    if is_creation || before < view.compacted {
        return None;
    }
    view.index
        .get(record.key())?
        .at(Some(before))
        .map(Cow::into_owned)
}

/// Replaces the stubs of previous versions. Those that were compacted since they were matched may be gone, and are left out.
pub(super) fn load_previous(view: &View, events: &mut [Event]) -> Result<(), Refusal> {
    for event in events
        .iter_mut()
        .filter(|event| event.record.mod_revision() <= view.compacted)
    {
        event.prev.take_if(|prev| prev.is_stub());
    }
    view.load_all(events.iter_mut().filter_map(|event| event.prev.as_mut()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer that is split into fragments holds its events only once, shared or not.
    #[test]
    fn clones_share_their_events() {
        let events = Events::own(Vec::new());
        let Held::Own(held) = &events.0 else {
            panic!("they are its own");
        };
        let Held::Own(clone) = events.clone().0 else {
            panic!("as those of its clone are");
        };
        assert!(Arc::ptr_eq(held, &clone));
    }
}
