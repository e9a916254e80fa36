//! Stores the keys that separate an inner node's children, and searches them.

use super::node::INNER_MAX;
use super::rows::shared;

/// Sorted separator keys. Separator `i` is > every key of child `i` and <= every key of child `i + 1`.
#[derive(Clone, Default)]
pub(super) struct Separators {
    /// The prefix that all keys share, followed by the rest of each key.
    bytes: Vec<u8>,
    /// The end of each key in `bytes`.
    ends: Vec<u32>,
    prefix_len: usize,
    /// The [`head`] of each key after the prefix. Most searches compare only these.
    heads: [u64; INNER_MAX],
}

impl Separators {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, at: usize) -> Vec<u8> {
        [self.prefix(), self.suffix(at)].concat()
    }

    /// Returns the index of the child whose range contains `key`.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        let prefix = self.prefix();
        let Some(suffix) = key.strip_prefix(prefix) else {
            return if key < prefix { 0 } else { self.len() };
        };
        let (heads, sought) = (&self.heads[..self.len()], head(suffix));
        let mut at = heads.iter().filter(|head| **head < sought).count();
        while heads.get(at) == Some(&sought) && self.suffix(at) <= suffix {
            at += 1;
        }
        at
    }

    pub(super) fn insert(&mut self, at: usize, separator: &[u8]) {
        match separator.strip_prefix(self.prefix()) {
            Some(suffix) if self.len() > 0 => self.insert_suffix(at, suffix),
            _ => self.rebuild(|keys| keys.insert(at, separator.to_vec())),
        }
    }

    pub(super) fn push(&mut self, separator: &[u8]) {
        self.insert(self.len(), separator);
    }

    pub(super) fn remove(&mut self, at: usize) -> Vec<u8> {
        self.rebuild(|keys| keys.remove(at))
    }

    /// Splits at the separator at `at`, which is returned and belongs to neither side.
    pub(super) fn split_at(&mut self, at: usize) -> (Vec<u8>, Self) {
        let mut right = self.rebuild(|keys| keys.split_off(at));
        (right.remove(0), Self::of(&right))
    }

    /// Appends `between`, followed by all separators of `right`.
    pub(super) fn append(&mut self, between: &[u8], right: &Self) {
        self.push(between);
        for at in 0..right.len() {
            self.push(&right.get(at));
        }
    }

    /// Makes a change that may alter the shared prefix.
    fn rebuild<T>(&mut self, change: impl FnOnce(&mut Vec<Vec<u8>>) -> T) -> T {
        let mut keys = (0..self.len()).map(|at| self.get(at)).collect();
        let result = change(&mut keys);
        *self = Self::of(&keys);
        result
    }

    fn of(keys: &[Vec<u8>]) -> Self {
        let prefix = keys.iter().map(Vec::as_slice).reduce(shared).unwrap_or_default();
        let mut separators = Self {
            bytes: prefix.to_vec(),
            prefix_len: prefix.len(),
            ..Self::default()
        };
        for (at, key) in keys.iter().enumerate() {
            separators.insert_suffix(at, &key[prefix.len()..]);
        }
        separators
    }

    fn insert_suffix(&mut self, at: usize, suffix: &[u8]) {
        let (start, len) = (self.start(at), self.len());
        let added = u32::try_from(suffix.len()).expect("a separator is no longer than a key may be");
        self.bytes.reserve_exact(suffix.len());
        self.bytes.splice(start..start, suffix.iter().copied());
        self.ends.insert(at, start as u32);
        for end in &mut self.ends[at..] {
            *end += added;
        }
        self.heads.copy_within(at..len, at + 1);
        self.heads[at] = head(suffix);
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix_len]
    }

    fn suffix(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.ends[at] as usize]
    }

    fn start(&self, at: usize) -> usize {
        at.checked_sub(1)
            .map_or(self.prefix_len, |before| self.ends[before] as usize)
    }
}

/// Returns the first eight bytes, zero-padded, as an integer. A smaller head implies a smaller key.
fn head(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => (key.iter().rev()).fold(0, |head, byte| head >> 8 | u64::from(*byte) << 56),
    }
}

/// Returns the shortest key such that `left < key <= right`. Requires `left < right`.
pub(super) fn between<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    assert!(left < right, "keys in a leaf ascend");
    &right[..=shared(left, right).len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(separators: &Separators) -> Vec<Vec<u8>> {
        (0..separators.len()).map(|at| separators.get(at)).collect()
    }

    #[test]
    fn insert_remove_split_and_append() {
        let mut separators = Separators::default();
        for (at, key) in [(0, &b"d"[..]), (0, b"aa"), (1, b"b"), (3, b"eee")] {
            separators.insert(at, key);
        }
        assert_eq!(all(&separators), [&b"aa"[..], b"b", b"d", b"eee"]);
        let (middle, right) = separators.split_at(1);
        assert_eq!(middle, b"b");
        assert_eq!(all(&separators), [b"aa"]);
        assert_eq!(all(&right), [&b"d"[..], b"eee"]);
        separators.append(b"b", &right);
        assert_eq!(separators.remove(1), b"b");
        assert_eq!(all(&separators), [&b"aa"[..], b"d", b"eee"]);
    }

    #[test]
    fn shared_prefix_is_stored_once() {
        let mut left = Separators::default();
        left.push(b"a");
        (0..14).for_each(|last| left.push(&[&[b'p'; 1000][..], &[last]].concat()));
        let (_, right) = left.split_at(1);
        assert!(left.bytes.capacity() + right.bytes.capacity() < 1100);
    }

    #[test]
    fn key_equal_to_separator_belongs_to_right_child() {
        let mut separators = Separators::default();
        separators.push(b"b");
        separators.push(b"d");
        let found: Vec<usize> = [&b"a"[..], b"b", b"c", b"d", b"e"]
            .map(|key| separators.child_of(key))
            .to_vec();
        assert_eq!(found, [0, 1, 1, 2, 2]);
    }

    proptest::proptest! {
        /// Uses keys of mostly zero bytes, which share prefixes and heads and are hard to tell from padding.
        #[test]
        fn search_matches_full_key_comparison(
            keys in proptest::collection::btree_set("\0{0,10}[\0a]{0,3}", 0..INNER_MAX),
            sought in "\0{0,10}[\0ab]{0,4}",
        ) {
            let mut separators = Separators::default();
            keys.iter().for_each(|key| separators.push(key.as_bytes()));
            let expected = keys.iter().filter(|key| **key <= sought).count();
            assert_eq!(separators.child_of(sought.as_bytes()), expected);
        }
    }

    #[test]
    fn separators_are_short() {
        assert_eq!(
            between(b"/registry/pods/a9", b"/registry/pods/b1"),
            b"/registry/pods/b"
        );
        assert_eq!(between(b"a", b"a\0\0"), b"a\0");
    }
}
