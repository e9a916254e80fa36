//! Adapts the released methods and errors of membership changes to [`change_membership`].

use crate::internal::{MembershipChange, RequestError, change_membership};
use crate::{ChangeResult, LeaderRequestError, Member, MembershipRefusal, ReadError};
use almadia_command::MemberId;
use bytes::Bytes;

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

impl From<RequestError> for MemberChangeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Membership(refusal) => Self::Refused(refusal),
            RequestError::HistoryNotCopied => Self::Refused(MembershipRefusal::Unhealthy),
            RequestError::NoLeader => Self::NoLeader,
            RequestError::Stopped => Self::Stopped,
            RequestError::Busy => Self::Busy,
            RequestError::Corrupt => Self::Corrupt,
            // That includes a denied permission, for which this type has no variant.
            _ => Self::TimedOut,
        }
    }
}

impl From<MemberChangeError> for RequestError {
    fn from(error: MemberChangeError) -> Self {
        match error {
            MemberChangeError::Refused(refusal) => Self::Membership(refusal),
            MemberChangeError::NoLeader => Self::NoLeader,
            MemberChangeError::Stopped => Self::Stopped,
            MemberChangeError::Busy => Self::Busy,
            MemberChangeError::Corrupt => Self::Corrupt,
            MemberChangeError::TimedOut => Self::TimedOut,
        }
    }
}

impl From<LeaderRequestError> for MemberChangeError {
    fn from(error: LeaderRequestError) -> Self {
        RequestError::from(error).into()
    }
}

impl From<ReadError> for MemberChangeError {
    fn from(error: ReadError) -> Self {
        RequestError::from(error).into()
    }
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
        Ok(change_membership(
            self,
            author,
            MembershipChange::Add {
                peer_urls,
                is_learner,
            },
        )
        .await?)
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
        Ok(change_membership(self, author, MembershipChange::Remove(id)).await?)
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
        Ok(change_membership(self, author, MembershipChange::Update(id, peer_urls)).await?)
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
        Ok(change_membership(self, author, MembershipChange::Promote(id)).await?)
    }
}
