//! Lets a follower commit an entry that it and the leader have synced.
//!
//! Of three voters, those two are a majority, so the follower need not wait for the leader to learn that. `leader.rs`
//! announces the leader's synced position, and `follower.rs` commits. A client can then see an entry before the leader
//! has committed it, so reads and lease renewals must cover the [`Announcement`].
//! `docs/internals/follower-commit.md` has the argument.

mod follower;
mod leader;
mod lease_entries;

pub(crate) use follower::FollowerCommit;
pub(crate) use leader::Announcer;

use crate::raft::{RaftLogId, RaftStoredMembership, to_position};
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use lease_entries::LeaseEntries;
use std::sync::Arc;
use tokio::time::Instant;

/// The position up to which the leader lets its followers commit.
#[derive(Clone, Debug)]
pub(crate) struct Announcement {
    /// An entry of the leader's term that the leader has synced.
    pub(crate) synced: RaftLogId,
    pub(crate) leases: Arc<LeaseEntries>,
    pub(crate) membership: Arc<RaftStoredMembership>,
    /// When the leader should have committed `synced`.
    due_at: Instant,
    /// The same for an earlier announcement, which was uncommitted when this one was made.
    earlier: Option<(LogIndex, Instant)>,
}

impl Announcement {
    pub(crate) fn index(&self) -> LogIndex {
        to_position(Some(&self.synced)).0
    }

    pub(crate) fn term(&self) -> Term {
        to_position(Some(&self.synced)).1
    }

    pub(crate) fn is_for(&self, peer: MemberId) -> bool {
        self.membership.voter_ids().any(|id| id == peer.0) || Mutant::AnnouncedToLearner.is_planted()
    }

    /// Whether the followers have failed to acknowledge an announced entry in time. Reads should not wait for it then.
    pub(crate) fn is_overdue(&self, committed: LogIndex) -> bool {
        self.oldest_after(committed)
            .is_some_and(|(_, due_at)| due_at < Instant::now())
    }

    fn oldest_after(&self, committed: LogIndex) -> Option<(LogIndex, Instant)> {
        let mut deadlines = self.earlier.into_iter().chain([(self.index(), self.due_at)]);
        deadlines.find(|(index, _)| *index > committed)
    }
}
