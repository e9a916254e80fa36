//! Iterates over selected changes, alternating between scans and lists of positions.

use crate::bounds::{KeyBounds, UpperBound};
use crate::index::ChangeKinds;
use crate::outcome::Refusal;
use crate::record::{Position, Record, end_of};
use crate::steps;
use crate::view::View;
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use std::borrow::Cow;

/// A scan gives way to the index once it has skipped this much, plus [`SKIPPED_PER_MATCH`] times what it has returned.
/// The unit is a record, or a KiB that is read from disk.
const SKIPPED_MAX: i64 = if cfg!(test) { 1 } else { 32 };
const SKIPPED_PER_MATCH: i64 = if cfg!(test) { 1 } else { 8 };

/// Visiting this many leaves costs less than beginning a scan on disk.
const FEW_LEAVES: usize = 4;

/// The changes that a reader wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeSelection<'a> {
    pub(crate) bounds: KeyBounds<'a>,
    pub(crate) kinds: ChangeKinds,
    /// The last revision to include.
    pub(crate) last: Revision,
    /// Whether evicted records that are read by position stay in the cache.
    pub(crate) fills_cache: bool,
}

type ReadResult<'a> = Result<Cow<'a, Record>, Refusal>;

/// Records in order, among which are all selected changes before `end`.
struct Candidates<'a> {
    records: Box<dyn Iterator<Item = ReadResult<'a>> + 'a>,
    end: Position,
    /// How much may still be skipped.
    credit: i64,
}

impl View {
    /// Iterates over the selected changes from a position on, which must not be below the compacted revision. A
    /// tombstone may lack its provenance. The caller must stop at the first error.
    pub(crate) fn selected_changes<'a>(
        &'a self,
        mut selection: ChangeSelection<'a>,
        from: Position,
    ) -> impl Iterator<Item = ReadResult<'a>> {
        selection.last = selection.last.min(self.revision);
        let end = end_of(selection.last);
        let mut candidates = Candidates {
            records: Box::new(std::iter::empty()),
            end: from,
            credit: 0,
        };
        let mut next = move || loop {
            let Some(record) = candidates.records.next().transpose()? else {
                if candidates.end >= end {
                    return Ok(None);
                }
                candidates = self.candidates(selection, candidates.end)?;
                continue;
            };
            steps::count();
            if record.position() >= end {
                return Ok(None);
            }
            let cost = match &record {
                Cow::Borrowed(_) => 1,
                Cow::Owned(record) => 1 + (record.encoded_len() / 1024).cast_signed(),
            };
            if selection.kinds.includes(record.is_tombstone()) && selection.bounds.contains(record.key()) {
                candidates.credit = candidates.credit.saturating_add(cost * SKIPPED_PER_MATCH);
                return Ok(Some(record));
            }
            candidates.credit -= cost;
            if candidates.credit < 0 {
                candidates = self.listed(selection, record.position())?;
            }
        };
        std::iter::from_fn(move || next().transpose())
    }

    fn candidates(&self, selection: ChangeSelection<'_>, from: Position) -> Result<Candidates<'_>, Refusal> {
        let ChangeSelection { bounds, kinds, .. } = selection;
        if !self.holds_from(from.0)
            && self
                .index
                .has_few_changed_leaves(bounds, kinds, from.0, FEW_LEAVES)
        {
            return self.listed(selection, from);
        }
        Ok(Candidates {
            records: Box::new(self.changes_from(from)),
            end: end_of(self.revision),
            credit: SKIPPED_MAX,
        })
    }

    fn listed(&self, selection: ChangeSelection<'_>, from: Position) -> Result<Candidates<'_>, Refusal> {
        let list = self.change_list(selection, from)?;
        let end = list.interval.end.min(end_of(selection.last));
        let [first, past] =
            [from, end].map(|bound| list.positions.partition_point(|position| *position < bound));
        let mut load = self.change_reader(selection.fills_cache);
        // With its key, a tombstone or a resident version needs no block from disk.
        let is_one_key = selection.bounds.end == UpperBound::Only;
        let entry = is_one_key
            .then(|| self.index.get(selection.bounds.start))
            .flatten();
        let mut read = move |(revision, sub): Position| {
            let indexed =
                entry.and_then(|entry| Some(entry.record(entry.before((revision, sub + 1)).next()?)));
            let indexed = indexed.filter(|record| record.position() == (revision, sub) && !record.is_stub());
            indexed.map_or_else(|| load((revision, sub)), Ok)
        };
        let records = (first..past).map(move |at| read(list.positions[at]));
        Ok(Candidates {
            records: Box::new(records.filter(|it| it.is_ok() || !Mutant::DamagedBlockSkipped.is_planted())),
            end,
            credit: i64::MAX,
        })
    }
}
