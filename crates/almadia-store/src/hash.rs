//! Computes a hash over every change ever made, to compare the stores of members.
//!
//! The hash is additive, so subtracting later changes yields the hash at an earlier revision. It is unaffected by
//! compaction, which members run at different times. It detects divergence, but not malicious changes.

use crate::index::RangeTombstone;
use crate::record::Record;
use crate::table::{MetadataTable, TableError};
use almadia_command::{LogIndex, Revision};
use bytes::Bytes;
use std::sync::Arc;

/// The value that etcd's HashKV returns for an empty store.
const OF_NOTHING: u32 = 1_084_519_789;

/// The sum of the hashes of all changes up to a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryHash(pub(crate) u64);

impl HistoryHash {
    /// Returns the raw value.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Folds the hash to 32 bits for the etcd API. Never returns 0, which etcd clients treat as a missing response.
    pub const fn folded(self) -> u32 {
        match (self.0 ^ self.0 >> 32) as u32 {
            0 => OF_NOTHING,
            folded => folded,
        }
    }

    pub(crate) fn add(&mut self, record: &Record) {
        self.0 = self.0.wrapping_add(hash_of(record));
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }

    pub(crate) fn take_away(&mut self, record: &Record) {
        self.0 = self.0.wrapping_sub(hash_of(record));
    }
}

/// Hashes the encoded record (key, value, revisions, version, lease), its sub-revision and its tombstone flag.
fn hash_of(record: &Record) -> u64 {
    let (main, sub) = record.position();
    let place = scatter(main.0.cast_unsigned()) ^ (u64::from(sub) << 1 | u64::from(record.is_tombstone()));
    let content = u64::from(crc32c::crc32c(record.encoded())) << 32 | record.encoded().len() as u64;
    scatter(place.wrapping_add(scatter(content)))
}

/// Mixes the bits with the SplitMix64 finalizer.
const fn scatter(number: u64) -> u64 {
    let mixed = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

impl MetadataTable for HistoryHash {
    const SECTION: &'static str = "hash";

    fn encode(&self) -> Bytes {
        if self.0 == 0 {
            return Bytes::new();
        }
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let number = bytes.as_ref().try_into();
        let number = number.map_err(|_| TableError::new(Self::SECTION, "the hash is not 8 bytes long"))?;
        Ok(Self(u64::from_le_bytes(number)))
    }
}

/// The state captured at a compaction entry, for hashing later. Every member captures it at the same log index, so
/// consistent members compute the same hash.
#[derive(Clone, Debug)]
pub struct CompactionHashState {
    /// The log index of the compaction.
    pub index: LogIndex,
    /// The store's revision at that index.
    pub revision: Revision,
    /// The previous compacted revision, or 0 if there is none.
    pub compacted_before: Revision,
    pub(crate) history: HistoryHash,
    /// The deletions that `history` does not include yet.
    pub(crate) pending: Vec<Arc<RangeTombstone>>,
    pub(crate) tables: CapturedTables,
}

/// The metadata tables at that entry. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CapturedTables {
    pub(crate) leases: crate::lease::LeaseTable,
    pub(crate) auth: crate::auth::AuthTable,
    pub(crate) alarms: crate::alarm::AlarmTable,
    pub(crate) membership: Bytes,
    pub(crate) cluster: crate::cluster::ClusterTable,
    pub(crate) journal: crate::journal::Journal,
    pub(crate) quotas: crate::quota::QuotaTable,
    pub(crate) retention: Arc<crate::retention::RetentionTable>,
}

impl CompactionHashState {
    /// Replaces a pending tombstone with its hash, so that its keys can be freed.
    pub(crate) fn note_expanded(&mut self, tombstone: &Arc<RangeTombstone>) {
        for pending in self
            .pending
            .extract_if(.., |pending| Arc::ptr_eq(pending, tombstone))
        {
            self.history = self.history.plus(pending.hash());
        }
    }

    /// Hashes the whole state. This encodes the metadata tables and takes time proportional to their size, so do not
    /// call it on the apply thread.
    pub fn hash(&self) -> u64 {
        let tables = &self.tables;
        let parts = [
            tables.leases.encode(),
            tables.auth.encode(),
            tables.alarms.encode(),
            tables.membership.clone(),
        ];
        // Earlier releases lack these tables. They are empty for as long as such a release can be a member.
        let newer = [
            tables.cluster.encode(),
            tables.journal.encode(),
            tables.quotas.encode(),
            tables.retention.encode(),
        ];
        let parts = parts.iter().chain(newer.iter().filter(|part| !part.is_empty()));
        let history = (self.pending.iter()).fold(self.history, |sum, pending| sum.plus(pending.hash()));
        let start = scatter(history.0 ^ self.revision.0.cast_unsigned());
        parts.fold(start, |hash, part| {
            scatter(hash ^ u64::from(crc32c::crc32c(part)) << 32 ^ part.len() as u64)
        })
    }
}
