//! Queries the running Raft instance, and appends the leader's control entries.

use crate::clock::ClusterClock;
use crate::error::{ConsensusStopped, ended};
use crate::leader_state::LeaderState;
use crate::liveness::{HeartbeatResponse, Liveness};
use crate::membership::{ClusterMember, list};
use crate::raft::{
    CommittedLeader, Payload, RejectionResponder, RejectionSink, TypeConfig, to_index, to_position,
};
use crate::state_machine::Raft;
use almadia_command::{Actor, Control, ControlKind, Entry, LogIndex, MemberId, Proposal, Term, Ticket};
use almadia_store::View;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Positions in this member's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry.
    pub last: LogIndex,
    /// The last entry known to be committed.
    pub committed: LogIndex,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The last entry covered by a checkpoint.
    pub checkpoint: LogIndex,
    /// The last purged entry.
    pub purged: LogIndex,
}

/// Records that an entry was certainly not appended.
#[derive(Debug, Default)]
pub(crate) struct RejectionFlag(AtomicBool);

impl RejectionFlag {
    pub(crate) fn has_happened(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl RejectionSink for RejectionFlag {
    fn refused(&self, _: Ticket) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The Raft instance and the state that it publishes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RaftHandle {
    pub(crate) raft: Raft,
    pub(crate) own: MemberId,
    pub(crate) standing: watch::Receiver<LeaderState>,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) liveness: Arc<Liveness>,
}

impl RaftHandle {
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.liveness.clock
    }

    pub(crate) fn progress(&self) -> Progress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Progress {
            last: metrics.last_log_index.map_or(LogIndex(0), to_index),
            committed: to_position(metrics.local_committed.as_ref()).0,
            applied: to_position(metrics.last_applied.as_ref()).0,
            checkpoint: to_position(metrics.snapshot.as_ref()).0,
            purged: to_position(metrics.purged.as_ref()).0,
        }
    }

    pub(crate) fn replicated(&self) -> Vec<(MemberId, LogIndex)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let each = metrics.replication.iter().flatten();
        each.map(|(id, matching)| (MemberId(*id), to_position(matching.as_ref()).0))
            .collect()
    }

    /// The last entry that a member has persisted, as far as this leader knows.
    pub(crate) fn match_index(&self, member: MemberId) -> LogIndex {
        let found = self.replicated().into_iter().find(|(id, _)| *id == member);
        found.map_or(LogIndex(0), |(_, index)| index)
    }

    /// Whether a member has recently reported that it could become the sole voter.
    pub(crate) fn can_take_over(&self, id: u64) -> bool {
        let report = match id == self.own.0 {
            true => self.liveness.witness.own(),
            false => self.liveness.witness.of(id, self.liveness.lease),
        };
        report.is_some_and(|report| report.can_take_over)
    }

    pub(crate) fn members(&self) -> Vec<ClusterMember> {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        list(membership.membership())
    }

    pub(crate) fn election_max(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }

    /// Whether a majority has responded to this leader within `age_max`.
    pub(crate) fn is_quorum_active(&self, age_max: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = || metrics.membership_config.voter_ids().eq([self.own.0]);
        let acked = metrics.last_quorum_acked.as_ref();
        acked.is_some_and(|acked| TypeConfig::now() < **acked + age_max) || is_alone()
    }

    pub(crate) fn last_heartbeat(&self, peer: u64, term: Term) -> Option<HeartbeatResponse> {
        let last = self.liveness.contacts.heartbeat(peer, self.liveness.lease);
        last.filter(|response| response.term == term)
    }

    pub(crate) fn leads_in(&self, term: Term) -> bool {
        let standing = self.standing.borrow();
        standing.leading && standing.term == term
    }

    /// Waits until this member leads, and returns the term; `None` when consensus has stopped.
    pub(crate) async fn next_leadership(&self) -> Option<Term> {
        let mut standing = self.standing.clone();
        let leading = standing.wait_for(|standing| standing.leading).await.ok()?;
        Some(leading.term)
    }

    pub(crate) async fn send_heartbeats(&self) {
        // It fails only when consensus has stopped, which the caller notices by itself.
        let _ = self.raft.trigger().heartbeat().boxed().await;
    }

    /// Appends a control command as leader of `term`, without waiting for its commit. It has no origin, so no member reports an
    /// outcome.
    pub(crate) async fn append_control(
        &self,
        term: Term,
        kind: ControlKind,
        author: Bytes,
        time_ms: u64,
    ) -> Result<Arc<RejectionFlag>, ConsensusStopped> {
        let mut entry = Entry::from(Control::from(kind)).with_author(author);
        entry.command.actor = Some(Actor::internal());
        let proposal = Proposal::with_time(MemberId(0), Ticket(0), &entry.encode_bytes(), time_ms);
        let rejection = Arc::<RejectionFlag>::default();
        let responder = RejectionResponder::new(proposal.ticket(), rejection.clone());
        let write = self
            .raft
            .write(Payload(proposal))
            .with_leader(CommittedLeader::new(term.0));
        write.responder(responder).await.map_err(ended)?;
        Ok(rejection)
    }
}
