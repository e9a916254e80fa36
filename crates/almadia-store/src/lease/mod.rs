//! Stores each lease with its TTL, its remaining time and its keys.
//!
//! All of it follows from the log. Nothing here measures time: the leader does, and writes the remaining time into the log. Every view
//! contains the table, so it is cheap to clone with any number of leases and keys.

mod held;
#[cfg(test)]
mod tests;

use crate::apply;
use crate::outcome::{Answer, Refusal};

use crate::table::{Table, TableError};
use crate::view::View;
use almadia_command::{ImportedLease, LeaseCheckpoint, LeaseGrant, LeaseId, LeaseRevoke, LogIndex, Term};
use bytes::Bytes;
pub use held::HeldKey;
use held::{Held, HeldKeys};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use prost::Message;

/// etcd's longest TTL in seconds: 285 years.
const TTL_MAX: i64 = 9_000_000_000;

/// One lease, as in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its TTL in seconds.
    pub ttl: i64,
    /// Milliseconds that remained at the last checkpoint; 0 means the whole TTL. A new leader starts counting from here.
    pub remaining_ms: i64,
    /// The entry that granted it: a client may use an id again after the lease has ended.
    pub granted: LogIndex,
}

/// A difference between two tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// A new lease, or another lease with the same id.
    Granted(LeaseId, Lease),
    /// Its remaining time was changed by a checkpoint.
    Noted(LeaseId, Lease),
    /// It was revoked or has expired.
    Ended(LeaseId),
}

/// All leases. Cheap to clone.
///
/// Leases and their keys are separate: the code that measures time compares tables, and must not see each change of a key. Every lease in
/// `held` is in `leases`, and has a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTable {
    leases: OrdMap<LeaseId, Lease>,
    held: Held,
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

    /// How many there are.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// All of them, by id.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, Lease)> + '_ {
        self.leases.iter().map(|(id, lease)| (*id, *lease))
    }

    /// The keys that are attached to a lease, in order. They are unpacked, and stay so until they change: a server uses
    /// [`LeaseTable::key_copies`].
    pub fn keys(&self, lease: LeaseId) -> impl Iterator<Item = &HeldKey> {
        self.held.keys(lease)
    }

    /// Copies of the keys that are attached to a lease, in order.
    pub fn key_copies(&self, lease: LeaseId) -> impl Iterator<Item = Vec<u8>> {
        self.held.copies(lease)
    }

    /// The lowest key of a lease that is not below `from`.
    pub(crate) fn first_key_from(&self, lease: LeaseId, from: &[u8]) -> Option<Vec<u8>> {
        self.held.first_from(lease, from)
    }

    /// How many keys are attached to it.
    pub fn keys_len(&self, lease: LeaseId) -> usize {
        self.held.len(lease)
    }

    /// The leases without their keys, for a caller that keeps them longer: it does not keep deleted keys in memory.
    #[must_use]
    pub fn without_keys(&self) -> Self {
        Self {
            leases: self.leases.clone(),
            held: Held::default(),
        }
    }

    /// True only if the leases are the same, whatever keys they have. False means nothing; costs one comparison.
    pub fn is_same(&self, other: &Self) -> bool {
        self.leases.ptr_eq(&other.leases)
    }

    /// The changes since `older`. The cost follows the changes, not the size: parts that both tables share are skipped.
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

    /// Attaches a key to another lease than before, or to none.
    pub(crate) fn move_key(&mut self, key: &[u8], before: LeaseId, after: LeaseId) {
        if before == after {
            return;
        }
        if before != LeaseId(0) {
            self.held.detach(key, before);
        }
        self.attach(key, after);
    }

    /// Adds a lease that holds keys during an import. It does not expire: until the import ends, the source decides that.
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

    /// Makes these the only leases. Keys of other leases stay, attached to none, as in etcd.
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

    /// Gives every lease its whole TTL.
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

    /// Whether the lease exists and that entry granted it; 0 means any entry.
    fn is_of(&self, lease: LeaseId, granted: u64) -> bool {
        self.leases
            .get(&lease)
            .is_some_and(|lease| granted == 0 || lease.granted.0 == granted)
    }

    /// Ends a lease and returns its keys.
    fn end(&mut self, lease: LeaseId) -> Option<HeldKeys> {
        self.leases.remove(&lease)?;
        Some(self.held.take(lease))
    }
}

pub(crate) fn apply_grant(state: &mut View, grant: &LeaseGrant) -> Result<Answer, Refusal> {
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
    Ok(Answer::LeaseGrant { id, ttl: grant.ttl })
}

pub(crate) fn apply_revoke(
    state: &mut View,
    term: Term,
    revoke: &LeaseRevoke,
    provenance: &[u8],
) -> Result<Answer, Refusal> {
    if revoke.expired_in_term != 0 && revoke.expired_in_term != term.0 {
        return Err(Refusal::StaleTerm);
    }
    let id = LeaseId(revoke.id);
    if !state.leases.is_of(id, revoke.granted) {
        return Err(Refusal::LeaseNotFound);
    }
    let keys = state.leases.end(id).ok_or(Refusal::LeaseNotFound)?;
    apply::delete_keys(state, keys.iter(), provenance);
    Ok(Answer::LeaseRevoke)
}

pub(crate) fn apply_checkpoint(
    state: &mut View,
    term: Term,
    checkpoint: &LeaseCheckpoint,
) -> Result<Answer, Refusal> {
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
    Ok(Answer::LeaseCheckpoint)
}

/// The section's bytes. They do not contain the attached keys: the keys' records name the lease.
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

impl Table for LeaseTable {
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
            held: Held::default(),
        })
    }
}
