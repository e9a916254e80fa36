//! Compares key ranges with keys and prefixes.

use almadia_client::key_range::KeyRange;

/// Whether the range includes the key.
pub fn contains(range: &KeyRange, key: &[u8]) -> bool {
    almadia_client::internal::range_contains(range, key)
}

/// Whether some key of the range has the prefix.
pub fn overlaps(range: &KeyRange, prefix: &[u8]) -> bool {
    range.key.starts_with(prefix) || contains(range, prefix)
}

/// Whether every key of the range has the prefix.
pub fn is_within(range: &KeyRange, prefix: &[u8]) -> bool {
    let prefix_end = almadia_client::key_range::prefix_end(prefix);
    let ends_in_time = prefix_end[..] == [0] || range.end[..] != [0] && range.end <= prefix_end;
    range.key.starts_with(prefix) && ends_in_time
}
