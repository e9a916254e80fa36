//! Reads a range of keys: selects, counts and sorts.
//!
//! Only the keys that the response needs are visited. The count comes from the index. For an old revision, it is
//! computed from the range or from the later changes, whichever is cheaper.

use crate::bounds::{KeyBounds, UpperBound};
use crate::index::{EntryRef, IndexSpan, Version};
use crate::outcome::{RangeResult, Refusal};
use crate::record::Record;
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{Range, Revision, SortOrder, SortTarget};
use std::borrow::Cow;
use std::cmp::Ordering;

/// Reading a change from a segment costs as much as visiting this many keys.
const KEYS_PER_EVICTED_CHANGE: u64 = 16;

/// The revision to read at; `None` is the current state, which inside a transaction includes its own writes.
pub(crate) type ReadRevision = Option<Revision>;

/// Validates a range request, whether standalone or part of a transaction.
pub(crate) fn check(range: &Range) -> Result<(), Refusal> {
    if range.key.is_empty() {
        return Err(Refusal::EmptyKey);
    }
    SortTarget::try_from(range.sort_target).map_err(|_| Refusal::InvalidSort)?;
    Ok(())
}

/// Resolves the revision of a standalone range. Zero or a negative value selects the current state.
pub(crate) fn read_revision(view: &View, revision: i64) -> Result<ReadRevision, Refusal> {
    if revision <= 0 {
        Ok(None)
    } else {
        in_transaction(view, revision)
    }
}

/// Resolves the revision of a range in a transaction. Only 0 selects the current state. The transaction's own revision
/// counts as a future revision.
pub(crate) fn in_transaction(view: &View, revision: i64) -> Result<ReadRevision, Refusal> {
    if revision == 0 {
        return Ok(None);
    }
    if revision > view.revision.0 {
        return Err(Refusal::FutureRevision);
    }
    let oldest = if Mutant::TxnReadsLeftovers.is_planted() {
        view.released
    } else if Mutant::CompactedReadable.is_planted() {
        Revision(0)
    } else {
        view.compacted
    };
    if revision < 0 || revision < oldest.0 {
        return Err(Refusal::Compacted);
    }
    Ok(Some(Revision(revision)))
}

/// Executes a validated range. The response may contain stubs. Only sorting by value loads records and can fail.
pub(crate) fn range(view: &View, range: &Range, at: ReadRevision) -> Result<RangeResult, Refusal> {
    let bounds = KeyBounds::new(&range.key, &range.range_end);
    if bounds.end == UpperBound::Only {
        return Ok(one(view, range, at));
    }
    let span = view.index.span(bounds);
    let count =
        i64::try_from(count(view, bounds, span, at)).expect("keys in memory are fewer than an i64 counts");
    let (records, more) = if range.count_only {
        (Vec::new(), false)
    } else {
        select(view, range, span, at)?
    };
    Ok(RangeResult { records, count, more })
}

/// Executes a validated range without counting the keys.
pub(crate) fn range_uncounted(view: &View, range: &Range, at: ReadRevision) -> Result<RangeResult, Refusal> {
    let bounds = KeyBounds::new(&range.key, &range.range_end);
    if bounds.end == UpperBound::Only {
        return Ok(one(view, range, at));
    }
    let (records, more) = select(view, range, view.index.span(bounds), at)?;
    Ok(RangeResult {
        records,
        count: 0,
        more,
    })
}

