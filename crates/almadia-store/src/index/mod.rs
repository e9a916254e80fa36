//! Indexes every key with its versions in a persistent (copy-on-write) B+tree with counts.
//!
//! Cloning costs O(1), so each view is a clone. A change copies only those nodes on its path that a clone still holds: within one batch
//! each node is copied once. Inner nodes store how many entries, and how many live keys, each child holds, so counting the keys of a range
//! takes two descents. They also store the live and history bytes of each child, for the usage of a prefix.
//! The index has every key and the metadata of every version; records may be evicted.
//!
//! Lookups, iterators and key counts include the pending range tombstones; bytes do not.
//! Which version a reader may see is decided only in [`EntryRef::version_at`].

mod base;
mod changed;
mod cursor;
mod entry;
mod history;
mod history_chain;
mod key_set;
mod leaf;
mod node;
mod range_tombstone;
mod rows;
mod separators;
mod slots;
mod sweep;
#[cfg(test)]
mod tests;
mod tombstones;
mod upsert;
mod usage;
mod version;

use crate::bounds::{KeyBounds, UpperBound};
use crate::record::Record;
use almadia_command::Revision;
use leaf::Leaf;
use node::Node;
use std::borrow::Cow;
use std::ops::{Add, AddAssign, Sub};
use triomphe::Arc;

pub(crate) use changed::{ChangeKinds, FirstChanges};
pub(crate) use cursor::{ForwardIter, ReverseIter};
pub(crate) use entry::EntryRef;
pub(crate) use key_set::KeySet;
pub(crate) use range_tombstone::{PendingTombstone, RangeTombstone};
pub(crate) use rows::PackedRows;
pub(crate) use sweep::{SweepFlags, SweepOptions};
pub(crate) use usage::{UsageChange, UsageSink};
pub(crate) use version::Version;

/// Total and live key counts for a range of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyCounts {
    /// Number of keys with at least one version, including deleted keys.
    pub(crate) entries: u64,
    /// Number of keys whose newest version is not a tombstone.
    pub(crate) live: u64,
}

impl Add for KeyCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            live: self.live + other.live,
        }
    }
}

impl AddAssign for KeyCounts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for KeyCounts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            entries: self.entries - other.entries,
            live: self.live - other.live,
        }
    }
}

/// A contiguous range of index entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexSpan {
    /// Key counts before the span, as the leaves have them.
    before: KeyCounts,
    /// Whether the span has keys whose tombstones are pending.
    has_pending: bool,
    /// Key counts within the span.
    pub(crate) inside: KeyCounts,
}

impl IndexSpan {
    /// Returns the entries that a read at this revision must visit.
    pub(crate) fn visible(mut self, at: Option<Revision>) -> Self {
        if at.is_none() && self.inside.live == 0 {
            self.inside.entries = 0;
        }
        self
    }
}

/// The key index, a copy-on-write B+tree. See the module documentation.
#[derive(Clone)]
pub(crate) struct Index {
    root: Node,
    /// The key counts of the leaves.
    total: KeyCounts,
    /// Deletions that the leaves do not have yet, oldest first. A key is pending in at most one, and live in its leaf.
    pending: Arc<Vec<PendingTombstone>>,
    /// The sum of [`Leaf::bytes`].
    bytes: i64,
    record_bytes: u64,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            root: Node::Leaf(Arc::new(Leaf::empty())),
            total: KeyCounts::default(),
            pending: Arc::default(),
            bytes: 0,
            record_bytes: 0,
        }
    }
}

impl Index {
    /// Returns the key counts of the whole index.
    pub(crate) fn total(&self) -> KeyCounts {
        KeyCounts {
            live: self.total.live - self.pending.iter().map(PendingTombstone::len).sum::<u64>(),
            ..self.total
        }
    }

    pub(crate) fn pending(&self) -> &[PendingTombstone] {
        &self.pending
    }

    pub(crate) fn pending_mut(&mut self) -> &mut Vec<PendingTombstone> {
        Arc::make_mut(&mut self.pending)
    }

    /// Counts the keys within `bounds` whose tombstones are pending.
    pub(crate) fn pending_count(&self, bounds: KeyBounds<'_>) -> u64 {
        self.pending.iter().map(|pending| pending.count(bounds)).sum()
    }

    /// Estimates memory usage, excluding records and older versions.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.cast_unsigned()
    }

    /// Counts the versions that [`Index::bytes`] covers: one for each key, and the tombstone of each deleted key.
    pub(crate) fn versions_in_leaves(&self) -> u64 {
        2 * self.total.entries - self.total.live
    }

    /// Estimates the memory used by resident records.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.record_bytes
    }

    /// The versions of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|slot| leaf.entry(slot, &self.pending)),
                Node::Inner(inner) => node = inner.child(inner.child_of(key)),
            }
        }
    }

    /// Counts the keys that sort before `key`, as the leaves have them.
    fn rank(&self, key: &[u8]) -> KeyCounts {
        let (leaf, before) = self.root.leaf_of(key);
        before + leaf.counts_before(leaf.find(key).unwrap_or_else(|slot| slot))
    }

    /// Returns the span of the entries within `bounds`.
    pub(crate) fn span(&self, bounds: KeyBounds<'_>) -> IndexSpan {
        let first = self.rank(bounds.start);
        let past = match bounds.end {
            UpperBound::Only => {
                let entry = self.get(bounds.start);
                let live = entry.is_some_and(|entry| entry.leaf.is_live(entry.slot));
                first
                    + KeyCounts {
                        entries: u64::from(entry.is_some()),
                        live: u64::from(live),
                    }
            }
            UpperBound::Before(end) if end <= bounds.start => first,
            UpperBound::Before(end) => self.rank(end),
            UpperBound::Open => self.total,
        };
        let (mut inside, pending) = (past - first, self.pending_count(bounds));
        inside.live -= pending;
        IndexSpan {
            before: first,
            has_pending: pending > 0,
            inside,
        }
    }

    /// Iterates lazily over a span in key order. The span must come from this index.
    pub(crate) fn forward(&self, span: IndexSpan) -> ForwardIter<'_> {
        ForwardIter::new(self, span, false)
    }

    /// Iterates over a span in key order. With `looks_back`, prefetches older versions leaf by leaf.
    pub(crate) fn forward_looking(&self, span: IndexSpan, looks_back: bool) -> ForwardIter<'_> {
        ForwardIter::new(self, span, looks_back)
    }

    /// Iterates over a span in reverse key order.
    pub(crate) fn backward(&self, span: IndexSpan) -> ReverseIter<'_> {
        ReverseIter::new(self, span, false)
    }

    /// Iterates over the visible versions within `bounds`, in key order.
    pub(crate) fn seen(
        &self,
        bounds: KeyBounds<'_>,
        at: Option<Revision>,
    ) -> impl Iterator<Item = Cow<'_, Record>> {
        let (one, many) = match bounds.end {
            UpperBound::Only => (self.get(bounds.start), None),
            _ => (
                None,
                Some(self.forward_looking(self.span(bounds).visible(at), at.is_some())),
            ),
        };
        one.into_iter()
            .chain(many.into_iter().flatten())
            .filter_map(move |entry| entry.at(at))
    }
}
