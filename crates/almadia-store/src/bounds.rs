//! Translates etcd's `key` and `range_end` into a key or a range of keys.

/// A key, or the keys of a half-open range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds<'a> {
    pub(crate) start: &'a [u8],
    pub(crate) end: End<'a>,
}

/// The upper bound of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End<'a> {
    /// The range contains only the start key.
    Only,
    /// An exclusive bound. The range is empty unless the bound is above the start.
    Before(&'a [u8]),
    /// Unbounded: every key from the start on.
    Open,
}

impl<'a> Bounds<'a> {
    /// Follows etcd: an empty `range_end` selects only `key`, and a single zero byte selects all keys >= `key`.
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => End::Only,
            [0] => End::Open,
            end => End::Before(end),
        };
        Self { start: key, end }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self.end {
            End::Only => key == self.start,
            End::Before(end) => self.start <= key && key < end,
            End::Open => self.start <= key,
        }
    }
}
