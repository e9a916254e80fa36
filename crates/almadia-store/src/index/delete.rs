//! Adds the tombstones of a range leaf by leaf, without a search for each key.

use super::node::Node;
use super::{Index, IndexSpan, UsageChange};
use crate::record::Record;
use std::ops::Range;
use triomphe::Arc;

/// Makes the tombstone that supersedes a record or stub.
pub(super) type MakeTombstone<'a> = dyn FnMut(&Record) -> (Record, UsageChange) + 'a;

impl Index {
    /// Deletes the live keys of a span, in key order. The span must come from this index.
    pub(crate) fn delete_span(
        &mut self,
        span: IndexSpan,
        mut make: impl FnMut(&Record) -> (Record, UsageChange),
    ) {
        if span.inside.live == 0 {
            return;
        }
        let entries = span.first..span.first + span.inside.entries;
        self.bytes += delete(&mut self.root, entries, &mut make);
        self.total = self.root.counts();
    }
}

/// Deletes the live keys at positions `entries` within `node`. Returns the change in leaf memory usage.
fn delete(node: &mut Node, entries: Range<u64>, make: &mut MakeTombstone<'_>) -> i64 {
    let inner = match node {
        Node::Leaf(leaf) => {
            let before = leaf.bytes();
            Arc::make_mut(leaf).delete(entries.start as usize..entries.end as usize, make);
            return leaf.bytes() - before;
        }
        Node::Inner(inner) => Arc::make_mut(inner),
    };
    let (mut first, mut growth) = (0, 0);
    for at in 0..inner.len() {
        let counts = inner.counts_of(at);
        let in_child = |position: u64| position.saturating_sub(first).min(counts.entries);
        let part = in_child(entries.start)..in_child(entries.end);
        if counts.live > 0 && !part.is_empty() {
            growth += delete(inner.child_mut(at), part, make);
            inner.recount(at);
        }
        first += counts.entries;
    }
    growth
}
