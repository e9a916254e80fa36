//! Iterates lazily over index entries in forward or reverse key order.

use super::leaf::Leaf;
use super::node::{InnerNode, Node, Prefetch};
use super::{EntryRef, Index, IndexSpan, PendingTombstone};

/// A position in the tree: the path from the root and a slot in a leaf.
#[derive(Clone)]
struct TreePosition<'a> {
    /// Each inner node on the path with the chosen child, from the root on.
    way: Vec<(&'a InnerNode, usize)>,
    leaf: &'a Leaf,
    slot: usize,
    pending: &'a [PendingTombstone],
    /// Whether the caller will read older versions.
    looks_back: bool,
}

impl<'a> TreePosition<'a> {
    /// Seeks to the entry at `offset` in the span, which must exist.
    fn select(index: &'a Index, span: IndexSpan, offset: u64, looks_back: bool) -> Self {
        let mut way = Vec::new();
        let (mut node, mut position) = (&index.root, span.before.entries + offset);
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return Self {
                        way,
                        leaf,
                        slot: position as usize,
                        pending: if span.has_pending { index.pending() } else { &[] },
                        looks_back,
                    };
                }
                Node::Inner(inner) => {
                    let (child, within) = inner.child_at(position);
                    way.push((inner, child));
                    position = within;
                    node = inner.child(child);
                }
            }
        }
    }

    fn entry(&self) -> EntryRef<'a> {
        self.leaf.entry(self.slot, self.pending)
    }

    /// Moves to the first slot of the next leaf, if there is one.
    fn next_leaf(&mut self) {
        while let Some((inner, child)) = self.way.pop() {
            if child + 1 < inner.len() {
                self.way.push((inner, child + 1));
                self.descend(inner.child(child + 1), |_| 0);
                self.slot = 0;
                self.touch_leaf();
                return;
            }
        }
    }

    /// Moves to the last slot of the previous leaf, if there is one.
    fn previous_leaf(&mut self) {
        while let Some((inner, child)) = self.way.pop() {
            if child > 0 {
                self.way.push((inner, child - 1));
                self.descend(inner.child(child - 1), |inner| inner.len() - 1);
                self.slot = self.leaf.len() - 1;
                self.touch_leaf();
                return;
            }
        }
    }

    fn touch_leaf(&self) {
        self.leaf.touch();
        if self.looks_back {
            self.leaf.touch_history();
        }
    }

    fn descend(&mut self, mut node: &'a Node, which: impl Fn(&InnerNode) -> usize) {
        loop {
            match node {
                Node::Leaf(leaf) => {
                    self.leaf = leaf;
                    return;
                }
                Node::Inner(inner) => {
                    inner.touch();
                    let child = which(inner);
                    self.way.push((inner, child));
                    node = inner.child(child);
                }
            }
        }
    }
}

/// An iterator over entries in key order.
pub(crate) struct ForwardIter<'a> {
    /// `None` when there are no entries. Points at the next entry to return, or one past the end of its leaf.
    place: Option<TreePosition<'a>>,
    left: u64,
}

impl<'a> ForwardIter<'a> {
    pub(super) fn new(index: &'a Index, span: IndexSpan, looks_back: bool) -> Self {
        let left = span.inside.entries;
        Self {
            place: (left > 0).then(|| TreePosition::select(index, span, 0, looks_back)),
            left,
        }
    }
}

impl<'a> Iterator for ForwardIter<'a> {
    type Item = EntryRef<'a>;

    fn next(&mut self) -> Option<EntryRef<'a>> {
        self.left = self.left.checked_sub(1)?;
        let place = self.place.as_mut()?;
        if place.slot == place.leaf.len() {
            place.next_leaf();
        }
        let entry = place.entry();
        place.slot += 1;
        Some(entry)
    }
}

/// An iterator over entries in reverse key order.
pub(crate) struct ReverseIter<'a> {
    /// `None` when there are no entries. Points at the next entry to return.
    place: Option<TreePosition<'a>>,
    left: u64,
}

impl<'a> ReverseIter<'a> {
    pub(super) fn new(index: &'a Index, span: IndexSpan, looks_back: bool) -> Self {
        let left = span.inside.entries;
        Self {
            place: (left > 0).then(|| TreePosition::select(index, span, left - 1, looks_back)),
            left,
        }
    }
}

impl<'a> Iterator for ReverseIter<'a> {
    type Item = EntryRef<'a>;

    fn next(&mut self) -> Option<EntryRef<'a>> {
        self.left = self.left.checked_sub(1)?;
        let place = self.place.as_mut()?;
        let entry = place.entry();
        match place.slot.checked_sub(1) {
            Some(slot) => place.slot = slot,
            None => place.previous_leaf(),
        }
        Some(entry)
    }
}
