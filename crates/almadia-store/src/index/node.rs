//! Defines the B+tree nodes and the operations on inner nodes.

use super::changed::LastChanges;
use super::leaf::Leaf;
use super::separators::Separators;
use super::slots::InlineVec;
use super::sweep::SweepFlags;
use super::{KeyCounts, UsageChange};
use crate::usage::Usage;
use std::hint::black_box;
use triomphe::Arc;

/// Maximum number of children of an inner node. Copying the node updates the reference count of each.
pub(super) const INNER_MAX: usize = 16;

/// A subtree. All leaves have the same depth.
#[derive(Clone)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<InnerNode>),
}

/// An inner node, with at least one child, in key order.
#[derive(Clone)]
pub(super) struct InnerNode {
    children: InlineVec<Node, INNER_MAX>,
    /// The counts of each child. Unused slots are zero.
    counts: [KeyCounts; INNER_MAX],
    /// The live and history bytes of each child. Unused slots are undefined.
    bytes: [(u64, u64); INNER_MAX],
    /// The kinds of sweepable data that each child may contain. Unused slots are undefined.
    holds: [SweepFlags; INNER_MAX],
    /// The keys between adjacent children, shared between copies of the node.
    separators: Arc<Separators>,
    pub(super) last_changes: LastChanges,
}

impl Node {
    pub(super) fn counts(&self) -> KeyCounts {
        match self {
            Self::Leaf(leaf) => leaf.counts_before(leaf.len()),
            Self::Inner(inner) => inner.counts_before(inner.len()),
        }
    }

    /// Returns the leaf in which `key` belongs, and the key counts of the leaves before it.
    pub(super) fn leaf_of(&self, key: &[u8]) -> (&Leaf, KeyCounts) {
        let (mut node, mut before) = (self, KeyCounts::default());
        loop {
            match node {
                Self::Leaf(leaf) => return (leaf, before),
                Self::Inner(inner) => {
                    let child = inner.child_of(key);
                    before += inner.counts_before(child);
                    node = inner.child(child);
                }
            }
        }
    }

    pub(super) fn usage(&self) -> Usage {
        match self {
            Self::Leaf(leaf) => leaf.usage(),
            Self::Inner(inner) => (0..inner.len()).map(|at| inner.usage_of(at)).sum(),
        }
    }

    pub(super) fn holds(&self) -> SweepFlags {
        match self {
            Self::Leaf(leaf) => leaf.holds(),
            Self::Inner(inner) => inner.holds[..inner.len()]
                .iter()
                .fold(SweepFlags::default(), |all, one| all | *one),
        }
    }

    pub(super) fn last_changes(&self) -> LastChanges {
        match self {
            Self::Leaf(leaf) => leaf.last_changes(),
            Self::Inner(inner) => inner.last_changes,
        }
    }

    /// Returns the number of keys in a leaf, or of children in an inner node.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Inner(inner) => inner.len(),
        }
    }
}

/// Prefetches the data that a node references before incrementing its reference counts. The cache misses of plain reads
/// overlap, whereas those of atomic increments are serialized.
pub(super) trait Prefetch {
    fn touch(&self);
}

impl Prefetch for InnerNode {
    fn touch(&self) {
        let holders = self.children.iter().map(|child| match child {
            Node::Leaf(leaf) => leaf.base_holders(),
            Node::Inner(inner) => Arc::strong_count(inner),
        });
        black_box(holders.fold(0, |all, count| all ^ count));
    }
}

impl InnerNode {
    pub(super) fn of(child: Node) -> Self {
        let mut inner = Self {
            children: InlineVec::new(),
            counts: [KeyCounts::default(); INNER_MAX],
            bytes: [(0, 0); INNER_MAX],
            holds: [SweepFlags::default(); INNER_MAX],
            separators: Arc::default(),
            last_changes: LastChanges::default(),
        };
        inner.children.push(child);
        inner.recount(0);
        inner
    }