/// See [`View::evicted_bytes`].
pub(crate) fn evicted_bytes(view: &View, range: &Range, bytes_max: u64) -> Result<u64, Refusal> {
    check(range)?;
    let at = read_revision(view, range.revision)?;
    if range.count_only {
        return Ok(0);
    }
    if range.range_end.is_empty() {
        let seen = view.index.get(&range.key).and_then(|entry| entry.version_at(at));
        return Ok(seen
            .filter(|seen| matches!(seen, Version::Evicted(_)))
            .map_or(0, |seen| seen.encoded_len()));
    }
    let (span, limit) = (
        view.index
            .span(KeyBounds::new(&range.key, &range.range_end))
            .visible(at),
        limit_of(range),
    );
    let (entries, considered): (&mut dyn Iterator<Item = EntryRef<'_>>, _) = match order(range) {
        RangeOrder::Key => (&mut view.index.forward(span), limit),
        RangeOrder::KeyDescending => (&mut view.index.backward(span), limit),
        RangeOrder::By { .. } => (&mut view.index.forward(span), usize::MAX),
    };
    let loaded_max = match range.keys_only {
        _ if is_by_value(range) => u64::MAX,
        true => 0,
        false => limit as u64,
    };
    let records = entries
        .filter_map(|entry| entry.at(at))
        .filter(|record| passes(range, record));
    let (mut stubs, mut values, mut longest, mut bytes) = (0, 0, 0, 0);
    for stub in records.take(considered).filter(|record| record.is_stub()) {
        let len = stub.encoded_len();
        (stubs, values, longest) = (stubs + stub.memory_bytes(), values + len, len.max(longest));
        bytes = stubs + longest.saturating_mul(loaded_max).min(values);
        if bytes > bytes_max {
            break;
        }
    }
    Ok(bytes)
}

fn limit_of(range: &Range) -> usize {
    usize::try_from(range.limit)
        .ok()
        .filter(|limit| *limit > 0)
        .unwrap_or(usize::MAX)
}

pub(crate) fn is_by_value(range: &Range) -> bool {
    range.sort_target == SortTarget::Value as i32
}

/// Converts a record for the response. A keys-only read needs no disk access.
#[inline(always)]
fn answered(range: &Range, record: Cow<'_, Record>) -> Record {
    match range.keys_only && record.is_stub() {
        true => Record::from_parts(record.parts()),
        false => record.into_owned(),
    }
}

/// Reads a single key, which needs no limit and no order.
fn one(view: &View, range: &Range, at: ReadRevision) -> RangeResult {
    let seen = view.index.get(&range.key).and_then(|entry| entry.at(at));
    let count = i64::from(seen.is_some());
    let shown = seen.filter(|record| !range.count_only && passes(range, record));
    let records = shown.into_iter().map(|record| answered(range, record)).collect();
    RangeResult {
        records,
        count,
        more: false,
    }
}

/// Returns the records for the response, and whether there are more.
fn select<'a>(
    view: &'a View,
    range: &Range,
    span: IndexSpan,
    at: ReadRevision,
) -> Result<(Vec<Record>, bool), Refusal> {
    let (span, limit) = (span.visible(at), limit_of(range));
    let see = |entry: EntryRef<'a>| entry.at(at).filter(|record| passes(range, record));
    let answered = |record| answered(range, record);
    match order(range) {
        RangeOrder::Key => {
            let walk = view.index.forward_looking(span, at.is_some());
            Ok(take(walk.filter_map(see).map(answered), limit))
        }
        RangeOrder::KeyDescending => Ok(take(
            view.index.backward(span).filter_map(see).map(answered),
            limit,
        )),
        RangeOrder::By {
            compare,
            within_limit,
        } => {
            let considered = if within_limit {
                limit.saturating_add(1)
            } else {
                usize::MAX
            };
            let walk = view.index.forward_looking(span, at.is_some());
            let seen = walk.filter_map(see).take(considered);
            let mut records: Vec<Cow<'_, Record>> = seen.collect();
            if is_by_value(range) {
                view.load_all(
                    records
                        .iter_mut()
                        .filter(|record| record.is_stub())
                        .map(Cow::to_mut),
                )?;
            }
            let more = records.len() > limit;
            if more {
                records.select_nth_unstable_by(limit, |a, b| compare(a, b));
                records.truncate(limit);
            }
            records.sort_unstable_by(|a, b| compare(a, b));
            Ok((records.into_iter().map(answered).collect(), more))
        }
    }
}

fn take(mut records: impl Iterator<Item = Record>, limit: usize) -> (Vec<Record>, bool) {
    let taken: Vec<Record> = records.by_ref().take(limit).collect();
    let more = taken.len() == limit && records.next().is_some();
    (taken, more)
}

