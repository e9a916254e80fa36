//! Decides whether to delay a commit index so that it piggybacks on later entries.
//!
//! A batch without entries costs two frames and two wake-ups. It is delayed only while entries follow each commit
//! closely, and never when it commits the follower's own proposal or a membership. A read on the follower may wait for
//! it.

use crate::raft::{Payload, RaftEntry, RaftLogId, Types};
use almadia_command::MemberId;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait, before tokio rounds it up to its next millisecond. Watchers on the follower wait as long.
pub(super) const COMMIT_DELAY_MAX: Duration = Duration::from_millis(1);

/// Commit delay state for one follower's stream.
pub(super) struct CommitDelay {
    follower: MemberId,
    /// The last entry that the follower awaits, until it was sent a commit index that covers the entry.
    awaited: Option<RaftLogId>,
    /// Arrival time of the first empty batch since the last batch with entries.
    committed_at: Option<Instant>,
    /// Entries followed the previous commit within [`COMMIT_DELAY_MAX`].
    is_busy: bool,
}

impl CommitDelay {
    pub(super) fn new(follower: MemberId) -> Self {
        Self {
            follower,
            awaited: None,
            committed_at: None,
            is_busy: false,
        }
    }

    /// Takes each batch in order, and returns how long it may wait; `None` if it must be sent now.
    pub(super) fn until(&mut self, batch: &AppendEntriesRequest<Types>, now: Instant) -> Option<Instant> {
        let is_awaited = self.awaited.is_some();
        if let Some(entry) = batch.entries.iter().rfind(|entry| self.awaits(entry)) {
            self.awaited = Some(entry.log_id);
        }
        self.awaited.take_if(|entry| Some(*entry) <= batch.leader_commit);
        if !batch.entries.is_empty() {
            if let Some(at) = self.committed_at.take() {
                self.is_busy = now <= at + COMMIT_DELAY_MAX;
            }
            return None;
        }
        let at = *self.committed_at.get_or_insert(now);
        (self.is_busy && !is_awaited).then_some(at + COMMIT_DELAY_MAX)
    }

    fn awaits(&self, entry: &RaftEntry) -> bool {
        match &entry.payload {
            EntryPayload::Normal(Payload(proposal)) => proposal.origin() == self.follower,
            EntryPayload::Blank | EntryPayload::Membership(_) => true,
        }
    }
}
