//! Computes key counts and sizes by prefix, using per-node aggregates where possible.

use super::leaf::Leaf;
use super::node::{Node, Prefetch};
use super::rows::shared;
use super::version::Version;
use super::{Index, RangeTombstone};
use crate::bounds::{KeyBounds, UpperBound};
use crate::record::Record;
use crate::usage::Usage;
use std::ops::Range;

/// Up to this many keys are looked up one by one instead of being summed from the inner nodes.
const LOOKED_UP_KEYS_MAX: u64 = if cfg!(test) { 2 } else { 256 };

/// Receives the usage under a prefix in key order, aggregated into the largest groups that it accepts.
pub(crate) trait UsageSink {
    /// Returns true if all keys that start with `common` can be added as a single group.
    fn accepts_all(&self, common: &[u8]) -> bool;

    /// Returns true if a key's suffix can affect which group the key belongs to.
    fn distinguishes(&self, suffix: &[u8]) -> bool;

    /// Adds the usage of one key, or of a group of keys that start with `key`.
    fn add(&mut self, key: &[u8], usage: Usage);
}

/// Accumulates the total usage.
impl UsageSink for Usage {
    fn accepts_all(&self, _: &[u8]) -> bool {
        true
    }

    fn distinguishes(&self, _: &[u8]) -> bool {
        false
    }

    fn add(&mut self, _: &[u8], usage: Usage) {
        *self += usage;
    }
}

impl Usage {
    /// Returns the usage of a key, given its newest version and the size of its older versions.
    pub(super) fn of_key(key_len: usize, newest: Version<'_>, older_bytes: u64) -> Self {
        if newest.is_tombstone() {
            return Self {
                history_bytes: older_bytes + newest.encoded_len(),
                ..Self::default()
            };
        }
        Self {
            keys: 1,
            live_bytes: newest.live_bytes(key_len),
            history_bytes: older_bytes,
        }
    }
}

/// The usage delta that a new version causes for every prefix and node containing its key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageChange {
    /// The new version, and the previous one as history if it was live.
    pub(crate) added: Usage,
    /// The previous version, if it was live.
    pub(crate) removed: Usage,
}

impl UsageChange {
    pub(crate) fn new(previous: Option<&Record>, record: &Record) -> Self {
        let key_len = record.key().len();
        let previous = previous.filter(|previous| !previous.is_tombstone());
        let superseded_bytes = previous.map_or(0, Record::encoded_len);
        Self {
            added: Usage::of_key(key_len, Version::Resident(record), superseded_bytes),
            removed: previous.map_or_else(Usage::default, |previous| {
                Usage::of_key(key_len, Version::Resident(previous), 0)
            }),
        }
    }

    pub(super) fn apply_to(&self, usage: Usage) -> Usage {
        usage + self.added - self.removed
    }
}

impl Index {
    /// Returns the usage of the keys that start with `prefix`, in two root-to-leaf traversals.
    pub(crate) fn usage(&self, prefix: &[u8]) -> Usage {
        let mut sum = Usage::default();
        self.visit_usage(prefix, &mut sum);
        sum
    }

    /// Returns the live bytes of the keys at `ranks` of a tombstone that is about to be added. It takes O(log n) unless
    /// other live keys lie between them.
    pub(crate) fn live_bytes_of(&self, tombstone: &RangeTombstone, ranks: Range<u64>) -> u64 {
        let count = ranks.end - ranks.start;
        if count <= LOOKED_UP_KEYS_MAX {
            let bytes = |key: Vec<u8>| Some(self.get(&key)?.newest().live_bytes(key.len()));
            return tombstone.keys(ranks).filter_map(bytes).sum();
        }
        let before = |rank: u64| -> Usage {
            tombstone
                .keys(rank..rank + 1)
                .map(|key| self.usage_before(&key))
                .sum()
        };
        let (middle, last) = (ranks.start + count / 2, ranks.end - 1);
        let between = before(last) - before(ranks.start);
        if between.keys == count - 1 {
            return between.live_bytes + self.live_bytes_of(tombstone, last..ranks.end);
        }
        self.live_bytes_of(tombstone, ranks.start..middle) + self.live_bytes_of(tombstone, middle..ranks.end)
    }