/// Applies the four inclusive revision filters. A value of 0 disables a filter.
#[inline(always)]
fn passes(range: &Range, record: &Record) -> bool {
    let within =
        |revision: i64, min: i64, max: i64| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    within(
        record.mod_revision().0,
        range.min_mod_revision,
        range.max_mod_revision,
    ) && ((range.min_create_revision == 0 && range.max_create_revision == 0)
        || within(
            record.create_revision().0,
            range.min_create_revision,
            range.max_create_revision,
        ))
}

enum RangeOrder {
    Key,
    KeyDescending,
    By {
        /// A total order. Ties are broken by key, as in etcd for up to 12 records.
        compare: fn(&Record, &Record) -> Ordering,
        /// Whether to sort only the first `limit + 1` keys and then truncate. etcd does this if the request has no sort
        /// order and no filter (observed on 3.5.30).
        within_limit: bool,
    },
}

fn order(range: &Range) -> RangeOrder {
    let target = SortTarget::try_from(range.sort_target).expect("the sort target has been checked");
    let order = SortOrder::try_from(range.sort_order);
    let descending = order == Ok(SortOrder::Descend);
    let compare = match target {
        SortTarget::Key if descending => return RangeOrder::KeyDescending,
        SortTarget::Key => return RangeOrder::Key,
        // An unknown sort order changes nothing.
        _ if order.is_err() => return RangeOrder::Key,
        SortTarget::Version if descending => |a: &Record, b: &Record| sorted(b.version(), a.version(), a, b),
        SortTarget::Version => |a: &Record, b: &Record| sorted(a.version(), b.version(), a, b),
        SortTarget::Create if descending => {
            |a: &Record, b: &Record| sorted(b.create_revision(), a.create_revision(), a, b)
        }
        SortTarget::Create => |a: &Record, b: &Record| sorted(a.create_revision(), b.create_revision(), a, b),
        SortTarget::Mod if descending => {
            |a: &Record, b: &Record| sorted(b.mod_revision(), a.mod_revision(), a, b)
        }
        SortTarget::Mod => |a: &Record, b: &Record| sorted(a.mod_revision(), b.mod_revision(), a, b),
        SortTarget::Value if descending => |a: &Record, b: &Record| sorted(b.value(), a.value(), a, b),
        SortTarget::Value => |a: &Record, b: &Record| sorted(a.value(), b.value(), a, b),
    };
    RangeOrder::By {
        compare,
        within_limit: order == Ok(SortOrder::None) && !filters(range),
    }
}

fn sorted<T: Ord>(first: T, second: T, a: &Record, b: &Record) -> Ordering {
    first.cmp(&second).then_with(|| a.key().cmp(b.key()))
}

fn filters(range: &Range) -> bool {
    range.min_mod_revision != 0
        || range.max_mod_revision != 0
        || range.min_create_revision != 0
        || range.max_create_revision != 0
}

/// Counts the keys within `bounds`.
///
/// At an old revision it either visits the range, or starts from the current count and visits each change since then that created or
/// deleted a key in the range, whichever is less. So reading a long list in pages, at a recent revision, does not visit the whole list for
/// each page.
fn count(view: &View, bounds: KeyBounds<'_>, span: IndexSpan, at: ReadRevision) -> u64 {
    let now = span.inside;
    let Some(revision) = at else { return now.live };
    let recent = view.recent_count(revision);
    let evicted = u64::try_from(view.released.0 - revision.0).unwrap_or(0);
    if evicted
        .saturating_mul(KEYS_PER_EVICTED_CHANGE)
        .saturating_add(recent)
        <= now.entries
        && let Ok(grown) = view.scanning(revision, || growth(view, bounds, revision))
    {
        return now
            .live
            .checked_add_signed(-grown)
            .expect("keys that were made since are there, unless deleted since");
    }
    let walk = view.index.forward_looking(span, true);
    walk.filter_map(|entry| entry.version_at(at)).count() as u64
}

/// Returns the net change in the number of keys within `bounds` since `revision`.
fn growth(view: &View, bounds: KeyBounds<'_>, revision: Revision) -> Result<i64, Refusal> {
    let change = |record: Cow<'_, Record>| match record.is_tombstone() {
        _ if !bounds.contains(record.key()) => 0,
        true => -1,
        false => i64::from(record.version() == 1),
    };
    view.changes_after(revision)
        .map(|record| record.map(change))
        .sum()
}
