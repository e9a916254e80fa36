//! Encodes the membership for log entries and manifests.
//!
//! The membership entry in the log is the single source of truth for the members, their names and their addresses.

use crate::raft::{RaftMembership, RaftNode, RaftStoredMembership, from_position, to_position};
use almadia_command::membership::{MemberInfo, WireMember, WireMembership, WireStored, WireVoters};
use almadia_command::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// A member with its ID and role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// Member ID.
    pub id: MemberId,
    /// Name and addresses.
    pub info: MemberInfo,
    /// Whether the member is a learner, which receives entries but does not vote.
    pub is_learner: bool,
    /// Whether the member is currently a voter. A member added as a voter is neither voter nor learner until it has
    /// caught up.
    pub votes: bool,
}

/// Maximum number of removed IDs to keep; the oldest are dropped. IDs are never reused in any case: the list only
/// serves to notify removed members.
const REMOVED_MAX: usize = 4096;

/// A membership could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to decode the cluster membership: {0}")]
pub struct BadMembership(String);

fn to_wire(membership: &RaftMembership) -> WireMembership {
    let voters = membership.get_joint_config();
    WireMembership {
        voters: voters
            .iter()
            .map(|set| WireVoters {
                ids: set.iter().copied().collect(),
            })
            .collect(),
        members: membership
            .nodes()
            .map(|(id, node)| WireMember {
                id: *id,
                info: Some(MemberInfo::clone(&node.info)),
                witness: node.witness,
            })
            .collect(),
    }
}

fn from_wire(wire: WireMembership) -> Result<RaftMembership, BadMembership> {
    let voters: Vec<BTreeSet<u64>> = wire
        .voters
        .into_iter()
        .map(|voters| voters.ids.into_iter().collect())
        .collect();
    let members: BTreeMap<u64, RaftNode> = wire
        .members
        .into_iter()
        .map(|WireMember { id, info, witness }| {
            (
                id,
                RaftNode {
                    info: info.unwrap_or_default().into(),
                    witness,
                },
            )
        })
        .collect();
    RaftMembership::new(voters, members).map_err(|error| BadMembership(error.to_string()))
}

/// Encodes a membership entry and returns its bytes and CRC-32C.
pub fn encode(membership: &RaftMembership) -> (Bytes, u32) {
    let bytes = Bytes::from(to_wire(membership).encode_to_vec());
    let checksum = crc32c::crc32c(&bytes);
    (bytes, checksum)
}

/// Decodes a membership entry written by [`encode`].
pub fn decode(bytes: &Bytes, checksum: u32) -> Result<RaftMembership, BadMembership> {
    if crc32c::crc32c(bytes) != checksum {
        return Err(BadMembership("checksum mismatch".to_owned()));
    }
    let wire = WireMembership::decode(bytes.clone()).map_err(|error| BadMembership(error.to_string()))?;
    from_wire(wire)
}

/// A decoded membership entry, for tools that inspect a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipEntry {
    /// The sets of voters: two during joint consensus.
    pub voters: Vec<BTreeSet<MemberId>>,
    /// All members, including learners.
    pub members: BTreeMap<MemberId, MemberInfo>,
}

/// Reads a membership entry.
///
/// # Errors
/// [`BadMembership`].
pub fn read_membership_entry(bytes: &Bytes, checksum: u32) -> Result<MembershipEntry, BadMembership> {
    let membership = decode(bytes, checksum)?;
    let set = |set: &BTreeSet<u64>| set.iter().copied().map(MemberId).collect();
    Ok(MembershipEntry {
        voters: membership.get_joint_config().iter().map(set).collect(),
        members: membership
            .nodes()
            .map(|(id, node)| (MemberId(*id), MemberInfo::clone(&node.info)))
            .collect(),
    })
}

/// Encodes a membership and its position for the store. Members that are in `before` but missing now are recorded as
/// removed. The result depends only on the log and is never empty.
pub fn encode_stored(stored: &RaftStoredMembership, before: &Bytes) -> Bytes {
    let (index, term) = to_position(stored.log_id().as_ref());
    let membership = to_wire(stored.membership());
    let before = WireStored::decode(before.clone()).unwrap_or_default();
    let mut removed = before.removed;
    let earlier = before.membership.unwrap_or_default().members;
    let left = earlier
        .iter()
        .filter(|member| membership.members.iter().all(|now| now.id != member.id));
    // Only the survivor of a forced new cluster can return, when its log ends with its own removal.
    removed.retain(|id| membership.members.iter().all(|now| now.id != *id));
    removed.extend(left.map(|member| member.id));
    let forgotten = removed.len().saturating_sub(REMOVED_MAX);
    removed.drain(..forgotten);
    WireStored {
        index: index.0,
        term: term.0,
        membership: Some(membership),
        removed,
    }
    .encode_to_vec()
    .into()
}

/// Returns whether a stored membership lists `id` as removed.
pub fn lists_as_removed(bytes: &Bytes, id: MemberId) -> bool {
    WireStored::decode(bytes.clone()).is_ok_and(|stored| stored.removed.contains(&id.0))
}

