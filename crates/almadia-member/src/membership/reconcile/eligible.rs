//! Ranks the eligible members by ordinal or by position in a list.
//!
//! A scale-down removes the highest ranks first.

use crate::bootstrap::InitialPeer;
use crate::name_pattern::MemberNamePattern;
use almadia_consensus::ClusterMember;
use tokio::sync::watch;

/// The desired membership.
#[derive(Debug)]
pub struct ReconcileOptions {
    /// The members that are eligible to join.
    pub roll: EligibleMembers,
    /// The target size, filled from the lowest rank up, or `None` while it is unknown.
    pub wished: watch::Receiver<Option<u32>>,
}

/// The members that are eligible to join the cluster.
#[derive(Clone, Debug)]
pub enum EligibleMembers {
    /// Every member whose name matches the ordinal pattern.
    Set(MemberNamePattern),
    /// An explicit list of members.
    List(Vec<InitialPeer>),
}

impl EligibleMembers {
    /// Looks up a member's rank by name, or by peer URL if the name is empty.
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

    /// Returns true for an automatically admitted read replica. Manually added learners are not managed.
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
