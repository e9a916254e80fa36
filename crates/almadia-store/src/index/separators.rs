//! Stores the keys that separate an inner node's children, and searches them.

use super::node::INNER_MAX;
use super::rows::shared;

/// Sorted separator keys. Separator `i` is > every key of child `i` and <= every key of child `i + 1`.
#[derive(Clone, Default)]
pub(super) struct Separators {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    /// The length of the prefix that all keys share.
    prefix_len: usize,
    /// The [`head`] of each key after that prefix. Most searches compare only these.
    heads: [u64; INNER_MAX],
}

impl Separators {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, at: usize) -> &[u8] {
        let start = if at == 0 { 0 } else { self.ends[at - 1] as usize };
        &self.bytes[start..self.ends[at] as usize]
    }

    /// Returns the index of the child whose range contains `key`.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        let prefix = &self.bytes[..self.prefix_len];
        let Some(suffix) = key.strip_prefix(prefix) else {
            return if key < prefix { 0 } else { self.len() };
        };
        let (heads, sought) = (&self.heads[..self.len()], head(suffix));
        let mut at = heads.iter().filter(|head| **head < sought).count();
        while heads.get(at) == Some(&sought) && self.get(at) <= key {
            at += 1;
        }
        at
    }

    /// Recomputes the heads. Must be called after every change to the keys.
    fn update_heads(&mut self) {
        let last = self.len().checked_sub(1);
        self.prefix_len = last.map_or(0, |last| shared(self.get(0), self.get(last)).len());
        for at in 0..self.len() {
            self.heads[at] = head(&self.get(at)[self.prefix_len..]);
        }
    }

    pub(super) fn insert(&mut self, at: usize, separator: &[u8]) {
        let start = if at == 0 { 0 } else { self.ends[at - 1] };
        let added = u32::try_from(separator.len()).expect("a separator is no longer than a key may be");
        self.bytes
            .splice(start as usize..start as usize, separator.iter().copied());
        self.ends.insert(at, start);
        for end in &mut self.ends[at..] {
            *end += added;
        }
        self.update_heads();
    }

    pub(super) fn push(&mut self, separator: &[u8]) {
        self.insert(self.len(), separator);
    }

    pub(super) fn remove(&mut self, at: usize) -> Vec<u8> {
        let removed = self.get(at).to_vec();
        let start = if at == 0 { 0 } else { self.ends[at - 1] as usize };
        self.bytes.drain(start..start + removed.len());
        self.ends.remove(at);
        for end in &mut self.ends[at..] {
            *end -= removed.len() as u32;
        }
        self.update_heads();
        removed
    }

    /// Splits at the separator at `at`, which is returned and belongs to neither side.
    pub(super) fn split_at(&mut self, at: usize) -> (Vec<u8>, Self) {
        let middle = self.get(at).to_vec();
        let mut right = Self::default();
        for from in at + 1..self.len() {
            right.push(self.get(from));
        }
        let kept = self.ends[at] as usize - middle.len();
        self.bytes.truncate(kept);
        self.ends.truncate(at);
        self.update_heads();
        (middle, right)
    }

    /// Appends `between`, followed by all separators of `right`.
    pub(super) fn append(&mut self, between: &[u8], right: &Self) {
        self.push(between);
        for at in 0..right.len() {
            self.push(right.get(at));
        }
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

    fn all(separators: &Separators) -> Vec<&[u8]> {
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
        assert_eq!(
            (middle.as_slice(), all(&separators), all(&right)),
            (&b"b"[..], vec![&b"aa"[..]], vec![&b"d"[..], b"eee"])
        );
        separators.append(b"b", &right);
        assert_eq!(separators.remove(1), b"b");
        assert_eq!(all(&separators), [&b"aa"[..], b"d", b"eee"]);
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
