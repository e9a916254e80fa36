//! Implements etcd's key-value semantics as a simple, slow reference model.
//!
//! Randomized tests compare the store with it, and the simulator and the soak test use it to check responses. It shares
//! only the command types with the store. It does not validate operations: callers must check that a lease exists or
//! that a revision is readable.

mod operation;
mod released;

pub use operation::{Effect, ModelResponse};

use almadia_command::Compare;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

#[doc(hidden)]
pub use released::*;

/// One version of a key, or a tombstone. The fields match etcd's `mvccpb.KeyValue`.
#[allow(missing_docs, reason = "they are etcd's")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Bytes,
    pub create_revision: i64,
    pub mod_revision: i64,
    /// Number of puts since creation. 0 marks a tombstone, which has only `key` and `mod_revision`.
    pub version: i64,
    pub lease: i64,
}

impl KeyValue {
    /// Creates a tombstone.
    pub fn deletion(key: Bytes, mod_revision: i64) -> Self {
        Self {
            key,
            mod_revision,
            ..Self::default()
        }
    }

    /// Returns true if this is a tombstone.
    pub fn is_deletion(&self) -> bool {
        self.version == 0
    }
}

/// Returns whether `candidate` is in the etcd range given by `key` and `range_end`.
pub fn covers(key: &[u8], range_end: &[u8], candidate: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(&span(key, range_end), candidate)
}

/// Converts an etcd range to bounds. An empty `range_end` means only `key`, and a single zero byte means unbounded.
fn span<'a>(key: &'a [u8], range_end: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    let end = match range_end {
        [] => Bound::Included(key),
        [0] => Bound::Unbounded,
        // An end before the key means no keys at all.
        end => Bound::Excluded(end.max(key)),
    };
    (Bound::Included(key), end)
}

/// An append-only history of all changes, which can be read at any revision.
#[derive(Clone, Debug, Default)]
pub struct Model {
    changes: Vec<KeyValue>,
    /// Indexes of each key's changes.
    keys: BTreeMap<Bytes, Vec<usize>>,
    /// The keys that were ever attached to each lease.
    leased: BTreeMap<i64, BTreeSet<Bytes>>,
}

impl Model {
    /// All changes, oldest first.
    pub fn changes(&self) -> &[KeyValue] {
        &self.changes
    }

    /// Appends a change at the latest revision or a later one.
    pub fn record(&mut self, change: KeyValue) {
        if change.lease != 0 {
            let keys = self.leased.entry(change.lease).or_default();
            keys.insert(change.key.clone());
        }
        let places = self.keys.entry(change.key.clone()).or_default();
        places.push(self.changes.len());
        self.changes.push(change);
    }

    /// Returns a key at the given revision.
    pub fn get(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        self.last_change(self.keys.get(key)?, revision)
    }

    /// Returns the keys in a range at the given revision, in key order.
    pub fn range<'a>(
        &'a self,
        key: &[u8],
        range_end: &[u8],
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        let found = self.keys.range::<[u8], _>(span(key, range_end));
        found.filter_map(move |(_, places)| self.last_change(places, revision))
    }

    /// The keys that were attached to a lease at a revision, in key order.
    pub fn attached(&self, lease: i64, revision: i64) -> impl Iterator<Item = &KeyValue> {
        let ever = self.leased.get(&lease).into_iter().flatten();
        ever.filter_map(move |key| self.get(key, revision))
            .filter(move |kv| kv.lease == lease)
    }

    fn last_change(&self, places: &[usize], revision: i64) -> Option<&KeyValue> {
        let until = places.partition_point(|place| self.changes[*place].mod_revision <= revision);
        let change = &self.changes[*places[..until].last()?];
        (!change.is_deletion()).then_some(change)
    }

    /// Whether all compares of a transaction hold at a revision.
    pub fn all_hold(&self, compares: &[Compare], revision: i64) -> bool {
        compares.iter().all(|compare| {
            let mut kvs = self.range(&compare.key, &compare.range_end, revision).peekable();
            if kvs.peek().is_some() {
                return kvs.all(|kv| operation::holds(compare, kv));
            }
            operation::holds_without_key(compare)
        })
    }
}
