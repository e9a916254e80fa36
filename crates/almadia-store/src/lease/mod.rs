//! Stores each lease with its TTL, its remaining time and its keys.
//!
//! All of this state is derived from the log. Only the leader measures time, and it checkpoints the remaining time
//! through the log. Every view contains the table, so it is cheap to clone with any number of leases and keys.

mod held;
mod revoked;
#[cfg(test)]
mod tests;

use crate::apply;
use crate::bounds::KeyBounds;
use crate::outcome::{CommandResponse, Refusal};

use crate::table::{MetadataTable, TableError};
use crate::view::View;
use almadia_command::{ImportedLease, LeaseCheckpoint, LeaseGrant, LeaseId, LeaseRevoke, LogIndex, Term};
use bytes::Bytes;
pub use held::HeldKey;
use held::{AttachedKeys, LeaseKeys};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use prost::Message;
use revoked::RevokedKeys;

/// etcd's maximum TTL in seconds (285 years).
const TTL_MAX: i64 = 9_000_000_000;

/// Approximate memory of a lease without keys. It includes the leader's timer, because any member may become the leader.
const LEASE_BYTES: u64 = 300;

/// The replicated state of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// Remaining time at the last checkpoint, or 0 for the full TTL. A new leader resumes the countdown from it.
    pub remaining_ms: i64,
    /// The log index of the grant, which distinguishes leases that reuse an ID.
    pub granted: LogIndex,
}

/// A difference between two lease tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// A lease was granted, possibly reusing the ID of an earlier one.
    Granted(LeaseId, Lease),
    /// A checkpoint changed the lease's remaining time.
    Noted(LeaseId, Lease),
    /// The lease was revoked or has expired.
    Ended(LeaseId),
}

/// All leases. Cheap to clone.
///
/// Keys are stored separately, because the expiry tracker diffs two tables and must not see key changes. Every lease in
/// `held` is in `leases`, and has at least one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTable {
    leases: OrdMap<LeaseId, Lease>,
    held: LeaseKeys,
}

impl LeaseTable {
    /// Whether the lease exists.
    pub fn contains(&self, lease: LeaseId) -> bool {
        self.leases.contains_key(&lease)
    }

    /// The lease, if it exists.
    pub fn get(&self, lease: LeaseId) -> Option<Lease> {
        self.leases.get(&lease).copied()
    }

