//! Adds, removes, promotes, updates and admits members.
//!
//! The membership entry in the log is the single source of truth. Any member accepts a change request and forwards it
//! to the leader, which validates changes ([`rules`], pure) and applies them one at a time ([`change_service`]). Each
//! member keeps its own attributes up to date, and the leader promotes pending voters ([`maintenance`]). See
//! `docs/internals/membership.md`.

mod admission;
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

pub(crate) use admission::BY_HAND;
pub use history::MembershipEvent;
pub use request::ChangeRules;

#[doc(hidden)]
pub use crate::released::membership::*;

use crate::leader::{LeaderRequest, LeaderRequestError, LeaderRequestKind, LeaderResponseKind};
use crate::member::{Member, ReadError};
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::{ClusterMember, PeerAddress};
use bytes::Bytes;
use request::{Add, Change, ChangeOutcome, ChangeRequest, CompletedChange, Update};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

#[doc(hidden)]
pub use self::ChangeResult as Changed;

/// Maximum number of attempts to generate an unused member ID.
const DRAWS_MAX: usize = 16;

/// Delay before a leadership transfer is requested again if there is no new leader.
const TRANSFER_AGAIN: Duration = Duration::from_millis(500);

/// Maximum time to wait for a promoted member to apply its promotion.
const PROMOTED_MAX: Duration = Duration::from_secs(1);

/// The reason why a membership change was rejected. The discriminants are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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

