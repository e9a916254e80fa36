//! Lets a leader answer reads for a while without asking a majority again.
//!
//! A follower that has heard a leader grants no vote to another member for one lease (the longest election timeout). So a leader
//! that a majority answered knows, for as long after it *asked* them, that no other member leads. It uses half of that: the
//! clocks of two members may differ in speed by a factor of two. Three things could break the promise, and each is seen to here:
//!
//! - A leader that hands over allows the election itself: from its first message about that on, it uses no lease in that term.
//! - A member that restarts has forgotten which leader it heard, and when: it delays votes for one lease
//!   ([`RestartVoteDelay`](crate::elections::RestartVoteDelay)).
//! - Other members, and their clients, may learn that an entry is committed before this one has applied it: the highest position
//!   that was ever sent is kept ([`Said`]), and a reader that relies on the lease must have applied that far.
//!
//! No decision of openraft depends on it. `docs/internals/leases.md` has the argument in full.

use crate::raft::{MetricsReceiver, Raft, Types, to_position};
use almadia_command::planted::{Bug, planted};
use almadia_command::{LogIndex, MemberId, Term};
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The part of a lease that a leader uses.
const USED_SHARE: u32 = 2;

/// How much later than it was sent openraft may date the batch that a follower has answered: see `outbound/append.rs`. The leader gives up
/// as much of its part.
pub fn postdating_max(election_max: Duration) -> Duration {
    election_max / 20
}

/// Certainty about leading, at the moment it was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leads {
    /// In this term; no member led a later one.
    pub term: Term,
    /// Once this position is applied here, so is everything that any client got an acknowledgement for.
    pub committed: LogIndex,
}

/// The positions that this member has sent to its peers.
#[derive(Clone, Debug, Default)]
pub struct Said(Arc<SaidInner>);

#[derive(Debug, Default)]
struct SaidInner {
    committed: AtomicU64,
    handed_over: AtomicU64,
    /// For a planted bug: when the last answer came, whatever it was an answer to.
    answered: Mutex<Option<Instant>>,
}

impl Said {
    /// Call it before a peer learns that everything up to `index` is committed.
    pub fn committed(&self, index: LogIndex) {
        self.0.committed.fetch_max(index.0, Ordering::SeqCst);
    }

    /// The highest commit index that a peer may have learnt from this member.
    pub fn highest_committed(&self) -> LogIndex {
        LogIndex(self.0.committed.load(Ordering::SeqCst))
    }

    /// A planted bug takes every answer for one to what was asked just now.
    pub fn answered(&self) {
        *self.0.answered.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Call it before a peer is asked to take over from the leader of `term`.
    pub fn hands_over(&self, term: Term) {
        self.0.handed_over.fetch_max(term.0, Ordering::SeqCst);
    }

    /// Whether a peer was asked to take over from the leader of `term`.
    pub fn has_handed_over(&self, term: Term) -> bool {
        self.0.handed_over.load(Ordering::SeqCst) >= term.0
    }
}

/// Reads openraft's metrics and sends nothing. Cheap to clone.
#[derive(Clone)]
pub struct LeaderLease {
    own: MemberId,
    metrics: MetricsReceiver,
    said: Said,
    span: Duration,
}

impl LeaderLease {
    /// `election_max` is the lease that followers grant.
    pub fn new(own: MemberId, raft: &Raft, said: Said, election_max: Duration) -> Self {
        Self {
            own,
            metrics: raft.metrics(),
            said,
            span: election_max / USED_SHARE - postdating_max(election_max),
        }
    }

    /// A planted bug: an answer came a moment ago.
    fn is_fooled(&self) -> bool {
        if !planted(Bug::OldAnswerCounted) {
            return false;
        }
        let answered = *self
            .said
            .0
            .answered
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        answered.is_some_and(|at| Instant::now() < at + self.span)
    }

    /// Certainty that this member leads now; none when it must ask a majority first. What is seen here may be a little
    /// old: a majority's answer then is older, too, and never worth more.
    pub fn leads(&self) -> Option<Leads> {
        let term = {
            let metrics = self.metrics.borrow_watched();
            let acked = **metrics.last_quorum_acked.as_ref()?;
            let leads = metrics.state.is_leader()
                && metrics.current_leader == Some(self.own.0)
                && (Types::now() < acked + self.span || self.is_fooled());
            let term = Term(metrics.vote.leader_id.term);
            // With an entry of its own committed it knows of all that earlier leaders committed.
            if !leads || to_position(metrics.local_committed.as_ref()).1 != term {
                return None;
            }
            term
        };
        // After the look at the time: a later transfer does not concern earlier requests.
        if self.said.has_handed_over(term) {
            return None;
        }
        let committed = self.said.highest_committed();
        Some(Leads { term, committed })
    }
}
