//! Reads past events from segments and the revision log, in slices.
//!
//! A lagging watcher catches up in many short steps, and holds a view only during each step.

use super::event::{Event, previous};
use super::key_range::KeyRange;
use crate::changes::ChangeSelection;
use crate::index::ChangeKinds;
use crate::outcome::Refusal;
use crate::record::{Position, Record, end_of};
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;

/// Maximum number of revisions with events per slice, as in etcd.
const SLICE_REVISIONS_MAX: usize = if cfg!(test) { 6 } else { 1000 };

/// The cost of reading one slice of history.
#[derive(Clone, Copy, Debug, Default)]
struct SliceCost {
    /// Number of events.
    records: usize,
    /// Total size of the events.
    bytes: usize,
    /// Bytes loaded from segments. Unlike other records, these are held only by this stream.
    loaded_bytes: u64,
}

/// Soft limit: a slice ends at the next revision boundary, and a part of a large response ends immediately.
const SLICE_EFFORT: SliceCost = SliceCost {
    records: if cfg!(test) { 2 } else { 2000 },
    bytes: 512 * 1024,
    loaded_bytes: 128 * 1024,
};

/// Hard limit: a slice ends in the middle of a revision, which is then streamed.
const SLICE_EFFORT_MAX: SliceCost = SliceCost {
    records: if cfg!(test) { 3 } else { 16_000 },
    bytes: 4 << 20,
    loaded_bytes: LOADED_BYTES_MAX,
};

/// The reduced limit under memory pressure. The buffer may be dropped after one frame, wasting a larger read.
const BRIEF_EFFORT: SliceCost = SliceCost {
    records: SLICE_EFFORT.records,
    bytes: 16 * 1024,
    loaded_bytes: SLICE_EFFORT.loaded_bytes,
};

/// Maximum number of bytes that a stream loads from segments at once, unless a single event is larger.
pub(super) const LOADED_BYTES_MAX: u64 = 512 * 1024;

/// Each evicted revision counts at least this much, because it may cost the read of a whole block.
const LOADED_REVISION_BYTES_MIN: u64 = 512;

impl SliceCost {
    fn reaches(self, max: Self) -> bool {
        self.records >= max.records || self.bytes >= max.bytes || self.loaded_bytes >= max.loaded_bytes
    }
}

/// The key range and event types that a watcher subscribes to.
#[derive(Clone, Debug)]
pub(super) struct WatchSelector {
    pub(super) range: KeyRange,
    pub(super) filter: WatchFilter,
}

/// A watcher's event filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WatchFilter {
    pub(super) kinds: ChangeKinds,
    pub(super) prev: bool,
}

impl WatchFilter {
    pub(super) fn include(self, record: &Record) -> bool {
        self.kinds.includes(record.is_tombstone())
    }
}

/// A slice of history. Previous versions may be stubs.
#[derive(Debug)]
pub(super) struct HistorySlice {
    pub(super) events: Vec<Event>,
    /// The position before which all events have been read.
    pub(super) end: Position,
}

/// Reads the next slice starting at revision `from`, which must not be below the compacted revision. The slice ends at
/// a revision boundary, unless a revision is too large.
pub(super) fn read(view: &View, selection: &WatchSelector, from: Revision) -> Result<HistorySlice, Refusal> {
    if from > view.revision {
        return Ok(HistorySlice {
            events: Vec::new(),
            end: (from, 0),
        });
    }
    scan(view, selection, (from, 0), view.revision, SLICE_EFFORT_MAX)
}

/// Reads the next slice from any position, up to revision `last`. It may end in the middle of a revision.
pub(super) fn read_part(
    view: &View,
    selection: &WatchSelector,
    from: Position,
    last: Revision,
    is_brief: bool,
) -> Result<HistorySlice, Refusal> {
    let effort_max = if is_brief { BRIEF_EFFORT } else { SLICE_EFFORT };
    scan(view, selection, from, last.min(view.revision), effort_max)
}

fn scan(
    view: &View,
    WatchSelector { range, filter }: &WatchSelector,
    from: Position,
    last: Revision,
    effort_max: SliceCost,
) -> Result<HistorySlice, Refusal> {
    assert!(from.0 >= view.compacted, "compacted history is not read");
    let (mut events, mut effort, mut current) = (Vec::new(), SliceCost::default(), from.0);
    let (mut revisions, mut end) = (0, end_of(last));
    let selection = ChangeSelection {
        bounds: range.bounds(),
        kinds: filter.kinds,
        last,
        fills_cache: true,
    };
    for record in view.selected_changes(selection, from) {
        let record = record?;
        let revision = record.mod_revision();
        revisions += usize::from(revision > current || events.is_empty());
        if revision > current && (revisions > SLICE_REVISIONS_MAX || effort.reaches(SLICE_EFFORT)) {
            end = (revision, 0);
            break;
        }
        if effort.reaches(effort_max) {
            end = record.position();
            break;
        }
        if let Cow::Owned(record) = &record {
            let bytes_min = LOADED_REVISION_BYTES_MIN * u64::from(revision > current);
            effort.loaded_bytes += record.encoded_len().max(bytes_min);
        }
        current = revision;
        effort.records += 1;
        let event = Event {
            prev: filter.prev.then(|| previous(view, &record)).flatten(),
            record: record.into_owned(),
        };
        effort.loaded_bytes += event.evicted_bytes();
        effort.bytes += event.bytes();
        events.push(event);
    }
    Ok(HistorySlice { events, end })
}
