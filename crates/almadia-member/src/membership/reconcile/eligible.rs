//! Ranks the members that may belong, by ordinal or by their place in a list.
//!
//! The members with the lowest ranks stay longest.

use crate::bootstrap::InitialPeer;
use crate::naming::Naming;
use almadia_consensus::ClusterMember;
use tokio::sync::watch;

/// The target of the membership.
#[derive(Debug)]
pub struct Reconciling {
    /// The members that may belong.
    pub roll: EligibleMembers,
    /// The target size: this many of them, from the lowest rank on; `None` while it is unknown.
    pub wished: watch::Receiver<Option<u32>>,
}

/// The members that may belong.
#[derive(Clone, Debug)]
pub enum EligibleMembers {
    /// All members with ordinals.
    Set(Naming),
    /// The members of this list.
    List(Vec<InitialPeer>),
}

impl EligibleMembers {
    /// The rank of a member, by its name; without a name, by its peer URLs.
    pub(crate) fn rank(&self, name: &str, peer_urls: &[String]) -> Option<u32> {
        if !name.is_empty() {
            return match self {
                Self::Set(naming) => naming.ordinal(name),
                Self::List(list) => position(list, |peer| peer.name == name),
            };
        }
        let is_there = |peer: &InitialPeer| peer.peer_urls.iter().any(|url| peer_urls.contains(url));
        match self {
            Self::Set(naming) => position(&naming.first(u32::MAX), is_there),
            Self::List(list) => position(list, is_there),
        }
    }

    pub(crate) fn is_replica_name(&self, name: &str) -> bool {
        matches!(self, Self::Set(naming) if naming.replica_ordinal(name).is_some())
    }

    /// True for a read replica that the leader has admitted. A learner that an operator added is left to the operator.
    pub(crate) fn is_replica(&self, member: &ClusterMember) -> bool {
        member.is_learner && member.info.is_unattended && self.is_replica_name(&member.info.name)
    }

    /// The name of the member with this rank.
    pub(crate) fn name(&self, rank: u32) -> String {
        match self {
            Self::Set(naming) => naming.peer(rank).name,
            Self::List(list) => list
                .get(rank as usize)
                .map_or_else(String::new, |peer| peer.name.clone()),
        }
    }
}

fn position(list: &[InitialPeer], is_meant: impl Fn(&InitialPeer) -> bool) -> Option<u32> {
    let found = list.iter().position(is_meant)?;
    u32::try_from(found).ok()
}
