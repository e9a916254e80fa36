//! Selects changes before they are decoded, and remembers where a reader has stopped.

use super::catalog::HistoryFile;
use crate::bounds::UpperBound;
use crate::changes::{Change, ChangeQuery};
use crate::record::Position;
use almadia_command::Revision;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// Judges a change by its key, its previous value and its new value. A missing version has an empty value.
pub type ContentPredicate = fn(&[u8], &[u8], &[u8]) -> bool;

/// The changes that one reader wants, for all of its pages.
#[derive(Debug)]
pub struct ChangeFilter {
    /// The starts and exclusive ends of the key ranges, alternating and ascending. The last range may lack its end.
    bounds: Vec<Bytes>,
    /// Selects only the changes whose previous version was written at or before this revision.
    pub previous_max: Option<Revision>,
    /// Leaves out the matching changes.
    pub is_skipped: Option<ContentPredicate>,
    /// The selected blocks of a file from a position on, which spare the next page a search.
    pub(super) unread: Option<(HistoryFile, Position, VecDeque<usize>)>,
}

impl ChangeFilter {
    /// Selects the keys of `query`. Unless `ranges` is empty, a key must also be in one of those.
    pub fn new(query: &ChangeQuery, mut ranges: Vec<Range<Bytes>>) -> Self {
        let end = match query.bounds().end {
            UpperBound::Only => Some(Bytes::from([&query.key[..], &[0]].concat())),
            UpperBound::Before(_) => Some(query.range_end.clone().max(query.key.clone())),
            UpperBound::Open => None,
        };
        let mut bounds = Vec::<Bytes>::new();
        if ranges.is_empty() {
            bounds.extend([&query.key].into_iter().chain(&end).cloned());
        }
        ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        for range in ranges {
            let start = bounds.last().unwrap_or(&query.key).clone().max(range.start);
            let end = end.iter().cloned().fold(range.end, Ord::min);
            if start < end {
                bounds.extend([start, end]);
            }
        }
        Self {
            bounds,
            previous_max: None,
            is_skipped: None,
            unread: None,
        }
    }

    /// Whether the key is selected.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.overlaps(key, key)
    }

    /// Whether the change of a selected key is wanted.
    pub(super) fn accepts(&self, Change { record, previous, .. }: &Change) -> bool {
        let previous = previous.as_ref().map(|it| (it.mod_revision(), it.value()));
        self.accepts_versions(record.key(), previous.unwrap_or_default(), record.value())
    }

    pub(super) fn accepts_versions(&self, key: &[u8], previous: (Revision, &[u8]), value: &[u8]) -> bool {
        self.accepts_previous(previous.0) && !self.is_skipped.is_some_and(|is| is(key, previous.1, value))
    }

    /// Revision 0 stands for a missing version.
    pub(super) fn accepts_previous(&self, revision: Revision) -> bool {
        self.previous_max
            .is_none_or(|max| revision.0 > 0 && revision <= max)
    }

    /// Whether a key from `first` to `last` may be selected.
    pub(super) fn overlaps(&self, first: &[u8], last: &[u8]) -> bool {
        let passed = self.bounds.partition_point(|bound| bound[..] <= *first);
        passed % 2 == 1 || self.bounds.get(passed).is_some_and(|start| start[..] <= *last)
    }
}
