//! Handles a follower that has lost acknowledged entries, because its disk was rolled back.
//!
//! Only the leader knows what a follower has acknowledged. It stops counting the follower for those entries, sends them
//! again, and tells the follower in each heartbeat. Until its log is repaired, the follower votes as if it still had them.

use crate::raft::{RaftLogId, to_position};
use almadia_command::{MemberId, Term};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// Tracks log rollbacks, both of followers and of this member.
#[derive(Debug, Default)]
pub(crate) struct RollbackTracker(Mutex<RollbackState>);

#[derive(Debug, Default)]
struct RollbackState {
    peers: BTreeMap<MemberId, Acknowledgement>,
    /// The last entry that this member acknowledged and then lost. Ignored once the log has caught up.
    lost: Option<RaftLogId>,
}

/// The last entry that a peer has acknowledged to this member as leader of `term`. Another leader may replace it.
#[derive(Debug, Default)]
struct Acknowledgement {
    term: Term,
    last: Option<RaftLogId>,
    is_loss_logged: bool,
}

impl RollbackTracker {
    /// Records an acknowledgement, and returns the peer's highest one in this term.
    pub(crate) fn record_acknowledged(
        &self,
        peer: MemberId,
        term: Term,
        last: Option<RaftLogId>,
    ) -> Option<RaftLogId> {
        let mut state = self.state();
        let known = state.peers.entry(peer).or_default();
        if (term, last) > (known.term, known.last) {
            *known = Acknowledgement {
                term,
                last,
                is_loss_logged: false,
            };
        }
        known.last.filter(|_| known.term == term)
    }

    /// Records that a peer lacks an entry, which is normal unless it has acknowledged the entry.
    pub(crate) fn record_conflict(&self, peer: MemberId, term: Term, missing: RaftLogId) {
        if let Some(known) = self.state().peers.get_mut(&peer)
            && known.term == term
            && Some(missing) <= known.last
            && !std::mem::replace(&mut known.is_loss_logged, true)
        {
            tracing::error!(
                peer_id = %peer,
                acknowledged_index = %to_position(known.last.as_ref()).0,
                "a peer has lost log entries that it had acknowledged; sending them again. Its data directory was rolled \
                 back to an older copy, or its disk ignores syncs"
            );
        }
    }

    /// Records that this member's log ends before an entry that it has acknowledged.
    pub(crate) fn record_loss(&self, acknowledged: Option<RaftLogId>) {
        let mut state = self.state();
        if acknowledged > state.lost {
            state.lost = acknowledged;
            tracing::error!(
                acknowledged_index = %to_position(acknowledged.as_ref()).0,
                "this member has lost log entries that it had acknowledged: its data directory was rolled back to an older \
                 copy, or its disk ignores syncs. If it does not catch up from the leader, replace the member"
            );
        }
    }

    /// Checks that this member may vote for a candidate, possibly itself, whose log ends at `last`.
    pub(crate) fn check_candidate(&self, last: Option<RaftLogId>) -> Result<(), &'static str> {
        match last >= self.state().lost {
            true => Ok(()),
            false => Err("the candidate lacks entries that the voter has acknowledged and lost"),
        }
    }

    fn state(&self) -> MutexGuard<'_, RollbackState> {
        self.0.lock().expect("no panic while the state is locked")
    }
}
