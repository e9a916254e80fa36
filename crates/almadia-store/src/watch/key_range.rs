//! Defines an owned key range for watchers.

use crate::bounds::{KeyBounds, UpperBound};
use bytes::Bytes;

/// A key or a range of keys, as in requests: an empty `range_end` means only the key, one zero byte means every key from `key` on, anything
/// else is the first key after the range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    key: Bytes,
    range_end: Bytes,
}

impl KeyRange {
    /// Copies the bounds, so that a long-lived watcher does not keep its request in memory.
    pub fn new(key: &[u8], range_end: &[u8]) -> Self {
        Self {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
        }
    }

    /// The first key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the end of the range, as in a range request.
    pub fn range_end(&self) -> &[u8] {
        &self.range_end
    }

    /// Whether the range contains no key.
    pub fn is_empty(&self) -> bool {
        matches!(self.bounds().end, UpperBound::Before(end) if end <= self.key())
    }

    pub(crate) fn bounds(&self) -> KeyBounds<'_> {
        KeyBounds::new(&self.key, &self.range_end)
    }
}
