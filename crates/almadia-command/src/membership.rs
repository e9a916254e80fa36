//! Defines the encoding of the membership in log entries and manifests.

use crate::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A member as the log knows it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberInfo {
    /// Its name (`--name`, the pod's name).
    #[prost(string, tag = "1")]
    pub name: String,
    /// Where its peers reach it.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
    /// The one data directory that was given this id, by the number drawn for it; 0 while none was, and for the first
    /// members, which have their drawn number as their id.
    #[prost(fixed64, tag = "4")]
    pub instance: u64,
    /// It was added as a voter, and is given its vote once it has caught up. Means nothing after that.
    #[prost(bool, tag = "5")]
    pub voter_to_be: bool,
    /// It joined as a learner without an operator, and gets a vote once it has caught up. Means nothing after that.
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

/// A membership with the position of its entry, as manifests carry it.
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

/// Where the log of a cluster begins that was restored from a backup: as if bootstrap had written the membership there.
pub const BOOTSTRAP_POSITION: (LogIndex, Term) = (LogIndex(1), Term(0));

/// The membership of these voters at [`BOOTSTRAP_POSITION`], as a store keeps it.
///
/// # Panics
/// Without any member.
pub fn bootstrap_membership(members: &[(MemberId, MemberInfo)]) -> Bytes {
    assert!(!members.is_empty(), "a cluster has at least one voter");
    let members: BTreeMap<u64, &MemberInfo> = members.iter().map(|(id, info)| (id.0, info)).collect();
    let voters = vec![WireVoters {
        ids: members.keys().copied().collect(),
    }];
    let members = members.into_iter().map(|(id, info)| WireMember {
        id,
        info: Some(info.clone()),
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