    /// Returns the number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns true if there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns all leases, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, Lease)> + '_ {
        self.leases.iter().map(|(id, lease)| (*id, *lease))
    }

    /// Returns the keys attached to a lease, in order. They stay unpacked in memory until they change, so a server
    /// should use [`LeaseTable::key_copies`].
    pub fn keys(&self, lease: LeaseId) -> impl Iterator<Item = &HeldKey> {
        self.held.keys(lease)
    }

    /// Copies of the keys that are attached to a lease, in order.
    pub fn key_copies(&self, lease: LeaseId) -> impl Iterator<Item = Vec<u8>> {
        self.held.copies(lease)
    }

    /// Copies of the lease's keys at or after `from`, in order.
    pub(crate) fn keys_from(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        self.held.copies_from(lease, from)
    }

    /// Returns the number of keys attached to a lease.
    pub fn keys_len(&self, lease: LeaseId) -> usize {
        self.held.len(lease)
    }

    /// Estimates the memory used by the leases and by the copies of their keys.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.len() as u64 * LEASE_BYTES + self.held.memory_bytes()
    }

    /// Returns a copy without attached keys, which can be held for long without retaining deleted keys.
    #[must_use]
    pub fn without_keys(&self) -> Self {
        Self {
            leases: self.leases.clone(),
            held: LeaseKeys::default(),
        }
    }

    /// Returns true only if both tables have the same leases, ignoring keys. Costs one comparison, and may return false
    /// for equal tables.
    pub fn is_same(&self, other: &Self) -> bool {
        self.leases.ptr_eq(&other.leases)
    }

    /// Returns the changes since `older`. Shared structure is skipped, so the cost is proportional to the changes.
    pub fn changes_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = LeaseChange> + 'a {
        let changed = !self.is_same(older);
        let differences = changed.then(|| older.leases.diff(&self.leases));
        differences.into_iter().flatten().map(|item| match item {
            DiffItem::Add(id, lease) => LeaseChange::Granted(*id, *lease),
            DiffItem::Update { old, new } if old.1.granted != new.1.granted => {
                LeaseChange::Granted(*new.0, *new.1)
            }
            DiffItem::Update { new, .. } => LeaseChange::Noted(*new.0, *new.1),
            DiffItem::Remove(id, _) => LeaseChange::Ended(*id),
        })
    }

    /// Moves a key to a different lease, or detaches it.
    pub(crate) fn move_key(&mut self, key: &[u8], before: LeaseId, after: LeaseId) {
        if before == after {
            return;
        }
        if before != LeaseId(0) {
            self.held.detach(key, before);
        }
        self.attach(key, after);
    }

    /// Adds a non-expiring placeholder lease for imported keys. The source controls expiry until the import ends.
    pub(crate) fn add_placeholder(&mut self, lease: LeaseId, granted: LogIndex) {
        if lease != LeaseId(0) && !self.contains(lease) {
            self.leases.insert(
                lease,
                Lease {
                    ttl: TTL_MAX,
                    remaining_ms: 0,
                    granted,
                },
            );
        }
    }

    pub(crate) fn remove_if_unused(&mut self, lease: LeaseId) {
        if self.contains(lease) && self.keys_len(lease) == 0 {
            self.end(lease);
        }
    }

    /// Replaces all leases. As in etcd, keys of removed leases remain but are detached.
    pub(crate) fn replace(&mut self, leases: &[ImportedLease], granted: LogIndex) {
        let before = std::mem::take(&mut self.leases);
        for lease in leases.iter().filter(|lease| lease.id != 0) {
            let ttl = lease.ttl.clamp(1, TTL_MAX);
            self.leases.insert(
                LeaseId(lease.id),
                Lease {
                    ttl,
                    remaining_ms: lease.remaining_ttl.clamp(0, ttl) * 1000,
                    granted,
                },
            );
        }
        for gone in before.keys().filter(|id| !self.leases.contains_key(*id)) {
            self.held.take(*gone);
        }
    }

    /// Resets every lease to its full TTL.
    pub(crate) fn renew_all(&mut self) {
        let renewed = |(id, lease)| {
            (
                id,
                Lease {
                    remaining_ms: 0,
                    ..lease
                },
            )
        };
        self.leases = self.iter().map(renewed).collect();
    }

    fn attach(&mut self, key: &[u8], lease: LeaseId) {
        // A put with a lease that does not exist was rejected; a restored record with such a lease is attached to none.
        if lease != LeaseId(0) && self.contains(lease) {
            self.held.attach(key, lease);
        }
    }

    /// Returns true if the lease exists and was granted at log index `granted`; 0 matches any index.
    fn is_of(&self, lease: LeaseId, granted: u64) -> bool {
        self.leases
            .get(&lease)
            .is_some_and(|lease| granted == 0 || lease.granted.0 == granted)
    }

    /// Removes a lease and returns its keys.
    fn end(&mut self, lease: LeaseId) -> Option<AttachedKeys> {
        self.leases.remove(&lease)?;
        Some(self.held.take(lease))
    }
}

impl View {
    /// Like [`LeaseTable::key_copies`], but without the keys of a [pending deletion](View::deletion_pending).
    pub fn lease_keys(&self, lease: LeaseId) -> impl Iterator<Item = Vec<u8>> {
        self.lease_keys_from(lease, &[])
    }

    pub(crate) fn lease_keys_from(&self, lease: LeaseId, from: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (self.leases.keys_from(lease, from))
            .filter(|key| self.index.pending_count(KeyBounds::new(key, &[])) == 0)
    }
}

