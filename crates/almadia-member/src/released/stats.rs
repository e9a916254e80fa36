//! Collects a member's statistics in one struct for backward compatibility.
//!
//! New code writes metrics with [`Member::write_metrics`].

use crate::member::{Member, Status};
use crate::membership::reconcile::ReconcileCounters;
use crate::metrics::RequestMetrics;
use crate::proposer;
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::{PeerMetrics, Progress, RaftMetrics};
use almadia_identity::Phase;
use almadia_store::Sizes;
use almadia_wal::Counters;
use std::sync::Arc;
use std::time::Duration;

/// A snapshot of a member's statistics.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct MemberStats {
    pub member: Member,
    pub status: Status,
    pub phase: Phase,
    pub has_leader: bool,
    pub progress: Progress,
    pub replicated: Vec<(MemberId, LogIndex)>,
    pub consensus: Arc<RaftMetrics>,
    pub peers: Vec<(MemberId, Arc<PeerMetrics>)>,
    pub wal: Counters,
    pub wal_bytes: u64,
    pub wal_waits: bool,
    pub queued: usize,
    pub undecided: usize,
    pub reads_queued: usize,
    pub sizes: Sizes,
    pub leases: usize,
    pub revisions: (i64, i64),
    pub auth_revision: u64,
    pub compaction_pending: bool,
    pub view_age: Option<Duration>,
    pub watchers_live: usize,
    pub watcher_lag: u64,
    pub files: Files,
    pub gates: [bool; 3],
    pub course: ReconcileCounters,
    pub recovered: bool,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Files {
    pub segments: u64,
    pub live_bytes: u64,
    pub bytes: u64,
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub memory_bytes_max: u64,
    pub quota_bytes: u64,
}

impl MemberStats {
    #[doc(hidden)]
    pub fn tally(&self) -> &RequestMetrics {
        self.member.inner.proposals.metrics()
    }
}

impl Member {
    #[doc(hidden)]
    pub fn vitals(&self) -> MemberStats {
        let (inner, view, files) = (&self.inner, self.view(), self.inner.storage.sizes());
        let consensus = inner.consensus.metrics().clone();
        MemberStats {
            member: self.clone(),
            status: self.status(),
            phase: self.phase(),
            has_leader: self.has_leader(),
            progress: inner.consensus.progress(),
            replicated: inner.consensus.replicated(),
            peers: consensus.peers(),
            view_age: consensus.applied.last().map(|(_, at)| at.elapsed()),
            consensus,
            wal: inner.storage.log_counters(),
            wal_bytes: inner.storage.log_bytes(),
            wal_waits: inner.storage.log_waits_for_room(),
            queued: inner.proposals.queued(),
            undecided: inner.proposals.undecided(),
            reads_queued: inner.reads.queued(),
            sizes: view.sizes(),
            leases: view.leases().len(),
            revisions: (view.revision().get(), view.compacted().get()),
            auth_revision: view.auth().revision(),
            compaction_pending: view.compaction_pending(),
            watchers_live: inner.storage.watches().live(),
            watcher_lag: inner.storage.watches().lag(),
            files: Files {
                segments: files.segments.get(),
                live_bytes: files.segment_live_bytes.get(),
                bytes: files.disk_bytes.get(),
                free_bytes: files.free_bytes.get(),
                total_bytes: files.total_bytes.get(),
                memory_bytes_max: files.memory_bytes_max.get(),
                quota_bytes: files.quota_bytes.get(),
            },
            gates: [
                self.admission_state().disk.is_low(),
                self.admission_state().memory.rejects_puts(),
                self.admission_state().quota.rejects_puts(),
            ],
            course: inner.membership.reconcile_counters(),
            recovered: self.has_recovered(),
        }
    }

    #[doc(hidden)]
    pub fn queue_max() -> usize {
        proposer::QUEUE_MAX
    }
}
