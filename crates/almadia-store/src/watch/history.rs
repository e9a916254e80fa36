//! Reads past events from segments and the revision log, in slices.
//!
//! A watcher that is far behind takes many short turns, and holds a view only for the time of each.

use super::event::{Event, load_previous, previous};
use crate::bounds::Bounds;
use crate::outcome::Refusal;
use crate::record::Record;
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;

/// Revisions of one slice at most, as etcd sends them. Below that: how many records are checked, and how many bytes of events are found,
/// until a slice ends with the current revision.
const SLICE_REVISIONS_MAX: i64 = if cfg!(test) { 6 } else { 1000 };
const SLICE_RECORDS_MAX: usize = 2000;
const SLICE_BYTES_MAX: usize = 512 * 1024;

/// Bytes that a slice reads from segments: unlike the others, these are memory that only its stream holds.
const SLICE_LOADED_BYTES_MAX: u64 = 128 * 1024;

/// The events that a watcher asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wishes {
    pub(super) puts: bool,
    pub(super) deletes: bool,
    pub(super) prev: bool,
}

impl Wishes {
    pub(super) fn include(self, record: &Record) -> bool {
        if record.is_tombstone() {
            self.deletes
        } else {
            self.puts
        }
    }
}

/// A piece of history.
#[derive(Debug)]
pub(super) struct Slice {
    pub(super) events: Vec<Event>,
    /// This piece and those before contain everything up to here.
    pub(super) upto: Revision,
}

/// Reads the next piece from revision `from` on, which must not be below the compacted revision. Whole revisions only.
pub(super) fn read(
    view: &View,
    bounds: Bounds<'_>,
    wishes: Wishes,
    from: Revision,
) -> Result<Slice, Refusal> {
    assert!(from >= view.compacted, "compacted history is not read");
    let mut events = Vec::new();
    if from > view.revision {
        let upto = Revision(from.0 - 1);
        return Ok(Slice { events, upto });
    }
    let last = Revision(from.0.saturating_add(SLICE_REVISIONS_MAX - 1));
    let (mut current, mut records, mut bytes) = (from, 0, 0);
    let (mut upto, mut loaded) = (view.revision, 0);
    for record in view.changes_after(Revision(from.0 - 1)) {
        let record = record?;
        let revision = record.mod_revision();
        let is_full = revision > last || records >= SLICE_RECORDS_MAX || bytes >= SLICE_BYTES_MAX;
        if revision > current && (is_full || loaded >= SLICE_LOADED_BYTES_MAX) {
            upto = Revision(revision.0 - 1);
            break;
        }
        if let Cow::Owned(record) = &record {
            loaded += record.encoded_len();
        }
        (current, records) = (revision, records + 1);
        if bounds.contains(record.key()) && wishes.include(&record) {
            let prev = if wishes.prev {
                previous(view, &record)
            } else {
                None
            };
            loaded += prev
                .as_ref()
                .filter(|prev| prev.is_stub())
                .map_or(0, Record::encoded_len);
            let event = Event {
                record: record.into_owned(),
                prev,
            };
            bytes += event.bytes();
            events.push(event);
        }
    }
    load_previous(view, &mut events)?;
    Ok(Slice { events, upto })
}
