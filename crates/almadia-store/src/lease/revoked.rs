//! Numbers the keys of a revoked lease, so that one range tombstone can delete them.

use super::held::{AttachedKeys, KeyChunk};
use crate::index::KeySet;
use triomphe::Arc;

/// The keys that were attached to a lease.
pub(super) struct RevokedKeys {
    /// The chunks that are not empty, each with the rank of its first key.
    chunks: Vec<(u64, Arc<KeyChunk>)>,
    len: u64,
    /// Freed with the set, and thus not while the revocation is applied.
    _attached: AttachedKeys,
}

impl RevokedKeys {
    /// Visits each chunk, but no key.
    pub(super) fn new(attached: AttachedKeys) -> Self {
        let (mut chunks, mut len) = (Vec::new(), 0);
        for chunk in attached.chunks().filter(|chunk| chunk.rows.len() > 0) {
            chunks.push((len, chunk.clone()));
            len += chunk.rows.len() as u64;
        }
        Self {
            chunks,
            len,
            _attached: attached,
        }
    }
}

impl KeySet for RevokedKeys {
    fn len(&self) -> u64 {
        self.len
    }

    fn find(&self, key: &[u8]) -> Result<u64, u64> {
        let end = (self.chunks).partition_point(|(_, chunk)| chunk.rows.find(key) != Err(0));
        let (first, chunk) = self.chunks[..end].last().ok_or(0_u64)?;
        let rank = |slot: usize| first + slot as u64;
        chunk.rows.find(key).map(rank).map_err(rank)
    }

    fn keys_from(&self, rank: u64) -> Box<dyn Iterator<Item = Vec<u8>> + Send + Sync + '_> {
        let start = (self.chunks.partition_point(|(first, _)| *first <= rank)).saturating_sub(1);
        let chunks = self.chunks[start..].iter();
        Box::new(
            chunks.flat_map(move |(first, chunk)| chunk.rows.keys_from(rank.saturating_sub(*first) as usize)),
        )
    }
}
