//! Decides whether a member can start from etcd's data directory, and reads its membership.
//!
//! Only the database is imported; entries of the WAL are never applied. The database must therefore contain every
//! acknowledged write, which is guaranteed after a restore or a clean shutdown of a single-member cluster.

#[cfg(test)]
mod tests;
mod wal;

use super::bbolt::Reader;
use super::{META, ReadError, damaged};
use almadia_command::MemberId;
use almadia_identity::InitialMember;
use almadia_identity::MEMBERS_MAX;
use almadia_identity::NAME_BYTES_MAX;
use bytes::{Buf, Bytes};
use std::collections::BTreeSet;
use std::io::{Read, Seek};
use wal::WalTail;

const MEMBERS: &str = "members";
const CONSISTENT_INDEX: &[u8] = b"consistent_index";

/// The cluster membership recorded in an etcd data directory.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdMembership {
    /// etcd's cluster ID. After a restore, it is derived from the cluster token and peer URLs, not from the data.
    pub cluster_id: u64,
    /// The member that owns the directory; one of `members`.
    pub own: InitialMember,
    /// All members, in name order.
    pub members: Vec<InitialMember>,
}

/// An error that prevents a member from starting from an etcd data directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// The database cannot be read.
    #[error("member/snap/db: {0}")]
    Database(#[from] ReadError),
    /// The WAL cannot be read to its end.
    #[error(
        "failed to read etcd's WAL ({0}). Start etcd on this directory so that it repairs the WAL, then stop etcd with SIGTERM"
    )]
    Wal(String),
    /// `etcdutl snapshot restore` did not finish.
    #[error(
        "the snapshot restore that created this directory did not finish. Remove the directory and restore again"
    )]
    InterruptedRestore,
    /// Other members may have newer data.
    #[error(
        "the directory belongs to one of {0} members, and the others may have newer data. Migrate the cluster with \"almadia migrate\", or \
         restore one snapshot on all members"
    )]
    SeveralMembers(usize),
    /// etcd would apply entries from the WAL at its next start.
    #[error(
        "etcd's WAL has entries up to index {logged} but its database only up to {applied}, so the database may lack acknowledged writes. \
         Start etcd on this directory and stop it with SIGTERM, or migrate the data with \"almadia migrate\""
    )]
    UnappliedEntries {
        /// Index of the last WAL entry that contains a request.
        logged: u64,
        /// Index of the last entry applied to the database.
        applied: u64,
    },
    /// The database does not match the WAL.
    #[error(
        "etcd's database does not match its WAL. To use the database alone, run \"almadia snapshot restore \
         member/snap/db --skip-hash-check\" with a new --data-dir"
    )]
    Mismatch,
    /// Almadia does not support this membership.
    #[error(
        "unsupported membership: the cluster must have 1 to {MEMBERS_MAX} members, with distinct IDs and names of at most {NAME_BYTES_MAX} bytes"
    )]
    UnsupportedMembers,
}

/// A member as etcd writes it into the database and into configuration changes.
#[derive(serde::Deserialize)]
struct MemberJson {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
}

impl EtcdMembership {
    /// Checks etcd's database against the newest file of its WAL, which is the last in name order.
    ///
    /// # Errors
    /// Returns a [`DirectoryError`] if the directory cannot be imported. Never panics on malformed input.
    pub fn read(database: impl Read + Seek, wal_name: &str, wal: impl Read) -> Result<Self, DirectoryError> {
        let tail = WalTail::read(wal_name, wal).map_err(DirectoryError::Wal)?;
        let mut reader = Reader::open(database)?;
        let applied = consistent_index(&mut reader)?;
        let members = if tail.has_had_leader() {
            let entries = reader.bucket(MEMBERS)?.into_iter().flatten();
            let members = entries
                .map(|entry| Ok(entry?.value))
                .collect::<Result<Vec<_>, ReadError>>()?;
            check_used(&tail, applied, members.len())?;
            members
        } else {
            check_restored(&tail, applied)?;
            // The database of an older release's restore may still list the members of the old cluster.
            tail.first_members
        };
        let members = parse_members(&members)?;
        let own = members.iter().find(|member| member.id.get() == tail.member_id);
        Ok(Self {
            cluster_id: tail.cluster_id,
            own: own.ok_or(DirectoryError::Mismatch)?.clone(),
            members,
        })
    }
}

fn check_used(tail: &WalTail, applied: u64, member_count: usize) -> Result<(), DirectoryError> {
    if member_count > 1 {
        return Err(DirectoryError::SeveralMembers(member_count));
    }
    if applied < tail.last_request_index {
        return Err(DirectoryError::UnappliedEntries {
            logged: tail.last_request_index,
            applied,
        });
    }
    if applied > tail.last_index || member_count == 0 {
        return Err(DirectoryError::Mismatch);
    }
    Ok(())
}

/// Checks that a restore completed. It logs one entry per member and a snapshot, then sets the applied index.
fn check_restored(tail: &WalTail, applied: u64) -> Result<(), DirectoryError> {
    let count = tail.first_members.len() as u64;
    let is_complete = count > 0 && [tail.last_index, tail.snapshot_index, applied] == [count; 3];
    is_complete
        .then_some(())
        .ok_or(DirectoryError::InterruptedRestore)
}

fn consistent_index(reader: &mut Reader<impl Read + Seek>) -> Result<u64, ReadError> {
    for entry in reader.bucket(META)?.ok_or(ReadError::NotEtcd(META))? {
        let mut entry = entry?;
        if entry.key == CONSISTENT_INDEX {
            return entry
                .value
                .try_get_u64()
                .map_err(|_| damaged("the consistent index is invalid"));
        }
    }
    Ok(0)
}

fn parse_members(encoded: &[Bytes]) -> Result<Vec<InitialMember>, DirectoryError> {
    let parse = |bytes: &Bytes| {
        let MemberJson { id, name, peer_urls } = serde_json::from_slice(bytes).ok()?;
        (id != 0 && name.len() <= NAME_BYTES_MAX).then_some(InitialMember {
            id: MemberId(id),
            name,
            peer_urls,
            client_urls: Vec::new(),
            is_awaited: false,
        })
    };
    let members: Option<Vec<InitialMember>> = encoded.iter().map(parse).collect();
    let mut members = members.ok_or(DirectoryError::UnsupportedMembers)?;
    let ids: BTreeSet<MemberId> = members.iter().map(|member| member.id).collect();
    if ids.len() != members.len() || members.len() > MEMBERS_MAX as usize {
        return Err(DirectoryError::UnsupportedMembers);
    }
    members.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(members)
}
