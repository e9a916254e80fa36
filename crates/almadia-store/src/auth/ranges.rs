//! Indexes the key ranges that roles may read or write.
//!
//! As in etcd, each range is a half-open interval, and a single key is the interval up to its successor (the key and
//! one zero byte).

use crate::bounds::{KeyBounds, UpperBound};
use bytes::Bytes;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The upper bound of an interval, either exclusive or unbounded.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum IntervalEnd {
    Before(Bytes),
    Open,
}

impl IntervalEnd {
    pub(super) fn of(bounds: KeyBounds<'_>) -> Self {
        match bounds.end {
            UpperBound::Only => Self::Before([bounds.start, &[0]].concat().into()),
            UpperBound::Before(end) => Self::Before(Bytes::copy_from_slice(end)),
            UpperBound::Open => Self::Open,
        }
    }

    /// Whether the key lies before the end.
    pub(super) fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Open => true,
        }
    }
}

/// The keys of one permission. It is never empty.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct GrantedRange {
    pub(super) start: Bytes,
    pub(super) end: IntervalEnd,
    pub(super) role: Arc<str>,
    /// Distinguishes the permissions of a role that have the same keys.
    pub(super) number: u64,
}

impl GrantedRange {
    fn begins_after(&self, wanted: KeyBounds<'_>) -> bool {
        self.start[..] > *wanted.start && !wanted.contains(&self.start)
    }
}

/// A persistent interval tree. It is a treap whose priorities are hashes, so its expected depth is logarithmic.
#[derive(Clone, Default)]
pub(super) struct RangeTree(Option<Arc<Node>>);

struct Node {
    range: Arc<GrantedRange>,
    priority: u64,
    /// The range of this subtree that ends last.
    farthest: Arc<GrantedRange>,
    left: RangeTree,
    right: RangeTree,
}

impl RangeTree {
    pub(super) fn insert(&mut self, range: &Arc<GrantedRange>) {
        let priority = BuildHasherDefault::<DefaultHasher>::new().hash_one(range);
        *self = self.inserted(range, priority);
    }

    pub(super) fn remove(&mut self, range: &Arc<GrantedRange>) {
        let (before, after) = self.split(range);
        *self = before.join(&after);
    }

    /// Returns the last end among the ranges that overlap `wanted`.
    pub(super) fn farthest_end(&self, wanted: KeyBounds<'_>) -> Option<&IntervalEnd> {
        let (mut tree, mut farthest) = (self, None);
        while let Some(node) = tree.reaching(wanted.start) {
            if node.range.begins_after(wanted) {
                tree = &node.left;
            } else {
                let left = node.left.0.as_ref().map(|left| &left.farthest.end);
                (tree, farthest) = (&node.right, farthest.max(left).max(Some(&node.range.end)));
            }
        }
        farthest.filter(|end| end.is_after(wanted.start))
    }

    /// Iterates over the ranges that overlap `wanted`.
    pub(super) fn overlapping(&self, wanted: KeyBounds<'_>) -> impl Iterator<Item = &GrantedRange> {
        let (mut tree, mut ancestors) = (self, Vec::new());
        let candidates = std::iter::from_fn(move || {
            while let Some(node) = tree.reaching(wanted.start) {
                ancestors.push(node);
                tree = &node.left;
            }
            let node = ancestors.pop()?;
            tree = &node.right;
            Some(&*node.range)
        });
        candidates
            .take_while(move |range| !range.begins_after(wanted))
            .filter(move |range| range.end.is_after(wanted.start))
    }

    /// Returns the root, if any range ends after `key`.
    fn reaching(&self, key: &[u8]) -> Option<&Node> {
        crate::steps::count();
        self.0.as_deref().filter(|node| node.farthest.end.is_after(key))
    }

    fn new(range: &Arc<GrantedRange>, priority: u64, (left, right): (Self, Self)) -> Self {
        let children = left.0.iter().chain(&right.0).map(|child| &child.farthest);
        let farthest = children.fold(range, |one, other| if one.end < other.end { other } else { one });
        Self(Some(Arc::new(Node {
            range: range.clone(),
            priority,
            farthest: farthest.clone(),
            left,
            right,
        })))
    }

    fn inserted(&self, range: &Arc<GrantedRange>, priority: u64) -> Self {
        match self.0.as_ref().filter(|node| node.priority > priority) {
            Some(node) if *range < node.range => node.with_left(node.left.inserted(range, priority)),
            Some(node) => node.with_right(node.right.inserted(range, priority)),
            None => Self::new(range, priority, self.split(range)),
        }
    }

    /// Returns the ranges that sort before `at`, and those that sort after it.
    fn split(&self, at: &GrantedRange) -> (Self, Self) {
        match &self.0 {
            Some(node) if *at < *node.range => {
                let (before, after) = node.left.split(at);
                (before, node.with_left(after))
            }
            Some(node) if *at > *node.range => {
                let (before, after) = node.right.split(at);
                (node.with_right(before), after)
            }
            Some(node) => (node.left.clone(), node.right.clone()),
            None => Default::default(),
        }
    }

    fn join(&self, after: &Self) -> Self {
        match (&self.0, &after.0) {
            (Some(one), Some(other)) if one.priority > other.priority => {
                one.with_right(one.right.join(after))
            }
            (Some(_), Some(other)) => other.with_left(self.join(&other.left)),
            (only, None) | (None, only) => Self(only.clone()),
        }
    }
}

impl Node {
    fn with_left(&self, left: RangeTree) -> RangeTree {
        RangeTree::new(&self.range, self.priority, (left, self.right.clone()))
    }

    fn with_right(&self, right: RangeTree) -> RangeTree {
        RangeTree::new(&self.range, self.priority, (self.left.clone(), right))
    }
}
