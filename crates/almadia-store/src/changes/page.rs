//! Reads the changes of a key range in pages, with provenance and previous versions.
//!
//! A caller holds a view only while reading one page.

use super::ChangeSelection;
use crate::bounds::{KeyBounds, UpperBound};
use crate::index::ChangeKinds;
use crate::outcome::Refusal;
use crate::provenance::Provenance;
use crate::record::{Position, Record, end_of};
use crate::view::View;
use almadia_command::Revision;
use bytes::Bytes;

/// The default of [`ChangeQuery::bytes_max`].
const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Per-change overhead that counts towards the page size.
const CHANGE_BYTES: u64 = 128;

/// A page ends at the next revision boundary after scanning this many bytes, or immediately after twice as many.
pub(crate) const SCANNED_BYTES_MAX: u64 = 8 << 20;

/// The parameters of a change history query.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ChangeQuery {
    /// The first key. If it and `range_end` are empty, all keys are selected.
    pub key: Bytes,
    /// End of the range, as in a range request.
    pub range_end: Bytes,
    /// The position of the first change.
    pub from: Position,
    /// The last revision to include.
    pub last: Revision,
    /// Whether to include the previous version of each key.
    pub previous: bool,
    /// Page size limit, which the last change may exceed. A page that is half full ends at the next revision boundary.
    pub bytes_max: u64,
    /// Whether evicted records stay in the cache.
    pub(crate) fills_cache: bool,
}

impl ChangeQuery {
    /// Selects all changes of a range from a position on, without previous versions.
    pub fn new(key: Bytes, range_end: Bytes, from: Position) -> Self {
        Self {
            key,
            range_end,
            from,
            last: Revision(i64::MAX),
            previous: false,
            bytes_max: PAGE_BYTES_MAX,
            fills_cache: true,
        }
    }

    pub(crate) fn bounds(&self) -> KeyBounds<'_> {
        match (&self.key[..], &self.range_end[..]) {
            ([], []) => KeyBounds {
                start: &[],
                end: UpperBound::Open,
            },
            (key, range_end) => KeyBounds::new(key, range_end),
        }
    }
}

/// A put or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The new version or the tombstone.
    pub record: Record,
    /// The previous version, if it exists and was requested. Always `None` at the compacted revision.
    pub previous: Option<Record>,
    /// The time and author of its revision.
    pub provenance: Provenance,
}

/// One page of consecutive changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangePage {
    /// The changes in order. May be empty even if more pages follow.
    pub changes: Vec<Change>,
    /// Start of the next page. All matching changes before this position have been returned.
    pub next: Position,
}

impl View {
    /// Reads one page of the changes that match `query` and the key filter `is_wanted`. May block on disk I/O.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if the query begins before the compacted revision; [`Refusal::Corrupt`] when an evicted
    /// record cannot be read.
    pub fn read_changes(
        &self,
        query: &ChangeQuery,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<ChangePage, Refusal> {
        let (first, last) = (query.from.0, query.last.min(self.revision));
        if first < self.compacted {
            return Err(Refusal::Compacted);
        }
        let mut page = PageBuilder {
            view: self,
            query,
            content: PageContent::new(query),
        };
        if first > last {
            return page.finish(query.from);
        }
        self.scanning(Revision(first.0 - 1), || {
            let next = page.fill(last, is_wanted)?;
            page.finish(next)
        })
    }

    /// Returns the provenance of a record's revision, which must not be below the compacted revision.
    fn provenance_of(&self, record: &Record) -> Result<Provenance, Refusal> {
        let revision = record.mod_revision();
        if let Some(provenance) = record.provenance() {
            return Ok(provenance);
        }
        if !self.may_have_provenance(revision) {
            return Ok(Provenance::default());
        }
        let first = self.changes_from((revision, 0)).next().transpose()?;
        let first = first.filter(|first| first.mod_revision() == revision);
        Ok(first.and_then(|first| first.provenance()).unwrap_or_default())
    }
}

struct PageBuilder<'a> {
    view: &'a View,
    query: &'a ChangeQuery,
    /// The collected changes, which may contain stubs and lack provenance until the page is finished.
    content: PageContent,
}

/// The changes of a page, up to its size limit.
pub(crate) struct PageContent {
    pub(crate) changes: Vec<Change>,
    bytes: u64,
    bytes_max: u64,
}

impl PageContent {
    pub(crate) fn new(query: &ChangeQuery) -> Self {
        Self {
            changes: Vec::new(),
            bytes: 0,
            bytes_max: query.bytes_max,
        }
    }

    /// Returns the start of the next page if the change at `position` does not fit into this one.
    pub(crate) fn end_before(&self, position: Position) -> Option<Position> {
        if self.changes.last()?.record.mod_revision() < position.0 {
            (self.bytes >= self.bytes_max / 2).then_some((position.0, 0))
        } else {
            (self.bytes >= self.bytes_max).then_some(position)
        }
    }

    pub(crate) fn push(&mut self, change: Change) {
        let previous_bytes = change.previous.as_ref().map_or(0, Record::encoded_len);
        self.bytes += CHANGE_BYTES + change.record.encoded_len() + previous_bytes;
        self.changes.push(change);
    }
}

impl PageBuilder<'_> {
    /// Fills the page; returns where the next page begins.
    fn fill(&mut self, last: Revision, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Position, Refusal> {
        let selection = ChangeSelection {
            bounds: self.query.bounds(),
            kinds: ChangeKinds::ALL,
            last,
            fills_cache: self.query.fills_cache,
        };
        let (mut scanned, mut current) = (0, self.query.from.0);
        for record in self.view.selected_changes(selection, self.query.from) {
            let record = record?;
            let position = record.position();
            if std::mem::replace(&mut current, position.0) < position.0 && scanned >= SCANNED_BYTES_MAX {
                return Ok((current, 0));
            }
            if scanned >= 2 * SCANNED_BYTES_MAX {
                return Ok(position);
            }
            scanned += record.memory_bytes();
            if is_wanted(record.key()) {
                if let Some(next) = self.content.end_before(position) {
                    return Ok(next);
                }
                self.push(record.into_owned());
            }
        }
        Ok(end_of(last))
    }

    fn push(&mut self, record: Record) {
        let has_previous = self.query.previous && record.mod_revision() > self.view.compacted;
        let entry = has_previous.then(|| self.view.index.get(record.key())).flatten();
        let previous = entry.and_then(|entry| {
            let version = entry.before(record.position()).next()?;
            (!version.is_tombstone()).then(|| entry.record(version).into_owned())
        });
        self.content.push(Change {
            record,
            previous,
            provenance: Provenance::default(),
        });
    }

    fn finish(self, next: Position) -> Result<ChangePage, Refusal> {
        let mut changes = self.content.changes;
        let previous = changes.iter_mut().flat_map(|change| &mut change.previous);
        self.view.load_stubs(previous, self.query.fills_cache)?;
        let is_same_revision = |a: &Change, b: &Change| a.record.mod_revision() == b.record.mod_revision();
        for revision in changes.chunk_by_mut(is_same_revision) {
            let provenance = self.view.provenance_of(&revision[0].record)?;
            for change in revision {
                change.provenance = provenance.clone();
            }
        }
        Ok(ChangePage { changes, next })
    }
}
