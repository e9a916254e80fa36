//! Converts log entries between openraft's form and the WAL's.

use crate::raft::{Payload, RaftEntry, from_position, to_index};
use almadia_command::{LogIndex, Proposal, ProposalError, Term};
use openraft::EntryPayload;

/// Converts an openraft entry to a WAL entry without copying the proposal's bytes.
pub fn to_entry(entry: &RaftEntry) -> almadia_wal::Entry {
    use almadia_wal::EntryKind;
    let (kind, data, checksum) = match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, bytes::Bytes::new(), 0),
        EntryPayload::Normal(Payload(proposal)) => {
            (EntryKind::Command, proposal.bytes().clone(), proposal.checksum())
        }
        EntryPayload::Membership(membership) => {
            let (data, checksum) = crate::membership::encode(membership);
            (EntryKind::Membership, data, checksum)
        }
    };
    let term = Term(entry.log_id.leader_id.term);
    almadia_wal::Entry {
        index: to_index(entry.log_id.index),
        term,
        kind,
        checksum,
        data,
    }
}

/// Converts an entry received from a peer to an openraft entry. Inverse of [`to_entry`].
///
/// # Errors
/// When the bytes do not match their checksum or cannot be decoded.
pub fn from_entry(entry: almadia_wal::Entry) -> Result<RaftEntry, BadEntry> {
    convert(entry, Proposal::from_parts)
}

/// Like `from_entry`, but skips the checksum, which the WAL verifies when it reads from disk.
///
/// # Errors
/// When the bytes cannot be decoded.
pub fn from_wal_entry(entry: almadia_wal::Entry) -> Result<RaftEntry, BadEntry> {
    convert(entry, Proposal::from_verified_parts)
}

fn convert(
    entry: almadia_wal::Entry,
    to_proposal: impl Fn(bytes::Bytes, u32) -> Result<Proposal, ProposalError>,
) -> Result<RaftEntry, BadEntry> {
    use almadia_wal::EntryKind;
    let bad = |reason: String| BadEntry {
        index: entry.index,
        reason,
    };
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Command => {
            let proposal = to_proposal(entry.data, entry.checksum);
            EntryPayload::Normal(Payload(proposal.map_err(|error| bad(error.to_string()))?))
        }
        EntryKind::Membership => {
            let membership = crate::membership::decode(&entry.data, entry.checksum);
            EntryPayload::Membership(membership.map_err(|error| bad(error.to_string()))?)
        }
    };
    let log_id =
        from_position(entry.index, entry.term).ok_or_else(|| bad("invalid log index 0".to_owned()))?;
    Ok(RaftEntry { log_id, payload })
}

/// A corrupt log entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("log entry {index} is corrupt: {reason}")]
pub struct BadEntry {
    /// Index of the entry.
    pub index: LogIndex,
    /// Description of the corruption.
    pub reason: String,
}
