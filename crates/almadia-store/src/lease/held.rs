//! Stores which keys are attached to which lease.
//!
//! The sets clone in O(1) and change in O(log n), even with 100,000 keys on one lease.
//!
//! Keys are copied here, packed as in a leaf of the index. A reference to the record's bytes would keep an old value in memory after the
//! key is put again, or would need an update here for each such put.

use crate::index::PackedRows;
use almadia_command::LeaseId;
use imbl::OrdMap;
use std::borrow::Borrow;
use std::fmt;
use std::ops::Bound;
use std::sync::OnceLock;
use triomphe::{Arc, ThinArc};

/// Maximum number of keys per chunk. Each change searches and copies one chunk.
const CHUNK_KEYS_MAX: usize = if cfg!(test) { 3 } else { 64 };

/// Approximate memory of a chunk and its map entry, without the keys.
const CHUNK_BYTES: usize = 160;

/// The attached keys of each non-empty lease.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaseKeys {
    keys: OrdMap<LeaseId, AttachedKeys>,
    /// The sum of `bytes` over all leases.
    bytes: usize,
}

/// The keys of one lease, in order.
#[derive(Clone, Default)]
pub(super) struct AttachedKeys {
    /// The keys below the first bound of `rest`; may be empty.
    first: Arc<KeyChunk>,
    /// The remaining chunks, keyed by lower bound. No chunk is empty.
    rest: OrdMap<HeldKey, Arc<KeyChunk>>,
    len: usize,
    /// Memory used by the rows of all chunks, and by the entries of `rest`.
    bytes: usize,
}

#[derive(Clone, Default)]
pub(super) struct KeyChunk {
    pub(super) rows: PackedRows,
    /// An unpacked copy of the keys, created when a caller first borrows them.
    lent: OnceLock<Box<[HeldKey]>>,
}

impl LeaseKeys {
    pub(super) fn attach(&mut self, key: &[u8], lease: LeaseId) {
        let keys = self.keys.entry(lease).or_default();
        self.bytes -= keys.bytes;
        keys.insert(key);
        self.bytes += keys.bytes;
    }

    pub(super) fn detach(&mut self, key: &[u8], lease: LeaseId) {
        let Some(keys) = self.keys.get_mut(&lease) else {
            return;
        };
        self.bytes -= keys.bytes;
        keys.remove(key);
        self.bytes += keys.bytes;
        if keys.len == 0 {
            self.take(lease);
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.bytes + self.keys.len() * CHUNK_BYTES) as u64
    }

    pub(super) fn keys(&self, lease: LeaseId) -> impl Iterator<Item = &HeldKey> {
        let chunks = self.keys.get(&lease).into_iter().flat_map(AttachedKeys::chunks);
        chunks.flat_map(|chunk| {
            let unpack = || chunk.rows.keys().map(|key| HeldKey::of(&key)).collect();
            chunk.lent.get_or_init(unpack).iter()
        })
    }

    pub(super) fn copies(&self, lease: LeaseId) -> impl Iterator<Item = Vec<u8>> {
        self.keys.get(&lease).into_iter().flat_map(AttachedKeys::iter)
    }

    pub(super) fn copies_from(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let chunks = self.keys.get(&lease).into_iter().flat_map(move |held| {
            let containing = held.rest.get_prev(from).map_or(&held.first, |(_, chunk)| chunk);
            let later = (held.rest).range::<_, [u8]>((Bound::Excluded(from), Bound::Unbounded));
            std::iter::once(containing).chain(later.map(|(_, chunk)| chunk))
        });
        chunks.flat_map(|chunk| {
            chunk
                .rows
                .keys_from(chunk.rows.find(from).unwrap_or_else(|slot| slot))
        })
    }

    pub(super) fn len(&self, lease: LeaseId) -> usize {
        self.keys.get(&lease).map_or(0, |held| held.len)
    }

    pub(super) fn take(&mut self, lease: LeaseId) -> AttachedKeys {
        let keys = self.keys.remove(&lease).unwrap_or_default();
        self.bytes -= keys.bytes;
        keys
    }
}

