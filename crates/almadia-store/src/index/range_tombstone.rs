//! Represents the tombstones of many keys as one value, and tracks which the leaves lack.

use super::key_set::KeySet;
use super::leaf::Leaf;
use crate::bounds::{KeyBounds, UpperBound};
use crate::hash::HistoryHash;
use crate::record::{Position, Record};
use crate::steps;
use almadia_command::Revision;
use imbl::OrdMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// The deletion of a non-empty set of keys. It stands for one tombstone for each key, at consecutive positions.
pub(crate) struct RangeTombstone {
    keys: Box<dyn KeySet>,
    /// The tombstone of the first key, which may have the revision's provenance.
    first: Record,
    last_key: Vec<u8>,
    hash: OnceLock<HistoryHash>,
}

/// A range tombstone that is not yet completely *expanded* into the leaves.
#[derive(Clone)]
pub(crate) struct PendingTombstone {
    pub(crate) tombstone: Arc<RangeTombstone>,
    /// The start of each interval of ranks that is not expanded, by its end.
    intervals: OrdMap<u64, u64>,
    /// The total length of the intervals.
    len: u64,
    expanded_hash: HistoryHash,
}

impl RangeTombstone {
    pub(crate) fn new(keys: Box<dyn KeySet>, position: Position, provenance: &[u8]) -> Self {
        let key = |rank| keys.keys_from(rank).next().expect("the set is not empty");
        Self {
            first: Record::tombstone(&key(0), position, provenance),
            last_key: key(keys.len() - 1),
            hash: OnceLock::new(),
            keys,
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.keys.len()
    }

    pub(crate) fn first(&self) -> &Record {
        &self.first
    }

    pub(crate) fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    pub(crate) fn revision(&self) -> Revision {
        self.first.mod_revision()
    }

    pub(crate) fn is_of_lease(&self) -> bool {
        self.keys.as_range().is_none()
    }

    /// Returns the ranks of the deleted keys within `bounds`.
    pub(crate) fn ranks(&self, bounds: KeyBounds<'_>) -> Range<u64> {
        let found = self.find(bounds.start);
        let start = found.unwrap_or_else(|rank| rank);
        start..match bounds.end {
            UpperBound::Only => start + u64::from(found.is_ok()),
            UpperBound::Before(end) => self.find(end).unwrap_or_else(|rank| rank).max(start),
            UpperBound::Open => self.len(),
        }
    }

    /// Returns the first deleted key at or after `key`.
    pub(crate) fn key_from(&self, key: &[u8]) -> Option<Vec<u8>> {
        match self.find(key) {
            Ok(_) => Some(key.to_vec()),
            Err(rank) => self.keys(rank..self.len()).next(),
        }
    }

    pub(crate) fn keys(&self, ranks: Range<u64>) -> impl Iterator<Item = Vec<u8>> {
        (self.keys.keys_from(ranks.start)).take(ranks.end.saturating_sub(ranks.start) as usize)
    }

    /// Creates the tombstones of the keys at `ranks`.
    pub(crate) fn records(&self, ranks: Range<u64>) -> impl Iterator<Item = Record> {
        let provenance = self.first.provenance_bytes();
        (self.keys(ranks.clone()).zip(ranks))
            .map(move |(key, rank)| Record::tombstone(&key, self.position(rank), provenance))
    }

    /// Returns the hash of all tombstones. Before they are expanded, the first call visits every key.
    pub(crate) fn hash(&self) -> HistoryHash {
        if let Some(hash) = self.hash.get() {
            return *hash;
        }
        // Computed outside the cell, so that the writer never waits for a reader.
        let mut hash = HistoryHash::default();
        self.records(0..self.len()).for_each(|record| hash.add(&record));
        *self.hash.get_or_init(|| hash)
    }

    pub(super) fn shares(&self, leaf: &Leaf) -> bool {
        self.keys.as_range().is_some_and(|keys| keys.shares(leaf))
    }

    fn position(&self, rank: u64) -> Position {
        (self.revision(), self.first.sub() + rank as u32)
    }

    fn find(&self, key: &[u8]) -> Result<u64, u64> {
        steps::count();
        if key < self.first.key() {
            Err(0)
        } else if key > self.last_key() {
            Err(self.len())
        } else {
            self.keys.find(key)
        }
    }
}

impl fmt::Debug for RangeTombstone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RangeTombstone")
            .field("first", &self.first)
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}

impl PendingTombstone {
    pub(crate) fn new(tombstone: Arc<RangeTombstone>) -> Self {
        Self {
            intervals: OrdMap::unit(tombstone.len(), 0),
            len: tombstone.len(),
            expanded_hash: HistoryHash::default(),
            tombstone,
        }
    }

    /// The number of keys that are not expanded.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Counts the keys within `bounds` that are not expanded.
    pub(crate) fn count(&self, bounds: KeyBounds<'_>) -> u64 {
        match self.tombstone.ranks(bounds) {
            ranks if ranks == (0..self.tombstone.len()) => self.len,
            ranks => self.within(ranks).map(|part| part.end - part.start).sum(),
        }
    }

    /// Returns the position of the tombstone of `key`, unless it has none here or is expanded.
    pub(super) fn position_of(&self, key: &[u8]) -> Option<Position> {
        let rank = self.tombstone.find(key).ok()?;
        (self.within(rank..rank + 1).next()).map(|_| self.tombstone.position(rank))
    }

    /// Iterates over the parts of `ranks` that are not expanded.
    pub(crate) fn within(&self, ranks: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let intervals = (!ranks.is_empty()).then(|| self.intervals.range(ranks.start + 1..));
        (intervals.into_iter().flatten())
            .map(move |(end, start)| ranks.start.max(*start)..ranks.end.min(*end))
            .take_while(|part| !part.is_empty())
    }

    /// Records the expansion of `ranks`, which lie in one interval and whose tombstones have this hash.
    pub(crate) fn note_expanded(&mut self, ranks: Range<u64>, hash: HistoryHash) {
        let (&end, &start) = (self.intervals.get_next(&ranks.end)).expect("the ranks are pending");
        assert!(start <= ranks.start, "each key is expanded once");
        self.intervals.remove(&end);
        let rest = [(ranks.start, start), (end, ranks.end)];
        (self.intervals).extend(rest.into_iter().filter(|(end, start)| start < end));
        self.len -= ranks.end - ranks.start;
        self.expanded_hash = self.expanded_hash.plus(hash);
        if self.len == 0 {
            self.tombstone.hash.get_or_init(|| self.expanded_hash);
        }
    }
}
