//! Orders commands: every member applies the same entries in the same order.
//!
//! Only this crate depends on openraft, and it exposes no openraft types. It does not interpret commands, open sockets
//! or read any clock other than tokio's. [`Consensus`] is a member's handle, created by `start.rs` in `almadia-member`.
//! `docs/internals/consensus.md` explains the openraft configuration.
//!
//! # Usage
//!
//! 1. **Start**, on a single-threaded runtime (see the document above). Open the log, restore the store from its newest
//!    checkpoint, start the storage thread, and pass them to [`Consensus::start`] with a [`PeerNetwork`] and an
//!    [`ApplySink`]. Entries after the checkpoint are applied again. A member id must never be used with another data directory:
//!    a member that lost its disk needs a new id.
//! 2. **Accept peers.** Pass every inbound peer connection to [`Consensus::accept`] until shutdown. Elections and
//!    replication depend on these connections.
//! 3. **Bootstrap.** Once per cluster, call [`Consensus::found`] with the same members on each of them. A member
//!    that joins an existing cluster calls nothing and receives entries or a snapshot.
//! 4. **Propose.** Read term and leader from [`Consensus::standing`]. On the leader, call [`Consensus::submit`] with that term;
//!    on any other member, forward the proposals to the leader. Each proposal carries its proposer's ID and a ticket.
//! 5. **Receive outcomes.** [`ApplySink::applied`] delivers the outcomes of the member's own proposals. A proposal that
//!    is still pending when an entry of a later term is applied has been lost and may be retried. After a snapshot
//!    ([`AppliedBatch::skipped`]) the outcome of pending proposals is unknown.
//! 6. **Read.** For a linearizable read, wait until the index from [`Consensus::read_index`] is applied here, then read
//!    [`Consensus::view`]. A follower sends its [`Consensus::saved_term`] to the leader, which calls [`Consensus::read_index_for`].
//!    [`Consensus::leader_lease`] avoids the quorum round trip if clock drift is bounded.
//! 7. **Maintain.** Maintenance is not automatic: call [`Consensus::checkpoint`], then [`Consensus::purge`], normally
//!    not beyond [`Consensus::purgeable`], and [`Consensus::compact_slice`] until it returns false. Call
//!    [`HealthMonitor::check`] periodically, so that an unhealthy leader steps down.
//! 8. **Change members** one step at a time, passing the [`MembershipView`] on which the change is based to
//!    [`Consensus::change_members`].
//! 9. **Stop.** [`Consensus::hand_over`], then [`Consensus::shutdown`], then close the log. When [`Consensus::ended`] returns
//!    unexpectedly, the log has failed, and the process must end.
//!
//! # Guarantees
//!
//! | event | what is durable or visible by then |
//! |---|---|
//! | a vote is granted, an entry is acknowledged to the leader | it is synced on this member's disk |
//! | an entry is committed | a majority has synced it; it will never be lost or replaced |
//! | [`ApplySink::applied`] is called | the effects are in [`Consensus::view`], here; other members may be ahead or behind |
//! | [`Consensus::checkpoint`] returns | the checkpoint is synced, unless a warning was logged; the log before it may be purged |
//! | [`Consensus::send_state_to`] returns | the receiver has synced the whole state and serves it |
//!
//! Batches are delivered sequentially, in order and exactly once, so [`ApplySink::applied`] must not block. Every
//! method may be called on any member at any time; leader-only methods do nothing or fail on other members.
//!
//! # Reading order
//!
//! `consensus/` (API) → `group_commit.rs` (batching) → `state_machine.rs`, `applier.rs` and `log_storage.rs` (storage
//! for openraft) → `outbound/` and `inbound.rs`
//! (peers; their frames in `wire/`) → `elections.rs`, `read_index.rs`, `leader_lease.rs`, `purge_guard.rs`,
//! `transfer.rs`, `rollback.rs`, `follower_commit/` (one guarantee each) →
//! `liveness/` and `health_monitor.rs` (slow disks and links) → `clock/` and `cluster_version/` (the time and the version in the
//! log) → `witness/` (failover with two voters).

mod applier;
mod back_pressure;
mod background;
mod batch_delay;
mod change;
mod clock;
mod clock_sync;
mod cluster_version;
mod consensus;
mod elections;
mod entry;
mod error;
mod follower_commit;
mod group_commit;
mod health_monitor;
mod idle;
mod inbound;
mod leader_lease;
mod leader_state;
mod liveness;
mod log_reader;
mod log_storage;
mod membership;
mod membership_journal;
mod metrics;
mod network;
#[cfg(test)]
mod openraft_tests;
mod outbound;
mod purge_guard;
mod raft;
mod raft_handle;
mod read_index;
mod read_rounds;
mod released;
mod replay;
mod rng;
mod rollback;
mod saved_term;
mod settings;
mod sole_voter;
mod state_machine;
mod storage_thread;
mod transfer;
mod voters;
mod wire;
mod witness;

pub use almadia_command::membership::{BOOTSTRAP_POSITION, MemberInfo, bootstrap_membership};
pub use applier::{AppliedBatch, ApplyPace, ApplySink, ApplyThread, OwnOutcome};
pub use background::{BackgroundJob, BackgroundScheduler, Foreground, Urgency, WorkSlice};
pub use batch_delay::BatchDelay;
pub use change::{AppliedMembership, ChangeError, MemberChange, MemberProgress, MembershipView};
pub use clock::{ClusterClock, WallClock};
pub use cluster_version::ClusterVersionStatus;
pub use consensus::{Consensus, ConsensusDependencies, StartOptions};
pub use error::{ConsensusStopped, ReadIndexError};
pub use health_monitor::HealthMonitor;
pub use leader_lease::LeadershipProof;
pub use leader_state::{LeaderState, RaftStatus, Role};
pub use liveness::{Health, HealthProblem, LeaderLossCause, Resources};
pub use membership::{BadMembership, ClusterMember, MembershipEntry, read_membership_entry};
pub use metrics::{CommandMetrics, IndexTimeline, PeerMetrics, RaftMetrics, SnapshotsSent};
pub use network::{
    DialCause, DialError, DialFuture, FRAME_BYTES_MAX, Lane, PIPE_FRAMES_MAX, PeerAddress, PeerNetwork, Pipe,
};
pub use raft::RejectionSink;
pub use raft_handle::Progress;
#[doc(hidden)]
pub use released::*;
pub use rng::{seed_rng, stir_rng};
pub use settings::Settings;
pub use sole_voter::SoleVoter;
pub use storage_thread::{NewestView, StorageHandle, StorageStopped};
pub use wire::inspect::{brings_own_term, vote_given, vote_question};
pub use witness::WitnessOptions;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::health_monitor::{behind_for, stop_without_files};
    pub use crate::wire::inspect::announced_position;
    pub use crate::witness::{persist_records, schedule_closure};

    /// Like [`Consensus::leader_lease`](super::Consensus::leader_lease), but the index covers only the writes that affect
    /// the renewal of `leases`, or of any lease.
    pub fn renewal_proof(
        consensus: &super::Consensus,
        leases: Option<&[almadia_command::LeaseId]>,
    ) -> Option<super::LeadershipProof> {
        consensus.lease.leads_for_renewals(leases)
    }
}
