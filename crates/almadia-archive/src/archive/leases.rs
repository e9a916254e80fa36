//! Marks the lease events that the cluster's journal dropped, and restores a state without them.
//!
//! The journal retains about 10,000 grants, revocations and compactions, regardless of the retained key history. Keys
//! can be restored from revisions alone: each put records its lease, and a revocation's deletions form a revision.

use std::collections::{BTreeSet, HashMap};

use almadia_command::LeaseGrant;
use almadia_proto::almadia_v1::{EventKind, JournalEvent, RevisionChanges};
use almadia_proto::message;
use almadia_store::View;
use bytes::Bytes;
use prost::Message;

/// TTL for a restored lease whose grant event was dropped. A shorter TTL would expire keys before clients reconnect.
pub const ASSUMED_TTL_SECONDS: i64 = 3600;

/// Repairs a journal with dropped events so that it is consistent and consecutively numbered, as replay requires.
///
/// If a revocation was dropped, the lease remains without keys until it expires.
pub(super) struct LeaseRepair {
    sequence: u64,
    granted: BTreeSet<i64>,
    /// Live keys attached to an unknown lease. The restored store also holds all of these keys in memory.
    orphans: HashMap<Bytes, i64>,
}

/// The lease-related fields of an event payload. Their encoding is determined by the cluster version.
#[derive(Clone, PartialEq, Message)]
struct LeasePayload {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(int64, tag = "2")]
    revision: i64,
    #[prost(message, optional, tag = "8")]
    grant: Option<LeaseGrant>,
    #[prost(sfixed64, optional, tag = "9")]
    revoke: Option<i64>,
}

/// Creates a placeholder for a dropped event. It has no payload, so earlier releases reject it during replay.
pub fn placeholder(sequence: u64, revision: i64, time_ms: u64) -> JournalEvent {
    message!(JournalEvent {
        sequence,
        revision,
        time_ms,
        kind: EventKind::Lease as i32,
        description: "not archived".to_owned(),
    })
}

/// Whether the event was created by [`placeholder`].
pub fn is_placeholder(event: &JournalEvent) -> bool {
    event.kind() == EventKind::Lease && event.payload.is_empty()
}

impl LeaseRepair {
    /// Initializes the repair state from a snapshot's tables.
    pub(super) fn after(tables: &View) -> Self {
        Self {
            sequence: tables.journal().last_sequence(),
            ..Self::with_leases(tables.leases().iter().map(|(id, _)| id.0))
        }
    }

    /// Initializes the repair state for a snapshot without a journal.
    pub(super) fn with_leases(granted: impl Iterator<Item = i64>) -> Self {
        Self {
            sequence: 0,
            granted: granted.collect(),
            orphans: HashMap::new(),
        }
    }

    /// The leases that have keys, but no known grant.
    pub(super) fn unknown(&self) -> BTreeSet<i64> {
        &BTreeSet::from_iter(self.orphans.values().copied()) - &self.granted
    }

    pub(super) fn note_revision(&mut self, revision: &RevisionChanges) {
        for pair in revision.changes.iter().filter_map(|change| change.kv.as_ref()) {
            if pair.lease == 0 || self.granted.contains(&pair.lease) {
                self.orphans.remove(&pair.key);
            } else {
                self.orphans.insert(Bytes::copy_from_slice(&pair.key), pair.lease);
            }
        }
    }

    /// The payloads to replay in place of an event.
    pub(super) fn repair(&mut self, event: &JournalEvent) -> Vec<Bytes> {
        // The store reports a malformed payload.
        let LeasePayload { grant, revoke, .. } = LeasePayload::decode(&event.payload[..]).unwrap_or_default();
        if is_placeholder(event) || revoke.is_some_and(|id| !self.granted.remove(&id)) {
            return Vec::new();
        }
        let reused = grant.map(|grant| grant.id).filter(|id| !self.granted.insert(*id));
        let revocation = reused.map(|id| self.next_payload(event.revision, None, Some(id)));
        // In protobuf, the last occurrence of a field wins.
        let renumbered = [
            event.payload.clone(),
            self.next_payload(event.revision, None, None),
        ]
        .concat();
        revocation.into_iter().chain([renumbered.into()]).collect()
    }

    /// Returns synthetic grants for the unknown leases that still have keys at the last revision.
    pub(super) fn finish(mut self, revision: i64) -> Vec<Bytes> {
        let grants = self.unknown().into_iter().map(|id| LeaseGrant {
            id,
            ttl: ASSUMED_TTL_SECONDS,
        });
        grants
            .map(|grant| self.next_payload(revision, Some(grant), None))
            .collect()
    }

    fn next_payload(&mut self, revision: i64, grant: Option<LeaseGrant>, revoke: Option<i64>) -> Bytes {
        self.sequence += 1;
        let payload = LeasePayload {
            sequence: self.sequence,
            revision,
            grant,
            revoke,
        };
        payload.encode_to_vec().into()
    }
}
