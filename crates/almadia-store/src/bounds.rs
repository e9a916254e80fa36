//! Translates etcd's `key` and `range_end` into a key or a range of keys.

/// A key, or the keys of a half-open range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyBounds<'a> {
    pub(crate) start: &'a [u8],
    pub(crate) end: UpperBound<'a>,
}

/// The upper bound of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpperBound<'a> {
    /// The range contains only the start key.
    Only,
    /// An exclusive bound. The range is empty unless the bound is above the start.
    Before(&'a [u8]),
    /// Unbounded: every key from the start on.
    Open,
}

impl<'a> KeyBounds<'a> {
    /// Follows etcd: an empty `range_end` selects only `key`, and a single zero byte selects all keys >= `key`.
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => UpperBound::Only,
            [0] => UpperBound::Open,
            end => UpperBound::Before(end),
        };
        Self { start: key, end }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self.end {
            UpperBound::Only => key == self.start,
            UpperBound::Before(end) => self.start <= key && key < end,
            UpperBound::Open => self.start <= key,
        }
    }
}

/// Returns the `range_end` that selects the keys that start with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}
