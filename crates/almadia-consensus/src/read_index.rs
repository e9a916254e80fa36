//! Confirms that no leader of a later term existed when a read began.
//!
//! A leader of a later term needs the votes of a majority, and each voter saves that term before it votes. So it is enough that a majority
//! still has this leader's term at some moment after the read began. The leader is one of them; a follower that forwards the read is
//! another. The leader queries only as many voters as are missing (`read_rounds.rs`), and they respond from their saved term
//! (`saved_term.rs`). No clock is involved.
//!
//! The index also covers what the followers may have committed by themselves (`follower_commit/`).
//!
//! Confirmation rounds run on the caller's runtime and use dedicated connections. Each connection is driven by the
//! runtime that first used it, which in a three-member cluster is the client runtime.

use crate::error::{ReadIndexError, ended};
use crate::follower_commit::Announcement;
use crate::leader_lease::SentLeaderState;
use crate::liveness;
use crate::outbound::ControlLinks;
use crate::raft::{RaftStoredMembership, to_index, to_position};
use crate::raft_handle::RaftHandle;
use crate::read_rounds::ReadRounds;
use crate::saved_term::SavedTerm;
use crate::wire::WireVote;
use crate::wire::control::{RequestKind, ResponseKind, WireHeartbeat, WireHeartbeatResponse};
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Term};
use futures_util::future::join_all;
use openraft::LinearizerOption;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Serves read index requests on the leader.
pub(crate) struct ReadIndexService {
    handle: RaftHandle,
    saved_term: SavedTerm,
    announced: SentLeaderState,
    read_links: ControlLinks,
    rounds: ReadRounds,
}

impl ReadIndexService {
    pub(crate) fn new(
        handle: RaftHandle,
        saved_term: SavedTerm,
        announced: SentLeaderState,
        read_links: ControlLinks,
    ) -> Self {
        Self {
            handle,
            saved_term,
            announced,
            read_links,
            rounds: ReadRounds::default(),
        }
    }

    pub(crate) async fn read_index_for(
        &self,
        member: MemberId,
        term: Term,
    ) -> Result<LogIndex, ReadIndexError> {
        if Mutant::ReadUnconfirmed.is_planted()
            || Mutant::OldAnswerCounted.is_planted() && self.has_majority_ever_responded()
        {
            return Ok(self.handle.progress().committed);
        }
        // Boxed, or the future of every caller would contain this one.
        Box::pin(self.read_index_confirmed(member, term)).await
    }

    /// Returns an index that covers every commit that the leader knows of, and its term. Returns `None` unless a
    /// majority has responded recently and an entry of this term is committed, which proves that the leader knows all
    /// earlier commits.
    fn commit_index_if_quorum_active(&self) -> Option<(LogIndex, Term)> {
        let (committed, term) = {
            let metrics = self.handle.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics
                .state
                .is_leader()
                .then(|| to_position(metrics.local_committed.as_ref()))?
        };
        // The metrics may be older than what was sent or applied.
        let index = committed
            .max(self.announced.commit_index())
            .max(self.handle.view().applied().0);
        let leads = term == self.saved_term.get() && !self.announced.has_transferred(term);
        (leads && self.handle.is_quorum_active(self.handle.election_max())).then_some((index, term))
    }

    /// Waits up to one election timeout for a majority to respond, and returns the commit index and term.
    async fn wait_for_quorum_commit_index(&self) -> Result<(LogIndex, Term), ReadIndexError> {
        // Boxed, because openraft's future is deeply nested.
        match Box::pin(
            self.handle
                .raft
                .get_read_linearizer(LinearizerOption::new(None, true)),
        )
        .await
        {
            Ok(linearizer) => Ok(to_position(Some(linearizer.read_log_id().log_id()))),
            Err(RaftError::APIError(_)) => Err(ReadIndexError::NotLeader),
            Err(RaftError::Fatal(error)) => Err(ended(error).into()),
        }
    }

