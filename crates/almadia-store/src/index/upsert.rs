//! Adds a version of a key.

use super::leaf::{LEAF_MAX, Leaf};
use super::node::{INNER_MAX, InnerNode, Node};
use super::separators::between;
use super::sweep::SweepFlags;
use super::{Index, KeyCounts, UsageChange};
use crate::record::Record;
use triomphe::Arc;

/// The result of adding a version.
pub(crate) struct UpsertResult {
    /// The new version.
    pub(crate) record: Record,
    /// The previous version, which may be a tombstone or a stub.
    pub(crate) previous: Option<Record>,
    /// The effect on the usage of the key's prefixes.
    pub(crate) change: UsageChange,
    /// The kinds of sweepable data that the leaf may now contain.
    holds: SweepFlags,
    /// The change in leaf memory.
    bytes: i64,
    /// The memory of the added records.
    record_bytes: u64,
}

/// The right half of a node that was full, and the key that separates it from the left one.
type Split = Option<(Vec<u8>, Node)>;

impl Index {
    /// Adds a version of `key`. `make` receives the current version and must return a record for the same key. It ignores
    /// pending tombstones.
    pub(crate) fn upsert(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<&Record>) -> Record,
    ) -> UpsertResult {
        let (done, split) = upsert(&mut self.root, key, make);
        self.total = self.total + entries_after(&done) - entries_before(&done);
        self.bytes += done.bytes;
        self.record_bytes += done.record_bytes;
        if let Some((separator, right)) = split {
            let mut root = InnerNode::of(self.root.clone());
            root.push(&separator, right);
            self.root = Node::Inner(Arc::new(root));
        }
        done
    }
}

fn entries_before(done: &UpsertResult) -> KeyCounts {
    let live = done
        .previous
        .as_ref()
        .is_some_and(|previous| !previous.is_tombstone());
    KeyCounts {
        entries: u64::from(done.previous.is_some()),
        live: u64::from(live),
    }
}

fn entries_after(done: &UpsertResult) -> KeyCounts {
    KeyCounts {
        entries: 1,
        live: u64::from(!done.record.is_tombstone()),
    }
}

fn upsert(
    node: &mut Node,
    key: &[u8],
    make: impl FnOnce(Option<&Record>) -> Record,
) -> (UpsertResult, Split) {
    let inner = match node {
        Node::Leaf(leaf) => return upsert_in_leaf(Arc::make_mut(leaf), key, make),
        Node::Inner(inner) => Arc::make_mut(inner),
    };
    let at = inner.child_of(key);
    let (done, split) = upsert(inner.child_mut(at), key, make);
    let Some((separator, right)) = split else {
        let counts = inner.counts_of(at) + entries_after(&done) - entries_before(&done);
        inner.last_changes.note(&done.record);
        inner.note_change(at, counts, &done.change, done.holds);
        return (done, None);
    };
    inner.recount(at);
    if !inner.is_full() {
        inner.insert_after(at, &separator, right);
        return (done, None);
    }
    let split = split_inner(inner, at, &separator, right);
    (done, Some(split))
}

fn upsert_in_leaf(
    leaf: &mut Leaf,
    key: &[u8],
    make: impl FnOnce(Option<&Record>) -> Record,
) -> (UpsertResult, Split) {
    let found = leaf.find(key);
    let entry = found.ok().map(|slot| leaf.entry(slot, &[]));
    let previous = entry.map(|entry| entry.record(entry.newest()).into_owned());
    let record = make(previous.as_ref());
    assert_eq!(record.key(), key, "a version is added to its own key");
    let change = UsageChange::new(previous.as_ref(), &record);
    let (before, mut right, mut record_bytes) = (leaf.bytes(), None, record.memory_bytes());
    match found {
        Ok(slot) => record_bytes = leaf.supersede(slot, &record, &change),
        Err(slot) if leaf.is_full() => right = Some(split_leaf(leaf, slot, record.clone(), &change)),
        Err(slot) => leaf.insert(slot, record.clone(), &change),
    }
    let mut done = UpsertResult {
        record,
        previous,
        change,
        holds: leaf.holds(),
        bytes: leaf.bytes() - before,
        record_bytes,
    };
    let split = right.map(|right| {
        done.holds = done.holds | right.holds();
        done.bytes += right.bytes();
        let separator = between(&leaf.key(leaf.len() - 1), &right.key(0)).to_vec();
        (separator, Node::Leaf(Arc::new(right)))
    });
    (done, split)
}

/// Chooses where to split. An insert at the end keeps the left node full, so sequential inserts waste no space.
fn split_point(at: usize, max: usize) -> usize {
    if at == max { max } else { max / 2 }
}

fn split_leaf(leaf: &mut Leaf, slot: usize, record: Record, change: &UsageChange) -> Leaf {
    let at = split_point(slot, LEAF_MAX);
    let mut right = leaf.split_off(at);
    if slot >= at {
        right.insert(slot - at, record, change);
    } else {
        leaf.insert(slot, record, change);
    }
    right
}

/// Splits a full inner node in two and adds `right` after the child at `at`.
fn split_inner(inner: &mut InnerNode, at: usize, separator: &[u8], right: Node) -> (Vec<u8>, Node) {
    let middle = split_point(at + 1, INNER_MAX);
    if middle == INNER_MAX {
        return (separator.to_vec(), Node::Inner(Arc::new(InnerNode::of(right))));
    }
    let (between, mut split) = inner.split_off(middle);
    if at >= middle {
        split.insert_after(at - middle, separator, right);
    } else {
        inner.insert_after(at, separator, right);
    }
    (between, Node::Inner(Arc::new(split)))
}