impl AttachedKeys {
    pub(super) fn iter(&self) -> impl Iterator<Item = Vec<u8>> {
        self.chunks().flat_map(|chunk| chunk.rows.keys())
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Arc<KeyChunk>> {
        std::iter::once(&self.first).chain(self.rest.values())
    }

    fn insert(&mut self, key: &[u8]) {
        let rows = self.rows_for(key);
        let Err(slot) = rows.find(key) else { return };
        let bytes_before = rows.bytes();
        rows.insert(slot, key);
        // Ascending keys would leave every chunk half full.
        let split_at = if slot == CHUNK_KEYS_MAX {
            slot
        } else {
            CHUNK_KEYS_MAX / 2
        };
        let split = (rows.len() > CHUNK_KEYS_MAX).then(|| rows.split_off(split_at));
        self.bytes = rows.bytes() + self.bytes - bytes_before;
        if let Some(rows) = split {
            let (bound, lent) = (HeldKey::of(&rows.key(0)), OnceLock::new());
            self.bytes += CHUNK_BYTES + bound.bytes().len() + rows.bytes();
            self.rest.insert(bound, Arc::new(KeyChunk { rows, lent }));
        }
        self.len += 1;
    }

    fn remove(&mut self, key: &[u8]) {
        let rows = self.rows_for(key);
        let Ok(slot) = rows.find(key) else { return };
        let bytes_before = rows.bytes();
        rows.remove(slot);
        let bytes = rows.bytes();
        if bytes.checked_ilog2() < bytes_before.checked_ilog2() {
            // A removal keeps the capacity, which a copy releases.
            *rows = rows.clone();
        }
        if rows.len() == 0
            && let Some(bound) = self.rest.get_prev(key).map(|(bound, _)| bound.clone())
        {
            self.rest.remove(&bound);
            self.bytes -= CHUNK_BYTES + bound.bytes().len() + bytes;
        }
        self.bytes -= bytes_before - bytes;
        self.len -= 1;
    }

    /// Returns a mutable reference to the chunk that `key` belongs in.
    fn rows_for(&mut self, key: &[u8]) -> &mut PackedRows {
        let chunk = self
            .rest
            .get_prev_mut(key)
            .map_or(&mut self.first, |(_, chunk)| chunk);
        let chunk = Arc::make_mut(chunk);
        chunk.lent.take();
        &mut chunk.rows
    }
}

/// Ignores the memory usage, which depends on the order of changes.
impl PartialEq for LeaseKeys {
    fn eq(&self, other: &Self) -> bool {
        self.keys == other.keys
    }
}

impl Eq for LeaseKeys {}

/// Compares the keys, regardless of how they are divided into chunks.
impl PartialEq for AttachedKeys {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for AttachedKeys {}

impl fmt::Debug for AttachedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.iter().map(|key| HeldKey::of(&key)))
            .finish()
    }
}

/// A key's bytes, one pointer wide; cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldKey(ThinArc<(), u8>);

impl HeldKey {
    fn of(key: &[u8]) -> Self {
        Self(ThinArc::from_header_and_slice((), key))
    }

    /// Returns the key's bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0.slice
    }
}

/// Equality and ordering match those of the bytes, because all headers are identical.
impl Borrow<[u8]> for HeldKey {
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl fmt::Debug for HeldKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn recounted_bytes(keys: &AttachedKeys) -> usize {
        let entries = keys.rest.keys().map(|bound| CHUNK_BYTES + bound.bytes().len());
        keys.chunks().map(|chunk| chunk.rows.bytes()).chain(entries).sum()
    }

    proptest! {
        /// The chunks match a plain set, and clones are unaffected by later changes.
        #[test]
        fn chunks_match_ordered_set(
            steps in proptest::collection::vec((any::<bool>(), proptest::collection::vec(0u8..3, 1..4)), 0..200),
        ) {
            let (mut held, mut plain, lease) = (LeaseKeys::default(), BTreeSet::<Vec<u8>>::new(), LeaseId(1));
            for (attaches, key) in steps {
                let before = (held.clone(), plain.clone());
                prop_assert_eq!(held.copies_from(lease, &key).next(), plain.range(key.clone()..).next().cloned());
                if attaches {
                    held.attach(&key, lease);
                    plain.insert(key);
                } else {
                    held.detach(&key, lease);
                    plain.remove(&key);
                }
                for (held, plain) in [(&held, &plain), (&before.0, &before.1)] {
                    prop_assert_eq!(held.len(lease), plain.len());
                    prop_assert_eq!(held.bytes, held.keys.values().map(recounted_bytes).sum::<usize>());
                    prop_assert!(held.copies(lease).eq(plain.iter().cloned()));
                    prop_assert!(held.keys(lease).map(HeldKey::bytes).eq(plain.iter().map(Vec::as_slice)));
                }
            }
        }
    }
}
