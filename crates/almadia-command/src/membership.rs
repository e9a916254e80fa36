//! Defines the encoding of the membership in log entries and manifests.

use crate::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A member's name and addresses, as stored in the log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberInfo {
    /// Member name (`--name`, or the pod name).
    #[prost(string, tag = "1")]
    pub name: String,
    /// URLs for peer traffic.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// URLs for client traffic.
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
    /// Random ID of the data directory to which this member ID was assigned. It is 0 if unassigned, and for initial
    /// members, which use the random ID as their member ID, until they lose their vote in a takeover.
    #[prost(fixed64, tag = "4")]
    pub instance: u64,
    /// Whether the member was added as a voter and is promoted once it has caught up. Ignored after promotion.
    #[prost(bool, tag = "5")]
    pub voter_to_be: bool,
    /// Whether the member joined automatically as a learner, to be promoted once caught up. Ignored after promotion.
    #[prost(bool, tag = "6")]
    pub is_unattended: bool,
}

#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct WireMember {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, optional, tag = "2")]
    pub info: Option<MemberInfo>,
    /// The ID of the attached witness, or 0.
    #[prost(fixed64, tag = "3")]
    pub witness: u64,
}

#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct WireVoters {
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct WireMembership {
    /// One set, or two during joint consensus.
    #[prost(message, repeated, tag = "1")]
    pub voters: Vec<WireVoters>,
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<WireMember>,
}

/// A membership and its log position, as stored in manifests.
#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct WireStored {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(message, optional, tag = "3")]
    pub membership: Option<WireMembership>,
    /// Removed members, the oldest first.
    #[prost(fixed64, repeated, tag = "4")]
    pub removed: Vec<u64>,
}

/// Position of the first membership in a cluster restored from a backup, as if bootstrap had written it.
pub const BOOTSTRAP_POSITION: (LogIndex, Term) = (LogIndex(1), Term(0));

/// Encodes a stored membership with these voters at [`BOOTSTRAP_POSITION`].
///
/// # Panics
/// If `members` is empty.
pub fn bootstrap_membership(members: &[(MemberId, MemberInfo)]) -> Bytes {
    assert!(!members.is_empty(), "a cluster has at least one voter");
    let members: BTreeMap<u64, &MemberInfo> = members.iter().map(|(id, info)| (id.0, info)).collect();
    let voters = vec![WireVoters {
        ids: members.keys().copied().collect(),
    }];
    let members = members.into_iter().map(|(id, info)| WireMember {
        id,
        info: Some(info.clone()),
        witness: 0,
    });
    let members = members.collect();
    let stored = WireStored {
        index: BOOTSTRAP_POSITION.0.0,
        term: BOOTSTRAP_POSITION.1.0,
        membership: Some(WireMembership { voters, members }),
        removed: Vec::new(),
    };
    stored.encode_to_vec().into()
}