/// Decodes the output of [`encode_stored`]. Empty input means that there is no membership yet.
pub fn decode_stored(bytes: &Bytes) -> Result<RaftStoredMembership, BadMembership> {
    if bytes.is_empty() {
        return Ok(RaftStoredMembership::default());
    }
    let wire = WireStored::decode(bytes.clone()).map_err(|error| BadMembership(error.to_string()))?;
    let log_id = from_position(LogIndex(wire.index), Term(wire.term));
    Ok(RaftStoredMembership::new(
        log_id,
        from_wire(wire.membership.unwrap_or_default())?,
    ))
}

/// Returns the members, sorted by ID.
pub fn list(membership: &RaftMembership) -> Vec<ClusterMember> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(id, RaftNode { info, .. })| ClusterMember {
            id: MemberId(*id),
            info: MemberInfo::clone(info),
            is_learner: !voters.contains(id) && !info.voter_to_be,
            votes: voters.contains(id),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample() -> RaftMembership {
        let info = |name: &str| {
            RaftNode::from(MemberInfo {
                name: name.to_owned(),
                ..MemberInfo::default()
            })
        };
        let members = BTreeMap::from([(1, info("a")), (2, info("b")), (3, info("c"))]);
        RaftMembership::new(vec![BTreeSet::from([1, 2])], members).unwrap()
    }

    #[test]
    fn membership_round_trips() {
        let (bytes, checksum) = encode(&sample());
        assert_eq!(decode(&bytes, checksum), Ok(sample()));
        let stored = RaftStoredMembership::new(from_position(LogIndex(7), Term(3)), sample());
        assert_eq!(decode_stored(&encode_stored(&stored, &Bytes::new())), Ok(stored));
        assert_eq!(decode_stored(&Bytes::new()), Ok(RaftStoredMembership::default()));
    }

    #[test]
    fn list_distinguishes_learners_from_voters() {
        let learners: Vec<bool> = list(&sample())
            .into_iter()
            .map(|member| member.is_learner)
            .collect();
        assert_eq!(learners, [false, false, true]);
    }

    #[test]
    fn stored_membership_records_removed_members() {
        let at = |index, ids: &[u64]| {
            let members: BTreeMap<u64, RaftNode> = ids.iter().map(|id| (*id, RaftNode::default())).collect();
            let voters = vec![ids.iter().copied().collect()];
            RaftStoredMembership::new(
                from_position(LogIndex(index), Term(1)),
                RaftMembership::new(voters, members).unwrap(),
            )
        };
        let bytes = encode_stored(&at(1, &[1, 2, 3]), &Bytes::new());
        let bytes = encode_stored(&at(2, &[1, 3]), &bytes);
        let bytes = encode_stored(&at(3, &[3, 4]), &bytes);
        let removed = |id| lists_as_removed(&bytes, MemberId(id));
        assert_eq!([1, 2, 3, 4].map(removed), [true, true, false, false]);
        assert_eq!(decode_stored(&bytes), Ok(at(3, &[3, 4])));
        let forced = encode_stored(&at(4, &[2]), &bytes);
        assert!(!lists_as_removed(&forced, MemberId(2)) && lists_as_removed(&forced, MemberId(3)));
    }

    #[test]
    fn removed_member_list_is_bounded() {
        let alone = |id: u64| {
            let members = BTreeMap::from([(id, RaftNode::default())]);
            RaftStoredMembership::new(
                from_position(LogIndex(id), Term(1)),
                RaftMembership::new(vec![BTreeSet::from([id])], members).unwrap(),
            )
        };
        let many = REMOVED_MAX as u64 + 10;
        let bytes = (1..=many).fold(Bytes::new(), |before, id| encode_stored(&alone(id), &before));
        assert!(!lists_as_removed(&bytes, MemberId(9)) && lists_as_removed(&bytes, MemberId(10)));
        assert!(lists_as_removed(&bytes, MemberId(many - 1)) && !lists_as_removed(&bytes, MemberId(many)));
    }

    #[test]
    fn restore_and_bootstrap_encode_identical_membership() {
        let members = [2, 1].map(|id| (MemberId(id), MemberInfo::default()));
        let nodes = BTreeMap::from(members.clone().map(|(id, info)| (id.0, RaftNode::from(info))));
        let membership = RaftMembership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
        let stored = RaftStoredMembership::new(from_position(LogIndex(1), Term(0)), membership);
        let restored = almadia_command::membership::bootstrap_membership(&members);
        assert_eq!(restored, encode_stored(&stored, &Bytes::new()));
    }

    #[test]
    fn golden_bytes() {
        let (bytes, _) = encode(&sample());
        let golden = b"\x0a\x04\x0a\x02\x01\x02\x12\x07\x08\x01\x12\x03\x0a\x01a\x12\x07\x08\x02\x12\x03\x0a\x01b\x12\x07\x08\x03\x12\x03\x0a\x01c";
        assert_eq!(bytes.as_ref(), golden);
    }

    proptest! {
        #[test]
        fn decode_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let bytes = Bytes::from(bytes);
            let _ = decode(&bytes, crc32c::crc32c(&bytes));
            let _ = decode_stored(&bytes);
        }
    }
}