    /// Returns the leader's membership once openraft's metrics include `index`. It may be one change behind, which is
    /// safe because the majorities of consecutive memberships overlap.
    async fn membership_at(
        &self,
        index: LogIndex,
        term: Term,
    ) -> Result<Arc<RaftStoredMembership>, ReadIndexError> {
        let mut metrics = self.handle.raft.metrics();
        loop {
            {
                let metrics = metrics.borrow_and_update();
                if metrics.vote.leader_id.term > term.0 {
                    return Err(ReadIndexError::NotLeader);
                }
                if metrics.vote.leader_id.term == term.0
                    && metrics.last_log_index.map(to_index) >= Some(index)
                {
                    return Ok(metrics.membership_config.clone());
                }
            }
            metrics.changed().await.map_err(ended)?;
        }
    }

    /// Returns whether a majority has responded at any time in this term. Used only by a planted bug.
    fn has_majority_ever_responded(&self) -> bool {
        let standing = *self.handle.standing.borrow();
        let membership = self
            .handle
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let has_responded = |id| {
            let last = self.handle.liveness.contacts.heartbeat(id, Duration::MAX);
            id == self.handle.own.0 || last.is_some_and(|response| response.term == standing.term)
        };
        standing.leading && liveness::is_majority(membership.membership().get_joint_config(), has_responded)
    }

    async fn read_index_confirmed(
        &self,
        member: MemberId,
        member_term: Term,
    ) -> Result<LogIndex, ReadIndexError> {
        // A leader that has no majority or is transferring its leadership starts no round: a member of an earlier release treats the
        // request as a heartbeat, and would not elect another leader.
        let (index, term) = match self.commit_index_if_quorum_active() {
            Some(committed) => committed,
            None => self.wait_for_quorum_commit_index().await?,
        };
        let announced = self.announced.announcement(term);
        let index = match announced.filter(|_| !Mutant::ReadIgnoresAnnouncement.is_planted()) {
            Some(last) if last.is_overdue(index) => index.max(Box::pin(self.committable(&last)).await),
            Some(last) => index.max(last.index()),
            None => index,
        };
        let membership = self.membership_at(index, term).await?;
        let mut in_term = BTreeSet::from([self.handle.own.0]);
        if member_term == term {
            in_term.insert(member.0);
        }
        let voters = membership.membership().get_joint_config();
        let has_term = |voter| async move { self.query(voter, term, false).await.is_some() };
        match tokio::time::timeout(
            self.handle.election_max() + 2 * self.handle.liveness.round_trip(),
            self.rounds.confirm(voters, in_term, has_term),
        )
        .await
        {
            Ok(true) => Ok(index),
            Ok(false) | Err(_) => Err(ReadIndexError::NotLeader),
        }
    }

    /// Asks the followers how much of an announcement they can have committed, so that reads continue while their
    /// disks hang or are full. One that does not respond may have committed all of it.
    async fn committable(&self, announcement: &Announcement) -> LogIndex {
        let synced_by = async |voter| {
            let query = self.query(voter, announcement.term(), true);
            let limit = self.handle.election_max() / 4 + 2 * self.handle.liveness.round_trip();
            let response = tokio::time::timeout(limit, query).await.ok().flatten();
            let synced = response.and_then(|response| response.synced_index);
            synced.map_or(announcement.index(), LogIndex)
        };
        let followers = announcement
            .membership
            .voter_ids()
            .filter(|id| *id != self.handle.own.0);
        let synced = join_all(followers.map(synced_by)).await.into_iter().max();
        announcement.index().min(synced.unwrap_or_default())
    }

    /// Returns the response of a voter that is still in the leader's term.
    async fn query(&self, voter: u64, term: Term, wants_synced_index: bool) -> Option<WireHeartbeatResponse> {
        let request = RequestKind::Heartbeat(WireHeartbeat {
            vote: WireVote {
                term: term.0,
                member: self.handle.own.0,
                committed: true,
            },
            is_for_read: true,
            wants_synced_index,
            ..WireHeartbeat::default()
        });
        match self.read_links.get(voter)?.send(request).await {
            Ok(ResponseKind::Heartbeat(response)) if response.higher.is_none() => Some(response),
            _ => None,
        }
    }
}