    /// Returns the usage of the keys within `bounds`, in two root-to-leaf traversals.
    pub(crate) fn usage_within(&self, KeyBounds { start, end }: KeyBounds<'_>) -> Usage {
        let to_end = match end {
            UpperBound::Only => self.usage_before(&[start, &[0]].concat()),
            UpperBound::Before(end) => self.usage_before(end.max(start)),
            UpperBound::Open => self.root.usage(),
        };
        to_end - self.usage_before(start)
    }

    fn usage_before(&self, key: &[u8]) -> Usage {
        let (mut node, mut before) = (&self.root, Usage::default());
        loop {
            match node {
                Node::Inner(inner) => {
                    let child = inner.child_of(key);
                    before += (0..child).map(|at| inner.usage_of(at)).sum();
                    node = inner.child(child);
                }
                Node::Leaf(leaf) => {
                    let slot = leaf.find(key).unwrap_or_else(|slot| slot);
                    return before + leaf.usage_by_key().take(slot).map(|(_, usage)| usage).sum();
                }
            }
        }
    }

    /// Passes the usage of the keys that start with `prefix` to `sink`.
    pub(crate) fn visit_usage(&self, prefix: &[u8], sink: &mut impl UsageSink) {
        let mut walk = UsageVisitor {
            prefix,
            sink,
            key: Vec::new(),
        };
        walk.node(&self.root, &[], None);
    }

    /// Returns the key at which the cumulative live and history size, in key order, passes `offset`.
    pub(crate) fn key_at_byte(&self, mut offset: u64) -> Option<Vec<u8>> {
        let mut holds_offset = |usage: Usage| match offset.checked_sub(usage.bytes()) {
            Some(rest) => {
                offset = rest;
                false
            }
            None => true,
        };
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(inner) => {
                    node = inner.child((0..inner.len()).find(|at| holds_offset(inner.usage_of(*at)))?);
                }
                Node::Leaf(leaf) => {
                    let slot = leaf.usage_by_key().position(|(_, usage)| holds_offset(usage))?;
                    return Some(leaf.key(slot));
                }
            }
        }
    }
}

struct UsageVisitor<'a, S> {
    prefix: &'a [u8],
    sink: &'a mut S,
    /// A buffer for the current key.
    key: Vec<u8>,
}

impl<S: UsageSink> UsageVisitor<'_, S> {
    /// Visits a node whose keys are at least `low` and below `high`.
    fn node(&mut self, node: &Node, low: &[u8], high: Option<&[u8]>) {
        let inner = match node {
            Node::Leaf(leaf) => return self.leaf(leaf),
            Node::Inner(inner) => inner,
        };
        for at in inner.child_of(self.prefix)..inner.len() {
            let before = at.checked_sub(1).map(|at| inner.separator(at));
            let after = (at + 1 < inner.len()).then(|| inner.separator(at));
            let (low, high) = (before.as_deref().unwrap_or(low), after.as_deref().or(high));
            if low > self.prefix && !low.starts_with(self.prefix) {
                return;
            }
            let common = shared(low, high.unwrap_or_default());
            if common.starts_with(self.prefix) && self.sink.accepts_all(common) {
                self.sink.add(common, inner.usage_of(at));
            } else {
                self.node(inner.child(at), low, high);
            }
        }
    }

    fn leaf(&mut self, leaf: &Leaf) {
        let rows = leaf.rows();
        let common = rows.prefix();
        if common.starts_with(self.prefix)
            && (self.sink.accepts_all(common) || !rows.suffixes().any(|end| self.sink.distinguishes(end)))
        {
            return self.sink.add(common, leaf.usage());
        }
        leaf.touch();
        for (suffix, usage) in leaf.usage_by_key() {
            self.key.clear();
            self.key.extend_from_slice(common);
            self.key.extend_from_slice(suffix);
            if self.key.starts_with(self.prefix) {
                self.sink.add(&self.key, usage);
            }
        }
    }
}