/// An error from a membership change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberChangeError {
    /// The leader rejected the change.
    #[error(transparent)]
    Refused(#[from] MembershipRefusal),
    /// No leader was found before the timeout. Nothing was changed.
    #[error("there is no leader")]
    NoLeader,
    /// The request timed out. The change may or may not have been applied.
    #[error("membership change timed out; it may still be applied")]
    TimedOut,
    /// The member is stopping. Nothing was changed.
    #[error("the member is stopping")]
    Stopped,
    /// Too many requests are queued on this member. Nothing was changed.
    #[error("too many pending requests; retry later")]
    Busy,
    /// This member's state has diverged from its peers. Nothing was changed.
    #[error("this member is corrupt and is being repaired")]
    Corrupt,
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
    /// Adds a member at `peer_urls` with a new ID. The member is listed immediately, but becomes a voter only after it
    /// has started and caught up.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<ChangeResult, MemberChangeError> {
        self.add_member_by(Bytes::new(), peer_urls, is_learner).await
    }

    /// Like [`Member::add_member`], with an encoded [`Author`](almadia_command::Author) for the journal.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn add_member_by(
        &self,
        author: Bytes,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<ChangeResult, MemberChangeError> {
        for _ in 0..DRAWS_MAX {
            let add = Add {
                member: self.draw_new_id().0,
                peer_urls: peer_urls.clone(),
                is_learner,
            };
            match self.change_by(author.clone(), Change::Add(add)).await {
                Err(MemberChangeError::Refused(MembershipRefusal::IdTaken)) => {}
                answer => return answer,
            }
        }
        Err(MembershipRefusal::IdTaken.into())
    }

    /// Removes a member. Its ID is never reused.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn remove_member(&self, id: MemberId) -> Result<ChangeResult, MemberChangeError> {
        self.remove_member_by(Bytes::new(), id).await
    }

    /// Like [`Member::remove_member`], with an encoded author for the journal.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn remove_member_by(
        &self,
        author: Bytes,
        id: MemberId,
    ) -> Result<ChangeResult, MemberChangeError> {
        self.seen(id).await?;
        if id != self.id() {
            return self.change_by(author, Change::Remove(id.0)).await;
        }
        // A removed member receives nothing any more, not even its removal.
        self.ask_for(author, Change::Remove(id.0)).await?;
        let members = self.members().into_iter().filter(|one| one.id != id).collect();
        self.note_removed();
        Ok(ChangeResult { member: id, members })
    }

    /// Updates only the peer URLs of a member.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<ChangeResult, MemberChangeError> {
        self.update_member_by(Bytes::new(), id, peer_urls).await
    }

    /// Like [`Member::update_member`], with an encoded author for the journal.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn update_member_by(
        &self,
        author: Bytes,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<ChangeResult, MemberChangeError> {
        let member = id.0;
        self.change_by(author, Change::Update(Update { member, peer_urls }))
            .await
    }

    /// Promotes a learner that has caught up to voter.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn promote_member(&self, id: MemberId) -> Result<ChangeResult, MemberChangeError> {
        self.promote_member_by(Bytes::new(), id).await
    }

    /// Like [`Member::promote_member`], with an encoded author for the journal.
    ///
    /// # Errors
    /// [`MemberChangeError`].
    pub async fn promote_member_by(
        &self,
        author: Bytes,
        id: MemberId,
    ) -> Result<ChangeResult, MemberChangeError> {
        if !self.seen(id).await?.is_learner {
            return Err(MembershipRefusal::NotLearner.into());
        }
        let done = self.ask_for(author, Change::Promote(id.0)).await?;
        let changed = self.see(&done).await?;
        // Clients may use the member immediately, but it rejects them as a learner until it has applied this entry.
        let knows = self.has_applied(id, LogIndex(done.index));
        // The promotion has succeeded even if this wait times out.
        let _ = timeout(PROMOTED_MAX, knows).await;
        Ok(changed)
    }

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

    /// Looks up a member in a membership that is at least as recent as this call.
    async fn seen(&self, id: MemberId) -> Result<ClusterMember, MemberChangeError> {
        self.read_barrier().await?;
        let seen = self.members().into_iter().find(|member| member.id == id);
        seen.ok_or(MembershipRefusal::MemberNotFound.into())
    }

    /// Requests a change from the leader, and waits until it is applied locally.
    async fn change(&self, change: Change) -> Result<ChangeResult, MemberChangeError> {
        self.change_by(Bytes::new(), change).await
    }

    async fn change_by(&self, author: Bytes, change: Change) -> Result<ChangeResult, MemberChangeError> {
        let done = self.ask_for(author, change).await?;
        self.see(&done).await
    }

    /// Waits until a change is applied locally.
    async fn see(&self, done: &CompletedChange) -> Result<ChangeResult, MemberChangeError> {
        let applied = timeout(
            self.request_limit(),
            self.inner.reads.applied(LogIndex(done.index)),
        )
        .await;
        match applied {
            Ok(true) => Ok(ChangeResult {
                member: MemberId(done.member),
                members: self.members(),
            }),
            // The leader has made the change; this member stops, or does not apply it in time.
            Ok(false) | Err(_) => Err(MemberChangeError::TimedOut),
        }
    }

    /// Requests a change from the leader.
    async fn ask_for(&self, author: Bytes, change: Change) -> Result<CompletedChange, MemberChangeError> {
        let request = ChangeRequest {
            author,
            ..ChangeRequest::new(change, self.change_rules())
        };
        let question = LeaderRequest::from(LeaderRequestKind::Membership(request));
        let answer = self.ask_leader(question).await?;
        let outcome = match answer.kind {
            Some(LeaderResponseKind::Membership(answer)) => answer.outcome,
            _ => None,
        };
        match outcome {
            Some(ChangeOutcome::Done(done)) => Ok(done),
            // Only join and leave requests get this response.
            Some(ChangeOutcome::Waits(_)) => Err(MemberChangeError::TimedOut),
            Some(ChangeOutcome::Refused(number)) => match MembershipRefusal::from_number(number) {
                Some(refusal) => Err(refusal.into()),
                // A newer release rejected the change for an unknown reason.
                None => Err(MemberChangeError::TimedOut),
            },
            None => Err(MemberChangeError::TimedOut),
        }
    }
}

impl From<LeaderRequestError> for MemberChangeError {
    fn from(error: LeaderRequestError) -> Self {
        match error {
            LeaderRequestError::NoLeader => Self::NoLeader,
            LeaderRequestError::TimedOut => Self::TimedOut,
            LeaderRequestError::Stopped => Self::Stopped,
        }
    }
}

impl From<ReadError> for MemberChangeError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Busy => Self::Busy,
            ReadError::NoLeader => Self::NoLeader,
            ReadError::TimedOut => Self::TimedOut,
            ReadError::Stopped => Self::Stopped,
            ReadError::Corrupt => Self::Corrupt,
        }
    }
}