pub(crate) fn apply_grant(state: &mut View, grant: &LeaseGrant) -> Result<CommandResponse, Refusal> {
    let id = LeaseId(grant.id);
    // The API layer chooses an id when the client gives none; 0 means "no lease" everywhere else.
    if id == LeaseId(0) {
        return Err(Refusal::LeaseNotFound);
    }
    if state.leases.contains(id) {
        return Err(Refusal::LeaseExists);
    }
    let lease = Lease {
        ttl: grant.ttl,
        remaining_ms: 0,
        granted: state.applied.0,
    };
    state.leases.leases.insert(id, lease);
    Ok(CommandResponse::LeaseGrant { id, ttl: grant.ttl })
}

pub(crate) fn apply_revoke(
    state: &mut View,
    term: Term,
    revoke: &LeaseRevoke,
    provenance: &[u8],
) -> Result<CommandResponse, Refusal> {
    if revoke.expired_in_term != 0 && revoke.expired_in_term != term.0 {
        return Err(Refusal::StaleTerm);
    }
    let id = LeaseId(revoke.id);
    if !state.leases.is_of(id, revoke.granted) {
        return Err(Refusal::LeaseNotFound);
    }
    state.expand_lease(id);
    let keys = state.leases.end(id).ok_or(Refusal::LeaseNotFound)?;
    apply::delete_keys(state, Box::new(RevokedKeys::new(keys)), provenance);
    Ok(CommandResponse::LeaseRevoke)
}

pub(crate) fn apply_checkpoint(
    state: &mut View,
    term: Term,
    checkpoint: &LeaseCheckpoint,
) -> Result<CommandResponse, Refusal> {
    if checkpoint.term != term.0 {
        return Err(Refusal::StaleTerm);
    }
    for noted in &checkpoint.leases {
        let id = LeaseId(noted.id);
        // Checked first: an unchanged lease must not cost the copies of a change.
        let differs = |lease: &Lease| lease.remaining_ms != noted.remaining_ms;
        if state.leases.is_of(id, noted.granted)
            && state.leases.leases.get(&id).is_some_and(differs)
            && let Some(lease) = state.leases.leases.get_mut(&id)
        {
            lease.remaining_ms = noted.remaining_ms;
        }
    }
    Ok(CommandResponse::LeaseCheckpoint)
}

/// The encoded section. It omits the attached keys, because their records contain the lease ID.
#[derive(Clone, PartialEq, Message)]
struct WireLeases {
    #[prost(message, repeated, tag = "1")]
    leases: Vec<WireLease>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WireLease {
    #[prost(sfixed64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    #[prost(int64, tag = "3")]
    remaining_ms: i64,
    #[prost(uint64, tag = "4")]
    granted: u64,
}

impl MetadataTable for LeaseTable {
    const SECTION: &'static str = "leases";

    fn encode(&self) -> Bytes {
        let leases = self.iter().map(|(id, lease)| WireLease {
            id: id.0,
            ttl: lease.ttl,
            remaining_ms: lease.remaining_ms,
            granted: lease.granted.0,
        });
        let leases = leases.collect();
        WireLeases { leases }.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let wire = WireLeases::decode(bytes).map_err(|error| TableError::new(Self::SECTION, error))?;
        let mut leases = OrdMap::new();
        for lease in wire.leases {
            let value = Lease {
                ttl: lease.ttl,
                remaining_ms: lease.remaining_ms,
                granted: LogIndex(lease.granted),
            };
            let twice = leases.insert(LeaseId(lease.id), value).is_some();
            if twice || lease.id == 0 {
                let why = format!("duplicate or invalid lease ID {:x}", lease.id);
                return Err(TableError::new(Self::SECTION, why));
            }
        }
        Ok(Self {
            leases,
            held: LeaseKeys::default(),
        })
    }
}
