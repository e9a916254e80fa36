//! Supports the tasks that run on the leader and append control entries.

use crate::consensus::Consensus;
use crate::error::{Ended, ended};
use crate::raft::{CommittedLeader, Payload, RejectionResponder, RejectionSink};
use almadia_command::{Actor, Control, ControlKind, Entry, MemberId, Proposal, Term, Ticket};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Records that an entry was certainly not appended.
#[derive(Debug, Default)]
pub(crate) struct Rejection(AtomicBool);

impl Rejection {
    pub(crate) fn has_happened(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl RejectionSink for Rejection {
    fn refused(&self, _: Ticket) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Consensus {
    /// Waits until this member leads, and returns the term; `None` when consensus has ended.
    pub(crate) async fn next_leadership(&self) -> Option<Term> {
        let mut standing = self.standing();
        let leading = standing.wait_for(|standing| standing.leading).await.ok()?;
        Some(leading.term)
    }

    pub(crate) fn leads_in(&self, term: Term) -> bool {
        let standing = self.standing.borrow();
        standing.leading && standing.term == term
    }

    /// Sends a heartbeat to each peer now, because writes wait for the responses.
    pub async fn send_heartbeats(&self) {
        // It fails only when consensus has ended, which the caller notices by itself.
        let _ = self.raft.trigger().heartbeat().await;
    }

    /// Appends a control command as leader of `term`, without waiting for its commit. It has no origin, so no member reports an
    /// outcome.
    pub(crate) async fn append_control(
        &self,
        term: Term,
        kind: ControlKind,
        author: Bytes,
        time_ms: u64,
    ) -> Result<Arc<Rejection>, Ended> {
        let mut entry = Entry::from(Control::from(kind)).with_author(author);
        entry.command.actor = Some(Actor::internal());
        let proposal = Proposal::with_time(MemberId(0), Ticket(0), &entry.encode_bytes(), time_ms);
        let rejection = Arc::<Rejection>::default();
        let responder = RejectionResponder::new(proposal.ticket(), rejection.clone());
        let write = self
            .raft
            .write(Payload(proposal))
            .with_leader(CommittedLeader::new(term.0));
        write.responder(responder).await.map_err(ended)?;
        Ok(rejection)
    }
}
