//! Decides whether to delay a commit index so that it piggybacks on later entries.
//!
//! An empty batch costs two frames and two wake-ups. It is delayed only while new entries closely follow each commit,
//! and never if it commits the follower's own proposal or a membership. The delay can affect reads on the follower.

use crate::raft::{Payload, RaftEntry, RaftLogId, TypeConfig};
use almadia_command::MemberId;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum delay, which tokio rounds up to the next millisecond. It also delays watch events on the follower.
pub(super) const COMMIT_DELAY_MAX: Duration = Duration::from_millis(1);

/// Commit delay state for one follower's stream.
pub(super) struct CommitDelay {
    follower: MemberId,
    /// The last entry whose commit the follower is waiting for. Cleared once that commit index is sent.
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

    /// Returns the send deadline for a batch, or `None` to send it immediately. Call it for each batch in order.
    pub(super) fn until(
        &mut self,
        batch: &AppendEntriesRequest<TypeConfig>,
        now: Instant,
    ) -> Option<Instant> {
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
