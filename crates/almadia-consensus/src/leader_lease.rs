//! Implements the leader lease, which allows linearizable reads without a quorum round trip.
//!
//! A follower that has received a heartbeat grants no vote to another member for one lease (the longest election timeout). So once a
//! majority has responded to a heartbeat, no other member can lead for one lease after it was *sent*. The leader uses half of that
//! time: the clocks of two members may differ in speed by a factor of two. Three cases need care:
//!
//! - A leader that transfers its leadership allows the election itself: after its first transfer request it uses no lease in that term.
//! - A member that restarts has forgotten its last heartbeat: it delays votes for one lease
//!   ([`RestartVoteDelay`](crate::elections::RestartVoteDelay)).
//! - Other members, and their clients, may learn that an entry is committed before this one has applied it: the highest position
//!   that was ever sent is kept ([`SentLeaderState`]), and a reader that relies on the lease must have applied that far.
//!
//! The lease is never extended for slow disks or links: it starts at the heartbeat's send time, however late the reply.
//!
//! No decision of openraft depends on it. `docs/internals/leases.md` has the full safety argument.

use crate::follower_commit::Announcement;
use crate::liveness::Liveness;
use crate::raft::{MetricsReceiver, to_position};
use crate::saved_term::SavedTerm;
use crate::state_machine::Raft;
use almadia_command::planted::Mutant;
use almadia_command::{LeaseId, LogIndex, MemberId, Term};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// Safety factor for clock drift: the leader relies on the lease duration divided by this value.
const LEASE_DIVISOR: u32 = 2;

/// Proof that this member was the leader at the moment of the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipProof {
    /// The leader's term. No later term had a leader.
    pub term: Term,
    /// An index that covers every acknowledged write. Reads must wait until it is applied.
    pub committed: LogIndex,
}

/// The highest commit index, the last announcement and the last leadership transfer that this member has sent to its peers.
#[derive(Clone, Debug, Default)]
pub struct SentLeaderState(Arc<SentLeaderStateInner>);

#[derive(Debug, Default)]
struct SentLeaderStateInner {
    committed: AtomicU64,
    transfer_term: AtomicU64,
    announcement: watch::Sender<Option<Announcement>>,
}

impl SentLeaderState {
    /// Records a commit index. Must be called before it is sent to a peer.
    pub fn record_commit(&self, index: LogIndex) {
        self.0.committed.fetch_max(index.0, Ordering::SeqCst);
    }

    /// The highest commit index that a peer may have learnt from this member.
    pub fn commit_index(&self) -> LogIndex {
        LogIndex(self.0.committed.load(Ordering::SeqCst))
    }

    /// Records an announcement, and thereby lets the append streams send it.
    pub(crate) fn announce(&self, announcement: Announcement) {
        self.0.announcement.send_replace(Some(announcement));
    }

    pub(crate) fn announcements(&self) -> watch::Receiver<Option<Announcement>> {
        self.0.announcement.subscribe()
    }

    /// The last announcement in `term`. The entry of an earlier one may have been truncated.
    pub(crate) fn announcement(&self, term: Term) -> Option<Announcement> {
        let last = self.0.announcement.borrow();
        last.as_ref().filter(|last| last.term() == term).cloned()
    }

    /// Records a leadership transfer in `term`. Must be called before the request is sent.
    pub fn record_transfer(&self, term: Term) {
        self.0.transfer_term.fetch_max(term.0, Ordering::SeqCst);
    }

    /// Whether a peer was asked to take over from the leader of `term`.
    pub fn has_transferred(&self, term: Term) -> bool {
        self.0.transfer_term.load(Ordering::SeqCst) >= term.0
    }
}

/// Checks the leader lease from openraft's metrics, without sending messages. Cheap to clone.
#[derive(Clone)]
pub struct LeaderLease {
    own: MemberId,
    metrics: MetricsReceiver,
    pub(crate) announced: SentLeaderState,
    saved_term: SavedTerm,
    liveness: Arc<Liveness>,
}

impl LeaderLease {
    /// Creates the lease checker for this member.
    pub fn new(
        own: MemberId,
        raft: &Raft,
        announced: SentLeaderState,
        saved_term: SavedTerm,
        liveness: Arc<Liveness>,
    ) -> Self {
        Self {
            own,
            metrics: raft.metrics(),
            announced,
            saved_term,
            liveness,
        }
    }

    /// Returns proof of leadership, or `None` if a majority must be contacted first. The state read here may be
    /// slightly stale, which can only shorten the lease.
    pub fn leads(&self) -> Option<LeadershipProof> {
        self.proof(Announcement::index)
    }

    /// Like [`LeaderLease::leads`], but the index covers only the writes that affect these leases, or any lease.
    pub fn leads_for_renewals(&self, leases: Option<&[LeaseId]>) -> Option<LeadershipProof> {
        self.proof(|last| match Mutant::RenewalIgnoresAnnouncement.is_planted() {
            true => LogIndex(0),
            false => last.leases.index_for(leases),
        })
    }

    fn proof(&self, announced_index: impl Fn(&Announcement) -> LogIndex) -> Option<LeadershipProof> {
        let term = {
            let metrics = self.metrics.borrow_watched();
            let term = Term(metrics.vote.leader_id.term);
            let leads = metrics.state.is_leader() && metrics.current_leader == Some(self.own.0);
            // A leader knows all earlier commits only once it has committed an entry of its own term.
            if !leads || to_position(metrics.local_committed.as_ref()).1 != term {
                return None;
            }
            let voters = metrics.membership_config.membership().get_joint_config();
            let (contacts, span) = (&self.liveness.contacts, self.liveness.lease / LEASE_DIVISOR);
            contacts
                .confirmed_since(voters, (self.own.0, term), span)
                .then_some(term)?
        };
        // Checked after the clock was read: a later transfer or vote does not affect earlier requests.
        if self.announced.has_transferred(term) || self.saved_term.get() != term {
            return None;
        }
        let announced = self
            .announced
            .announcement(term)
            .map(|last| announced_index(&last));
        let committed = self.announced.commit_index().max(announced.unwrap_or_default());
        Some(LeadershipProof { term, committed })
    }
}
