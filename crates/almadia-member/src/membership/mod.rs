//! Adds, removes, promotes, updates and admits members.
//!
//! The membership entry in the log is the single source of truth. Any member accepts a change request and forwards it
//! to the leader, which validates changes ([`rules`], pure) and applies them one at a time ([`change_service`]). Each
//! member keeps its own attributes up to date, and the leader promotes pending voters ([`maintenance`]). See
//! `docs/internals/membership.md`.

mod admission;
pub(crate) mod change_client;
pub(crate) mod change_service;
mod drain;
mod history;
pub(crate) mod maintenance;
pub(crate) mod own;
pub(crate) mod read_replica;
pub mod reconcile;
pub mod removal_check;
pub(crate) mod request;
mod rules;

pub use crate::released::member_changes::MemberChangeError;
pub use history::MembershipEvent;
pub use request::ChangeRules;

#[doc(hidden)]
pub use crate::released::membership::*;

use crate::member::Member;
use almadia_command::MemberId;
use almadia_consensus::{ClusterMember, PeerAddress};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

#[doc(hidden)]
pub use self::ChangeResult as Changed;

/// Delay before a leadership transfer is requested again if there is no new leader.
const TRANSFER_AGAIN: Duration = Duration::from_millis(500);

/// The reason why a membership change was rejected. The discriminants are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[repr(u32)]
pub enum MembershipRefusal {
    /// The member does not exist or was removed.
    #[error("member not found")]
    MemberNotFound = 1,
    /// The generated member ID is or was used by another member.
    #[error("member ID is already in use")]
    IdTaken = 2,
    /// Another member already uses one of the peer URLs.
    #[error("peer URL is already in use by another member")]
    PeerUrlTaken = 3,
    /// The started members would not form a majority.
    #[error("the change would leave too few started members for a quorum")]
    NotEnoughStarted = 4,
    /// Some voters are unreachable, so the change would endanger the quorum.
    #[error("the cluster is unhealthy: some voting members are unreachable")]
    Unhealthy = 5,
    /// The cluster already has the maximum number of learners.
    #[error("the maximum number of learners has been reached")]
    TooManyLearners = 6,
    /// Only a learner can be promoted.
    #[error("only a learner can be promoted")]
    NotLearner = 7,
    /// The learner has not caught up.
    #[error("the learner has not caught up with the leader yet; retry later")]
    LearnerNotReady = 8,
}

impl MembershipRefusal {
    const ALL: [Self; 8] = [
        Self::MemberNotFound,
        Self::IdTaken,
        Self::PeerUrlTaken,
        Self::NotEnoughStarted,
        Self::Unhealthy,
        Self::TooManyLearners,
        Self::NotLearner,
        Self::LearnerNotReady,
    ];

    fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|refusal| *refusal as u32 == number)
    }
}

/// An error from a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveLeaderError {
    /// This member is not the leader.
    #[error("this member is not the leader; send the request to the leader")]
    NotLeader,
    /// The transferee is not a voting member.
    #[error("the transferee is not a voting member")]
    BadTransferee,
    /// The transferee did not become leader before the timeout.
    #[error("leadership transfer timed out")]
    TimedOut,
    /// The member is stopping, so the transfer was not requested.
    #[error("the member is stopping")]
    Stopped,
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeResult {
    /// The member that was changed.
    pub member: MemberId,
    /// The member list after the change.
    pub members: Vec<ClusterMember>,
}

impl Member {
    /// Transfers leadership to `to` and waits for the transfer to complete. Must be called on the leader.
    ///
    /// # Errors
    /// [`MoveLeaderError`].
    pub async fn move_leader(&self, to: MemberId) -> Result<(), MoveLeaderError> {
        let consensus = self.consensus();
        let mut standing = consensus.standing();
        if !standing.borrow_and_update().leading {
            return Err(MoveLeaderError::NotLeader);
        }
        let is_voter_in =
            |members: Vec<ClusterMember>| members.iter().any(|member| member.id == to && member.votes);
        if !is_voter_in(consensus.applied_members()) {
            return Err(MoveLeaderError::BadTransferee);
        }
        let moved = async {
            let mut ends = MoveLeaderError::Stopped;
            loop {
                let now = *standing.borrow_and_update();
                if now.leader == Some(to) {
                    return Ok(());
                }
                if now.leading {
                    consensus.wait_for_successor(to).await;
                    if !is_voter_in(consensus.members()) {
                        return Err(MoveLeaderError::BadTransferee);
                    }
                    let asked = consensus.transfer_to(to).await;
                    asked.map_err(|_| ends)?;
                    ends = MoveLeaderError::TimedOut;
                }
                if let Ok(Err(_)) = timeout(TRANSFER_AGAIN, standing.changed()).await {
                    return Err(ends);
                }
            }
        };
        let moved = timeout(self.request_limit(), moved).await;
        moved.unwrap_or(Err(MoveLeaderError::TimedOut))
    }

    /// Returns all members in the locally applied membership.
    pub fn members(&self) -> Vec<ClusterMember> {
        self.consensus().applied_members()
    }

    /// Returns a member's peer URLs from the latest membership entry. The applied one may be stale after a restart.
    pub fn registered_peer_urls(&self, id: MemberId) -> Vec<String> {
        let found = self.consensus().members().into_iter().find(|one| one.id == id);
        found.map(|one| one.info.peer_urls).unwrap_or_default()
    }

    /// Returns the peers that this member may need after a leader change: all for a voter, and otherwise the voters.
    pub fn failover_peers(&self) -> Vec<PeerAddress> {
        let members = self.consensus().members();
        let votes = members.iter().any(|one| one.id == self.id() && one.votes);
        let peers = members
            .iter()
            .filter(|one| one.id != self.id() && (votes || one.votes));
        peers.map(crate::overview::address_of).collect()
    }

    /// Returns true if the ID belongs to a removed member.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.consensus().is_removed(id)
    }

    /// Like [`Member::is_removed`], as a closure that does not keep the member alive. Used by its peer connections.
    pub fn knows_removed(&self) -> impl Fn(MemberId) -> bool + Send + Sync + 'static {
        let inner = Arc::downgrade(&self.inner);
        move |id| {
            inner
                .upgrade()
                .is_some_and(|inner| inner.consensus.is_removed(id))
        }
    }
}
