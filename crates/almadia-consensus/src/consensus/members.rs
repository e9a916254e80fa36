//! Reads and changes the membership.

use super::Consensus;
use crate::change::{self, AppliedMembership, ChangeError, MemberChange, MembershipView};
use crate::membership::{self, ClusterMember};
use crate::raft::to_position;
use almadia_command::planted::Mutant;
use almadia_command::{Author, Cause, LogIndex, MemberId};
use bytes::Bytes;
use futures_util::FutureExt;

impl Consensus {
    /// Returns the members in the latest membership entry.
    pub fn members(&self) -> Vec<ClusterMember> {
        self.handle.members()
    }

    /// Returns the current membership. Replication progress is available only on the leader.
    pub fn membership_view(&self) -> MembershipView {
        change::membership_view(&self.handle)
    }

    /// Applies a change if the membership still matches `seen` and this member is still the leader of that term.
    /// Returns the index of the entry once it is committed and applied locally.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change_members(
        &self,
        seen: &MembershipView,
        change: MemberChange,
    ) -> Result<LogIndex, ChangeError> {
        let author = Author::from(Cause::Cluster).encode_bytes();
        self.change_members_by(author, seen, change).await
    }

    /// Like `change_members`, but the journal attributes the change to an encoded [`Author`].
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change_members_by(
        &self,
        author: Bytes,
        seen: &MembershipView,
        change: MemberChange,
    ) -> Result<LogIndex, ChangeError> {
        if let (MemberChange::GiveVote(id), Some(witness)) = (&change, &self.witness)
            && witness.delays_promotion_of(*id)
        {
            return Err(ChangeError::Again("the member has not recovered yet".to_owned()));
        }
        let lock = &self.versions.changing;
        // Boxed, because openraft's future is deeply nested.
        change::propose(&self.handle, self.saved_term(), lock, author, seen, change)
            .boxed()
            .await
    }

    /// Returns the members of the last applied membership, or of the latest one in the log if none is applied.
    pub fn applied_members(&self) -> Vec<ClusterMember> {
        let applied = self.applied_membership();
        applied.map_or_else(|| self.handle.members(), |applied| applied.members)
    }

    /// Returns the last applied membership entry, if any.
    pub fn applied_membership(&self) -> Option<AppliedMembership> {
        let stored = membership::decode_stored(self.handle.view().membership());
        // The store has checked these bytes, and this release wrote them.
        let stored = stored.expect("a membership that was applied can be read");
        Some(AppliedMembership {
            index: to_position(Some(stored.log_id().as_ref()?)).0,
            is_joint: stored.membership().get_joint_config().len() > 1,
            members: membership::list(stored.membership()),
        })
    }

    /// Returns whether `id` is a voter in the applied membership (in both configurations during joint consensus).
    pub fn is_full_voter(&self, id: MemberId) -> bool {
        membership::decode_stored(self.handle.view().membership()).is_ok_and(|stored| {
            let configs = stored.membership().get_joint_config();
            !configs.is_empty() && configs.iter().all(|voters| voters.contains(&id.0))
        })
    }

    /// Returns whether the applied entries have removed member `id`.
    pub fn is_removed(&self, id: MemberId) -> bool {
        !Mutant::RemovedNotTold.is_planted()
            && membership::lists_as_removed(self.handle.view().membership(), id)
    }
}
