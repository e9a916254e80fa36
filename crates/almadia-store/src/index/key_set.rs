//! Captures the live keys of a range as an immutable set, without visiting them.

use super::leaf::Leaf;
use super::node::Node;
use super::{Index, IndexSpan};
use std::ops::Range;
use triomphe::Arc;

/// An immutable, ordered set of keys. The *rank* of a key is the number of smaller keys in the set.
pub(crate) trait KeySet: Send + Sync + std::panic::RefUnwindSafe {
    fn len(&self) -> u64;

    /// Returns the rank of `key`: as `Ok` if the set contains it, else as `Err`.
    fn find(&self, key: &[u8]) -> Result<u64, u64>;

    /// Iterates in order over the keys from a rank on.
    fn keys_from(&self, rank: u64) -> Box<dyn Iterator<Item = Vec<u8>> + Send + Sync + '_>;

    /// Returns the set if it is a part of the index.
    fn as_range(&self) -> Option<&LiveKeys> {
        None
    }
}

/// The keys that were live in a range. It shares the subtrees of that range with the index.
pub(crate) struct LiveKeys {
    root: Node,
    /// The number of live keys in the first leaf that precede the range.
    skipped: u64,
    len: u64,
}

impl Index {
    /// Captures the live keys of a span in O(log n). It must have some, and no pending tombstone.
    pub(crate) fn live_keys(&self, span: IndexSpan) -> LiveKeys {
        assert!(span.inside.live > 0 && !span.has_pending);
        let (mut root, len) = (self.root.clone(), span.inside.live);
        let skipped = prune(&mut root, span.before.live..span.before.live + len);
        LiveKeys { root, skipped, len }
    }
}

/// Removes the subtrees before and after the live keys at `ranks`, so that the set does not keep them in memory.
/// Returns the new rank of the first of these keys.
fn prune(node: &mut Node, ranks: Range<u64>) -> u64 {
    let Node::Inner(inner) = node else {
        return ranks.start;
    };
    let inner = Arc::make_mut(inner);
    let (mut end, mut skipped) = (inner.counts_before(inner.len()).live, 0);
    for at in (0..inner.len()).rev() {
        let start = end - inner.counts_of(at).live;
        if end <= ranks.start || ranks.end <= start {
            inner.remove(at);
        } else if start < ranks.start || ranks.end < end {
            let in_child = ranks.start.saturating_sub(start)..ranks.end.min(end) - start;
            skipped = prune(inner.child_mut(at), in_child);
            inner.recount(at);
        }
        end = start;
    }
    skipped
}

impl LiveKeys {
    /// Returns true if the set holds the keys and records of `leaf`, so that changing them would copy them.
    pub(super) fn shares(&self, leaf: &Leaf) -> bool {
        leaf.len() > 0 && self.root.leaf_of(&leaf.key(0)).0.has_same_records(leaf)
    }

    /// Returns the leaf with the key at `rank`, and the number of live keys before that key in the leaf.
    fn leaf_at(&self, rank: u64) -> (&Leaf, u64) {
        let (mut node, mut rank) = (&self.root, self.skipped + rank);
        loop {
            let inner = match node {
                Node::Leaf(leaf) => return (leaf, rank),
                Node::Inner(inner) => inner,
            };
            let mut at = 0;
            while let Some(rest) = rank.checked_sub(inner.counts_of(at).live) {
                (at, rank) = (at + 1, rest);
            }
            node = inner.child(at);
        }
    }
}

impl KeySet for LiveKeys {
    fn len(&self) -> u64 {
        self.len
    }

    fn find(&self, key: &[u8]) -> Result<u64, u64> {
        let (leaf, before) = self.root.leaf_of(key);
        let found = leaf.find(key);
        let before = before + leaf.counts_before(found.unwrap_or_else(|slot| slot));
        match before.live.checked_sub(self.skipped) {
            Some(rank) if rank < self.len && found.is_ok_and(|slot| leaf.is_live(slot)) => Ok(rank),
            rank => Err(rank.unwrap_or(0).min(self.len)),
        }
    }

    fn keys_from(&self, mut rank: u64) -> Box<dyn Iterator<Item = Vec<u8>> + Send + Sync + '_> {
        let count = self.len.saturating_sub(rank);
        let leaves = std::iter::repeat_with(move || {
            let (leaf, before) = self.leaf_at(rank);
            rank += leaf.usage().keys - before;
            let live = (leaf.rows().suffixes().enumerate()).filter(|(slot, _)| leaf.is_live(*slot));
            (live.skip(before as usize)).map(|(_, suffix)| [leaf.rows().prefix(), suffix].concat())
        });
        Box::new(leaves.flatten().take(count as usize))
    }

    fn as_range(&self) -> Option<&LiveKeys> {
        Some(self)
    }
}
