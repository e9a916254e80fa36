//! Sweeps the leaves: drops compacted versions, and evicts records that are on disk.
//!
//! Inner nodes keep flags for each child, so a sweep visits only leaves that may need work, and copies each once.

use super::leaf::{LEAF_MAX, Leaf};
use super::node::{INNER_MAX, InnerNode, Node};
use super::version::Version;
use super::{Index, RangeTombstone};
use crate::record::{Position, Record};
use almadia_command::Revision;
use std::ops::BitOr;
use triomphe::Arc;

/// Cost of copying a leaf, relative to a cost of 1 for dropping or evicting a record.
const LEAF_EFFORT: u64 = 8;

/// Flags for the kinds of sweepable data that a subtree may contain. Writes set flags, and a sweep recomputes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SweepFlags(u8);

impl SweepFlags {
    /// Superseded versions or tombstones.
    pub(crate) const HISTORY: Self = Self(1);
    /// Resident records of superseded versions or tombstones.
    pub(crate) const SUPERSEDED: Self = Self(2);
    /// Resident records of current versions.
    pub(crate) const VALUES: Self = Self(4);
    pub(super) const ALL: Self = Self(7);

    pub(crate) fn when(self, condition: bool) -> Self {
        if condition { self } else { Self(0) }
    }

    fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for SweepFlags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The parameters of a sweep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SweepOptions {
    /// Selects the leaves to visit. With [`SweepFlags::VALUES`], the newest records are evicted too.
    pub(crate) visits: SweepFlags,
    /// Versions that are not visible at this revision or later are dropped.
    pub(crate) compacted: Revision,
    /// Records up to this revision can be read from disk; 0 for none.
    pub(crate) evictable: Revision,
}

impl SweepOptions {
    pub(super) fn evicts_values(self) -> bool {
        self.visits.meets(SweepFlags::VALUES)
    }
}

/// Statistics on the data that a sweep dropped and evicted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SweepStats {
    /// Dropped versions, tombstones included.
    pub(crate) versions: u64,
    /// Encoded size of the dropped versions.
    pub(crate) bytes: u64,
    /// Position of the newest dropped version.
    pub(crate) last: Position,
    record_bytes: u64,
    index_bytes: i64,
    effort: u64,
}

impl SweepStats {
    pub(super) fn note_dropped(&mut self, version: Version<'_>) {
        self.versions += 1;
        self.bytes += version.encoded_len();
        self.last = self.last.max(version.position());
        match version {
            Version::Resident(record) => self.note_evicted(record),
            Version::Evicted(_) => self.effort += 1,
        }
    }

    pub(super) fn note_evicted(&mut self, record: &Record) {
        self.record_bytes += record.memory_bytes();
        self.effort += 1;
    }
}

impl Index {
    /// Sweeps leaves starting at key `from` until `effort_max` is spent, always processing at least one. Returns the
    /// key to resume at, or `None` when done. Skips the leaves that `sharing` holds too: trimming them would copy their
    /// keys and free nothing.
    pub(crate) fn sweep(
        &mut self,
        from: &[u8],
        trim: SweepOptions,
        sharing: &[std::sync::Arc<RangeTombstone>],
        effort_max: u64,
    ) -> (SweepStats, Option<Vec<u8>>) {
        let mut freed = SweepStats::default();
        let next = sweep(&mut self.root, from, trim, sharing, effort_max, &mut freed);
        self.total = self.root.counts();
        self.record_bytes -= freed.record_bytes;
        self.bytes -= freed.index_bytes;
        loop {
            self.root = match &self.root {
                Node::Inner(inner) if inner.len() == 0 => Node::Leaf(Arc::new(Leaf::empty())),
                Node::Inner(inner) if inner.len() == 1 => inner.child(0).clone(),
                _ => return (freed, next),
            };
        }
    }
}

fn sweep(
    node: &mut Node,
    from: &[u8],
    trim: SweepOptions,
    sharing: &[std::sync::Arc<RangeTombstone>],
    effort_max: u64,
    freed: &mut SweepStats,
) -> Option<Vec<u8>> {
    let inner = match node {
        Node::Leaf(leaf) => {
            let before = leaf.bytes();
            if !sharing.iter().any(|tombstone| tombstone.shares(leaf)) {
                Arc::make_mut(leaf).trim(trim, freed);
            }
            freed.index_bytes += before - leaf.bytes();
            freed.effort += LEAF_EFFORT;
            return None;
        }
        Node::Inner(inner) => Arc::make_mut(inner),
    };
    let (mut next, mut has_shrunk) = (None, false);
    for at in inner.child_of(from)..inner.len() {
        if !inner.holds_of(at).meets(trim.visits) {
            continue;
        }
        if freed.effort > effort_max {
            // Not the first child: a node is entered only with effort left.
            next = Some(inner.separator(at - 1));
            break;
        }
        let before = inner.counts_of(at);
        next = sweep(inner.child_mut(at), from, trim, sharing, effort_max, freed);
        inner.recount(at);
        has_shrunk |= inner.counts_of(at) != before;
        if next.is_some() {
            break;
        }
    }
    if has_shrunk {
        merge_small(inner, freed);
    }
    next
}

/// Merges each child that is at most a quarter full with a neighbour when both fit into one node. Otherwise the few keys left after
/// deletions would stay spread over many nodes.
fn merge_small(inner: &mut InnerNode, freed: &mut SweepStats) {
    for at in (0..inner.len()).rev() {
        if inner.counts_of(at).entries == 0 {
            inner.remove(at);
        }
    }
    for at in (1..inner.len()).rev() {
        let len_max = match inner.child(at) {
            Node::Leaf(_) => LEAF_MAX,
            Node::Inner(_) => INNER_MAX,
        };
        let (left, right) = (inner.child(at - 1).len(), inner.child(at).len());
        if left.min(right) > len_max / 4 || left + right > len_max {
            continue;
        }
        let (right, separator) = inner.remove(at);
        match (inner.child_mut(at - 1), &right) {
            (Node::Leaf(left), Node::Leaf(right)) => {
                let before = left.bytes() + right.bytes();
                Arc::make_mut(left).append(Leaf::clone(right));
                freed.index_bytes += before - left.bytes();
            }
            (Node::Inner(left), Node::Inner(right)) => Arc::make_mut(left).append(&separator, right),
            _ => unreachable!("all leaves are equally deep"),
        }
        inner.recount(at - 1);
    }
}