    pub(super) fn len(&self) -> usize {
        self.children.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.children.is_full()
    }

    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        self.separators.child_of(key)
    }

    pub(super) fn child(&self, at: usize) -> &Node {
        self.children.get(at)
    }

    /// The key that separates the child at `at` from the next.
    pub(super) fn separator(&self, at: usize) -> Vec<u8> {
        self.separators.get(at)
    }

    /// Returns a mutable child. The caller must update its counts afterwards.
    pub(super) fn child_mut(&mut self, at: usize) -> &mut Node {
        self.children.get_mut(at)
    }

    pub(super) fn counts_of(&self, at: usize) -> KeyCounts {
        self.counts[at]
    }

    pub(super) fn usage_of(&self, at: usize) -> Usage {
        let (live_bytes, history_bytes) = self.bytes[at];
        Usage {
            keys: self.counts[at].live,
            live_bytes,
            history_bytes,
        }
    }

    pub(super) fn holds_of(&self, at: usize) -> SweepFlags {
        self.holds[at]
    }

    /// Updates a child's counts and adds `more` to its flags.
    pub(super) fn note_change(
        &mut self,
        at: usize,
        counts: KeyCounts,
        change: &UsageChange,
        more: SweepFlags,
    ) {
        let usage = change.apply_to(self.usage_of(at));
        self.bytes[at] = (usage.live_bytes, usage.history_bytes);
        self.counts[at] = counts;
        self.holds[at] = self.holds[at] | more;
    }

    /// Recomputes a child's counts and flags.
    pub(super) fn recount(&mut self, at: usize) {
        self.counts[at] = self.child(at).counts();
        self.holds[at] = self.child(at).holds();
        self.last_changes.merge(self.child(at).last_changes());
        let usage = self.child(at).usage();
        self.bytes[at] = (usage.live_bytes, usage.history_bytes);
    }

    pub(super) fn counts_before(&self, at: usize) -> KeyCounts {
        self.counts[..at]
            .iter()
            .fold(KeyCounts::default(), |sum, counts| sum + *counts)
    }

    /// The child that holds the entry at `position`, and the entry's position in that child.
    pub(super) fn child_at(&self, mut position: u64) -> (usize, u64) {
        for (at, counts) in self.counts[..self.len()].iter().enumerate() {
            if position < counts.entries {
                return (at, position);
            }
            position -= counts.entries;
        }
        unreachable!("an entry was sought beyond the end of its node")
    }

    /// Adds a child after the child at `at`.
    pub(super) fn insert_after(&mut self, at: usize, separator: &[u8], child: Node) {
        let len = self.len();
        self.counts.copy_within(at + 1..len, at + 2);
        self.bytes.copy_within(at + 1..len, at + 2);
        self.holds.copy_within(at + 1..len, at + 2);
        self.children.insert(at + 1, child);
        self.recount(at + 1);
        Arc::make_mut(&mut self.separators).insert(at, separator);
    }

    pub(super) fn push(&mut self, separator: &[u8], child: Node) {
        self.insert_after(self.len() - 1, separator, child);
    }

    /// Removes a child. Its key range goes to its left neighbour, or to the right one if it is the first.
    pub(super) fn remove(&mut self, at: usize) -> (Node, Vec<u8>) {
        let separator = if self.len() == 1 {
            Vec::new()
        } else {
            Arc::make_mut(&mut self.separators).remove(at.saturating_sub(1))
        };
        let len = self.len();
        self.counts.copy_within(at + 1..len, at);
        self.bytes.copy_within(at + 1..len, at);
        self.holds.copy_within(at + 1..len, at);
        self.counts[len - 1] = KeyCounts::default();
        (self.children.remove(at), separator)
    }

    /// Splits off the children starting at `at`. Returns the separator key and the new node.
    pub(super) fn split_off(&mut self, at: usize) -> (Vec<u8>, Self) {
        let (middle, separators) = Arc::make_mut(&mut self.separators).split_at(at - 1);
        let children = self.children.split_off(at);
        let mut counts = [KeyCounts::default(); INNER_MAX];
        counts[..children.len()].copy_from_slice(&self.counts[at..at + children.len()]);
        self.counts[at..].fill(KeyCounts::default());
        let (mut bytes, mut holds) = (self.bytes, self.holds);
        bytes.rotate_left(at);
        holds.rotate_left(at);
        (
            middle,
            Self {
                children,
                counts,
                bytes,
                holds,
                separators: Arc::new(separators),
                last_changes: self.last_changes,
            },
        )
    }

    pub(super) fn append(&mut self, separator: &[u8], right: &Self) {
        let len = self.len();
        self.counts[len..len + right.len()].copy_from_slice(&right.counts[..right.len()]);
        self.bytes[len..len + right.len()].copy_from_slice(&right.bytes[..right.len()]);
        self.holds[len..len + right.len()].copy_from_slice(&right.holds[..right.len()]);
        self.last_changes.merge(right.last_changes);
        self.children.append(right.children.clone());
        Arc::make_mut(&mut self.separators).append(separator, &right.separators);
    }
}
