//! Tracks the revisions that an undo wrote, so that it can be reversed exactly.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::{ControlFlow, RangeInclusive};

use almadia_archive::point::{self, RequestedPoint};
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_proto::mvccpb::KeyValue;

use super::spool::Spool;
use super::state::{KeyTable, KeyTableBuilder};
use super::step::{UndoAction, UndoStep};
use crate::source::{HistoryItem, HistoryQuery, HistorySource};

/// Maximum number of intervals per flag, because Linux limits each argument to 128 KiB.
const FLAG_INTERVALS_MAX: usize = 2000;

/// An inclusive range of revisions.
pub(crate) type RevisionInterval = RangeInclusive<i64>;

/// Parses `7` or `7-9`.
pub(crate) fn parse_interval(text: &str) -> Result<RevisionInterval, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let interval = point::revision(first)?..=point::revision(last)?;
    match interval.is_empty() {
        true => Err("the first revision is after the last one"),
        false => Ok(interval),
    }
}

/// The flags that select these revisions.
pub(crate) fn flags(intervals: &[RevisionInterval]) -> impl Iterator<Item = String> {
    let format = |interval: &RevisionInterval| match (interval.start(), interval.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    let chunks = intervals.chunks(FLAG_INTERVALS_MAX);
    chunks.map(move |chunk| {
        format!(
            "--written-in {}",
            Vec::from_iter(chunk.iter().map(format)).join(",")
        )
    })
}

/// Merges consecutive revisions into intervals.
pub(super) fn intervals(revisions: &BTreeSet<i64>) -> Vec<RevisionInterval> {
    let revisions = Vec::from_iter(revisions.iter().copied());
    let runs = revisions.chunk_by(|one, next| one + 1 == *next);
    runs.map(|run| run[0]..=run[run.len() - 1]).collect()
}

/// Returns the smallest interval that contains all others.
pub(crate) fn hull(intervals: &[RevisionInterval]) -> Option<RevisionInterval> {
    let first = intervals.iter().map(RevisionInterval::start).min()?;
    Some(*first..=*intervals.iter().map(RevisionInterval::end).max()?)
}

/// Returns an O(log n) predicate for whether a revision is in any of the intervals, which may overlap.
pub(crate) fn contained_in(intervals: &[RevisionInterval]) -> impl Fn(i64) -> bool {
    let (mut starts, mut ends): (Vec<i64>, Vec<i64>) = intervals
        .iter()
        .cloned()
        .map(RevisionInterval::into_inner)
        .unzip();
    starts.sort_unstable();
    ends.sort_unstable();
    move |revision| {
        starts.partition_point(|start| *start <= revision) > ends.partition_point(|end| *end < revision)
    }
}

/// Builds a query for the keys' changes and values in these revisions.
pub(crate) fn query(range: &KeyRange, revisions: RevisionInterval) -> HistoryQuery {
    HistoryQuery {
        keys: Some(range.clone()),
        events: false,
        skipped: Vec::new(),
        skips_routine: false,
        first_revision: *revisions.start(),
        last_revision: *revisions.end(),
        since_ms: None,
        until_ms: None,
        values: true,
        previous: false,
    }
}

/// Passes each change in the revisions to `visit`. Returns whether the source had all of them.
pub(super) async fn visit_changes(
    source: &HistorySource<'_>,
    range: &KeyRange,
    revisions: RevisionInterval,
    mut visit: impl FnMut(&KeyValue) -> Result<(), CommandError>,
) -> Result<bool, CommandError> {
    let mut is_complete = true;
    let mut visit = |item: HistoryItem<'_>| {
        match item {
            HistoryItem::Revision(revision) if revisions.contains(&revision.revision) => {
                let mut pairs = revision.changes.iter().filter_map(|change| change.kv.as_ref());
                pairs.try_for_each(&mut visit)?;
            }
            HistoryItem::Notice(_) => is_complete = false,
            _ => {}
        }
        Ok(ControlFlow::Continue(()))
    };
    source
        .changes(&query(range, revisions.clone()), &mut visit)
        .await?;
    Ok(is_complete)
}

/// Maps each key written in these revisions to a guard that detects later changes. `None` if there are no revisions.
pub(super) async fn written_keys(
    source: &HistorySource<'_>,
    range: &KeyRange,
    intervals: &[RevisionInterval],
) -> Result<Option<KeyTable>, CommandError> {
    let bounds = || {
        intervals
            .iter()
            .flat_map(|interval| [*interval.start(), *interval.end()])
    };
    let Some((first, last)) = hull(intervals).map(RevisionInterval::into_inner) else {
        return Ok(None);
    };
    let mut keys = KeyTableBuilder::new();
    let is_selected = contained_in(intervals);
    let collect = |pair: &KeyValue| match is_selected(pair.mod_revision) {
        true => keys.insert(&pair.key, if pair.version == 0 { 0 } else { pair.mod_revision }),
        false => Ok(()),
    };
    source.resolve(RequestedPoint::Revision(last), None).await?;
    if !visit_changes(source, range, first..=last, collect).await? {
        // The error names the revision that is missing, if it is one of these.
        for revision in bounds() {
            source
                .resolve(RequestedPoint::Revision((revision - 1).max(1)), None)
                .await?;
        }
    }
    keys.finish().map(Some)
}

/// Finds the writes of a killed run or of a request whose response was lost: the revisions after `after` that consist
/// only of planned writes. Returns whether the cluster still has all of that history.
pub(super) async fn recover(
    cluster: &Cluster,
    range: &KeyRange,
    steps: &mut Spool<UndoStep>,
    after: i64,
    written: &mut BTreeSet<i64>,
) -> Result<bool, CommandError> {
    let (hasher, mut planned) = (RandomState::new(), HashMap::new());
    steps.seek(0)?;
    while let Some(step) = steps.read()? {
        if step.is_write() {
            planned.insert(
                hasher.hash_one(&step.key),
                hasher.hash_one((&step.value, step.action() == UndoAction::Delete)),
            );
        }
    }
    let (mut found, mut foreign) = (BTreeSet::new(), 0);
    let classify = |pair: &KeyValue| {
        // Only the first change of a key can have passed its guard.
        if planned.remove(&hasher.hash_one(&pair.key))
            != Some(hasher.hash_one((&pair.value, pair.version == 0)))
        {
            foreign = pair.mod_revision;
            found.remove(&foreign);
        } else if pair.mod_revision != foreign {
            found.insert(pair.mod_revision);
        }
        Ok(())
    };
    let is_complete = visit_changes(
        &HistorySource::Live(cluster),
        range,
        after + 1..=i64::MAX,
        classify,
    )
    .await?;
    written.append(&mut found);
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_may_overlap_and_be_in_any_order() {
        let is_selected = contained_in(&[9..=9, 3..=4, 2..=6, 9..=10]);
        assert_eq!(
            Vec::from_iter((1..=11).filter(|revision| is_selected(*revision))),
            [2, 3, 4, 5, 6, 9, 10]
        );
    }

    #[test]
    fn revisions_are_written_as_intervals() {
        let joined = intervals(&BTreeSet::from([3, 4, 5, 7, 9, 10]));
        assert_eq!(Vec::from_iter(flags(&joined)), ["--written-in 3-5,7,9-10"]);
        assert_eq!(
            ["3-5", " 7", "9 - 10"].map(|text| parse_interval(text).unwrap()),
            joined[..]
        );
        assert!(
            ["", "0", "5-3", "-3", "1-2-3"]
                .iter()
                .all(|text| parse_interval(text).is_err())
        );
    }
}
