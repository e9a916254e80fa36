//! Represents the keys that a role may read or write as a set of ranges.
//!
//! As in etcd, each range is a half-open interval, and a single key is the interval up to its successor (the key and
//! one zero byte). Adjacent ranges merge, and several together can cover a request that none of them covers alone.

use crate::bounds::{KeyBounds, UpperBound};
use bytes::Bytes;

/// The upper bound of an interval, either exclusive or unbounded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IntervalEnd {
    Before(Bytes),
    Open,
}

impl IntervalEnd {
    fn of(bounds: KeyBounds<'_>) -> Self {
        match bounds.end {
            UpperBound::Only => {
                let mut successor = Vec::with_capacity(bounds.start.len() + 1);
                successor.extend_from_slice(bounds.start);
                successor.push(0);
                Self::Before(successor.into())
            }
            UpperBound::Before(end) => Self::Before(Bytes::copy_from_slice(end)),
            UpperBound::Open => Self::Open,
        }
    }

    /// Whether the key lies before the end.
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Open => true,
        }
    }
}

/// A set of keys, stored as sorted, non-adjacent, non-empty intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyRangeSet {
    intervals: Vec<(Bytes, IntervalEnd)>,
}

impl KeyRangeSet {
    /// The union of these pairs of key and range end. Pairs that contain no key are skipped.
    pub(super) fn of<'a>(pairs: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        let mut given: Vec<(Bytes, IntervalEnd)> = pairs
            .map(|(key, range_end)| (key.clone(), IntervalEnd::of(KeyBounds::new(key, range_end))))
            .filter(|(start, until)| until.is_after(start))
            .collect();
        given.sort();
        let mut intervals: Vec<(Bytes, IntervalEnd)> = Vec::with_capacity(given.len());
        for (start, until) in given {
            match intervals.last_mut() {
                // The next one begins within this one or directly after it.
                Some((_, last)) if *last >= IntervalEnd::Before(start.clone()) => {
                    if until > *last {
                        *last = until;
                    }
                }
                _ => intervals.push((start, until)),
            }
        }
        Self { intervals }
    }

    /// The end of the interval that holds `key`, if any does.
    fn until(&self, key: &[u8]) -> Option<&IntervalEnd> {
        let after = self.intervals.partition_point(|(start, _)| start.as_ref() <= key);
        let (_, until) = &self.intervals[after.checked_sub(1)?];
        until.is_after(key).then_some(until)
    }
}

/// The farthest end among the intervals that contain `key`, if any does.
pub(super) fn farthest_end<'a>(
    sets: impl Iterator<Item = &'a KeyRangeSet>,
    key: &[u8],
) -> Option<&'a IntervalEnd> {
    sets.filter_map(|set| set.until(key)).max()
}

/// Whether each key of `wanted` is in at least one of `sets`. An inverted `wanted` contains no key, but its first key must still be
/// covered. As in etcd.
pub(super) fn cover<'a>(sets: impl Iterator<Item = &'a KeyRangeSet> + Clone, wanted: KeyBounds<'_>) -> bool {
    let farthest = |key: &[u8]| farthest_end(sets.clone(), key);
    let Some(mut reached) = farthest(wanted.start) else {
        return false;
    };
    if wanted.end == UpperBound::Only {
        return true;
    }
    // Each step reaches farther than the one before, so there are at most as many steps as intervals.
    loop {
        let here = match (reached, wanted.end) {
            (IntervalEnd::Open, _) => return true,
            (IntervalEnd::Before(here), UpperBound::Before(end)) if here.as_ref() >= end => return true,
            (IntervalEnd::Before(here), _) => here,
        };
        let Some(next) = farthest(here) else {
            return false;
        };
        reached = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ranges(pairs: &[(&'static str, &'static str)]) -> KeyRangeSet {
        let pairs: Vec<(Bytes, Bytes)> = pairs
            .iter()
            .map(|(key, end)| {
                (
                    Bytes::from_static(key.as_bytes()),
                    Bytes::from_static(end.as_bytes()),
                )
            })
            .collect();
        KeyRangeSet::of(pairs.iter().map(|(key, end)| (key, end)))
    }

    fn check(sets: &[KeyRangeSet], key: &str, range_end: &str, expected: bool) {
        let found = cover(sets.iter(), KeyBounds::new(key.as_bytes(), range_end.as_bytes()));
        assert_eq!(found, expected, "[{key:?}, {range_end:?}) in {sets:?}");
    }

    /// Permissions are the union of all ranges, within a role and across roles.
    #[test]
    fn union_of_ranges_covers_request() {
        let one = ranges(&[("a", "c"), ("c", "e"), ("g", "")]);
        assert_eq!(one.intervals.len(), 2, "what touches is one");
        let other = ranges(&[("e", "g"), ("g\0", "h")]);
        let both = [one, other];
        check(&both, "a", "h", true);
        check(&both, "a", "h\0", false);
        check(&both, "b", "d", true);
        check(&both[..1], "a", "f", false);
        check(&both[1..], "g", "", false);
        check(&both, "g", "", true);
        check(&both, "a", "\0", false);
        check(&[both[0].clone(), ranges(&[("e", "\0")])], "a", "\0", true);
    }

    /// As in etcd 3.5.30, an inverted or empty range requires permission for its first key.
    #[test]
    fn inverted_range_requires_permission_for_start_key() {
        let set = [ranges(&[("a", "c")])];
        check(&set, "b", "a", true);
        check(&set, "b", "b", true);
        check(&set, "c", "b", false);
        check(&set, "z", "a", false);
        assert_eq!(ranges(&[("c", "a"), ("c", "c")]), KeyRangeSet::default());
    }

    fn key() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(0u8..3, 0..3).prop_map(Bytes::from)
    }

    proptest! {
        /// Compares with a slow model that checks each key of a small key space.
        #[test]
        fn range_coverage_matches_per_key_model(
            pairs in proptest::collection::vec((key(), key()), 0..6),
            split in 0usize..6,
            start in key(),
            end in key(),
        ) {
            let world: Vec<Vec<u8>> = (0..=4usize)
                .flat_map(|len| (0..4usize.pow(len as u32)).map(move |number| {
                    (0..len).map(|at| (number / 4usize.pow(at as u32) % 4) as u8).collect()
                }))
                .collect();
            let granted = |key: &[u8]| pairs.iter().any(|(from, to)| KeyBounds::new(from, to).contains(key));
            let (first, second) = pairs.split_at(split.min(pairs.len()));
            let sets = [first, second].map(|half| KeyRangeSet::of(half.iter().map(|(from, to)| (from, to))));
            let wanted = KeyBounds::new(&start, &end);
            // Keys longer than any boundary stand for all keys between two boundaries.
            let expected = granted(&start) && world.iter().filter(|key| wanted.contains(key)).all(|key| granted(key));
            prop_assert_eq!(cover(sets.iter(), wanted), expected);
        }
    }
}
