//! Finds the positions at which the keys of a range have changed.
//!
//! Each node knows the revisions of its last put and its last deletion, so unchanged subtrees are not visited.

use super::leaf::Leaf;
use super::node::Node;
use super::{Index, Version};
use crate::bounds::KeyBounds;
use crate::record::{Position, Record};
use crate::steps;
use almadia_command::Revision;
use std::ops::Range;

/// The kinds of changes that a reader wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeKinds {
    pub(crate) puts: bool,
    pub(crate) deletes: bool,
}

impl ChangeKinds {
    pub(crate) const ALL: Self = Self {
        puts: true,
        deletes: true,
    };

    pub(crate) fn includes(self, is_tombstone: bool) -> bool {
        if is_tombstone { self.deletes } else { self.puts }
    }
}

/// Upper bounds of the revisions in a subtree. Splitting a node or dropping versions does not lower them.
#[derive(Clone, Copy, Default)]
pub(super) struct LastChanges {
    put: Revision,
    deletion: Revision,
}

impl LastChanges {
    pub(super) fn note(&mut self, record: &Record) {
        let last = if record.is_tombstone() {
            &mut self.deletion
        } else {
            &mut self.put
        };
        *last = record.mod_revision().max(*last);
    }

    pub(super) fn merge(&mut self, other: Self) {
        (self.put, self.deletion) = (self.put.max(other.put), self.deletion.max(other.deletion));
    }

    fn reaches(self, kinds: ChangeKinds, revision: Revision) -> bool {
        kinds.puts && self.put >= revision || kinds.deletes && self.deletion >= revision
    }
}

/// Collects the first changes of an interval, from keys that are visited in any order.
pub(crate) struct FirstChanges {
    kinds: ChangeKinds,
    /// It is shortened whenever too many changes have been found.
    interval: Range<Position>,
    positions: Vec<Position>,
    count_max: usize,
    visited: usize,
}

impl FirstChanges {
    pub(crate) fn new(kinds: ChangeKinds, interval: Range<Position>, count_max: usize) -> Self {
        Self {
            kinds,
            interval,
            positions: Vec::new(),
            count_max,
            visited: 0,
        }
    }

    /// The number of changes that were examined.
    pub(crate) fn visited(&self) -> usize {
        self.visited
    }

    pub(super) fn start(&self) -> Position {
        self.interval.start
    }

    /// Returns false if the version is after the interval.
    pub(super) fn add(&mut self, version: Version<'_>) -> bool {
        self.visit(version.position(), self.kinds.includes(version.is_tombstone()))
    }

    pub(super) fn add_tombstone(&mut self, position: Position) {
        self.visit(position, self.kinds.deletes);
    }

    /// Adds consecutive changes of one revision, whatever their kind.
    pub(crate) fn add_all(&mut self, revision: Revision, mut subs: Range<u32>) {
        if revision == self.start().0 {
            subs.start = subs.start.max(self.start().1);
        }
        subs.all(|sub| self.visit((revision, sub), true));
    }

    fn visit(&mut self, position: Position, is_wanted: bool) -> bool {
        steps::count();
        self.visited += 1;
        if is_wanted && self.interval.contains(&position) {
            self.positions.push(position);
            if self.positions.len() == 2 * self.count_max {
                self.shorten();
            }
        }
        position < self.interval.end
    }

    fn shorten(&mut self) {
        if self.positions.len() > self.count_max {
            self.interval.end = *self.positions.select_nth_unstable(self.count_max).1;
            self.positions.truncate(self.count_max);
        }
    }

    /// Returns an interval that begins as requested, and the positions of all its changes in order.
    pub(crate) fn finish(mut self) -> (Range<Position>, Vec<Position>) {
        self.shorten();
        self.positions.sort_unstable();
        (self.interval, self.positions)
    }
}

impl Index {
    /// Returns true if at most `count` leaves within `bounds` have changed in revision `from` or later.
    pub(crate) fn has_few_changed_leaves(
        &self,
        bounds: KeyBounds<'_>,
        kinds: ChangeKinds,
        from: Revision,
        count: usize,
    ) -> bool {
        self.changed_leaves(bounds, kinds, from).nth(count).is_none()
    }

    /// Adds the changes within `bounds`. They are complete only after the compacted revision.
    pub(crate) fn find_changes(&self, bounds: KeyBounds<'_>, found: &mut FirstChanges) {
        let (kinds, (from, _)) = (found.kinds, found.start());
        for pending in self.pending() {
            let (revision, first) = pending.tombstone.first().position();
            if kinds.deletes && revision >= from {
                for ranks in pending.within(pending.tombstone.ranks(bounds)) {
                    found.add_all(revision, first + ranks.start as u32..first + ranks.end as u32);
                }
            }
        }
        for (leaf, slots) in self.changed_leaves(bounds, kinds, from) {
            leaf.find_changes(slots, found);
        }
    }

    /// Iterates in key order over the leaves that may have changes, each with its slots within `bounds`.
    fn changed_leaves(
        &self,
        bounds: KeyBounds<'_>,
        kinds: ChangeKinds,
        from: Revision,
    ) -> impl Iterator<Item = (&Leaf, Range<usize>)> {
        let span = self.span(bounds);
        let mut stack = vec![(
            &self.root,
            span.before.entries..span.before.entries + span.inside.entries,
        )];
        std::iter::from_fn(move || {
            loop {
                let (node, ranks) = stack.pop()?;
                steps::count();
                let inner = match node {
                    _ if !node.last_changes().reaches(kinds, from) => continue,
                    Node::Leaf(leaf) => return Some((&**leaf, ranks.start as usize..ranks.end as usize)),
                    Node::Inner(inner) => inner,
                };
                let mut end = node.counts().entries;
                for at in (0..inner.len()).rev() {
                    let start = end - inner.counts_of(at).entries;
                    let within = ranks.start.clamp(start, end) - start..ranks.end.clamp(start, end) - start;
                    stack.extend((!within.is_empty()).then(|| (inner.child(at), within)));
                    end = start;
                }
            }
        })
    }
}
