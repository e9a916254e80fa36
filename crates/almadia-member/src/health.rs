//! Monitors this member's health, and reports it in the log and in metrics.
//!
//! The consensus layer evaluates health and transfers leadership. This module reports resource usage to it.

mod clock_log;
mod election_log;
mod peer_log;
mod problem_log;
mod version_log;

use crate::gate::{CheckpointFailure, WriteAccess};
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use almadia_command::MemberId;
use almadia_consensus::{Health, HealthMonitor, HealthProblem, Resources};
use almadia_metrics::MetricsWriter;
use clock_log::ClockLog;
use election_log::ElectionLog;
use peer_log::PeerLog;
use problem_log::ProblemLog;
use std::time::Duration;
use tokio::time::timeout;
use version_log::VersionLog;

/// A data volume with less free space than this is full, even if no checkpoint was due.
const FULL_FREE_BYTES: u64 = 4096;

/// Maximum time to wait for the leader's list of members that cannot write. Earlier releases never send it.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

impl Member {
    /// Returns this member's health, which may be up to 100 ms stale.
    pub fn health(&self) -> Health {
        self.consensus().health()
    }

    pub(crate) fn has_lost_files(&self) -> bool {
        self.health().problem == Some(HealthProblem::FilesLost)
    }

    /// Returns the members that [cannot write](Health::cannot_write), or none if the leader does not respond.
    pub async fn members_unable_to_write(&self) -> Vec<MemberId> {
        let response = self.ask_leader(LeaderRequestKind::UnableToWrite(true).into());
        let response = timeout(LEADER_TIMEOUT, response).await.ok().and_then(Result::ok);
        match response.and_then(|response| response.kind) {
            Some(LeaderResponseKind::UnableToWrite(list)) => list.members.into_iter().map(MemberId).collect(),
            _ => Vec::new(),
        }
    }

    /// Sets the leader priority (default 0). The healthy voter with the highest priority becomes the leader.
    pub fn set_leader_priority(&self, priority: u32) {
        self.consensus().set_leader_priority(priority);
    }

    /// Sets the wall clock source, in Unix milliseconds. Has no effect if the member was started with one.
    pub fn set_wall_clock(&self, clock: fn() -> u64) {
        self.consensus().set_wall_clock(clock);
    }

    /// Returns the cluster time in Unix milliseconds, or `None` until a leader has provided it. The result is never
    /// earlier than the timestamp of the last applied entry.
    pub fn now_ms(&self) -> Option<u64> {
        Some(self.consensus().clock().now_ms()?.max(self.view().time_ms()))
    }

    /// Returns true if this member currently relies on its leader lease. The simulator uses this to check safety.
    #[doc(hidden)]
    pub fn holds_leader_lease(&self) -> bool {
        self.consensus().leader_lease().is_some()
    }

    fn resources(&self) -> Resources {
        let (state, mut resources) = (self.admission_state(), Resources::default());
        let sizes = self.inner.storage.sizes();
        resources.data_volume_full = state.disk.is_low() && sizes.free_bytes.get() < FULL_FREE_BYTES;
        resources.low_on_space = state.disk.is_low();
        let is_wal_tightest = sizes.wal_free_bytes.get() <= sizes.free_bytes.get();
        resources.out_of_space =
            state.disk.access == WriteAccess::Reclamation && is_wal_tightest || self.log_waits_for_room();
        resources.low_on_memory = state.memory.rejects_puts();
        resources.declines_leadership = self.is_stopping() || self.is_surplus() || self.is_fenced();
        resources
    }

    #[rustfmt::skip] // One metric a line.
    pub(crate) fn write_health(&self, writer: &mut MetricsWriter) {
        let health = self.health();
        writer.gauge("almadia_wal_unsynced_age_seconds", "Age in seconds of the oldest WAL write that has not been synced; 0 if there is none.", health.unsynced_age.as_secs_f64());
        writer.gauge("almadia_leader_priority", "The value of --leader-priority on this member.", u64::from(health.leader_priority));
        let view = self.view();
        writer.gauge("almadia_checkpoint_backlog_bytes", "Memory in bytes of the recent changes, which can be evicted only after a checkpoint.", view.backlog_bytes());
        writer.gauge("almadia_checkpoint_backlog_limit_bytes", "Checkpoint backlog in bytes at which committed entries wait for a checkpoint.", view.backlog_bytes_max());
        writer.gauge("almadia_apply_wait_age_seconds", "Time in seconds for which the next committed entry has been waiting for a checkpoint; 0 if it is not waiting.", self.consensus().apply_wait().as_secs_f64());
        writer.gauge("almadia_unapplied_log_bytes", "Size in bytes of the entries that are committed but not applied. At 16 MiB the member accepts no more entries.", self.consensus().unapplied_bytes());
        let versions = self.cluster_version_status();
        writer.gauge("almadia_cluster_version", "The cluster version that this member has applied.", u64::from(versions.version.0));
        writer.gauge("almadia_max_cluster_version", "The highest cluster version that this member agrees to: the value of --max-cluster-version.", u64::from(versions.version_max.0));
        writer.gauge("almadia_cluster_clock_offset_seconds", "Offset in seconds of this member's clock from the cluster clock; negative if this member's clock is behind. 0 until the member has received the cluster's time.", self.consensus().clock().offset_ms().unwrap_or(0) as f64 / 1000.0);
        self.write_witness(writer);
        for problem in HealthProblem::ALL {
            writer.gauge_of("almadia_health_problem", "Whether this member has the given health problem while a majority of members does not (1 or 0).", &[("problem", problem.name())], health.problem == Some(*problem));
        }
        for peer in self.consensus().members() {
            if let Some(skew_ms) = self.consensus().clock_skew_ms(peer.id) {
                writer.gauge_of("almadia_peer_clock_skew_seconds", "Minimum offset in seconds of a peer's clock from the leader's; negative if the peer's clock is behind. Reported only by the leader.", &[("To", &peer.id.to_string())], skew_ms as f64 / 1000.0);
            }
        }
    }
}

/// Returns true if the local disk explains a missing leader or missing responses. Suppresses warnings about peers.
pub(crate) fn waits_for_disk(health: &Health) -> bool {
    health.sync_latency >= Duration::from_millis(500)
}

/// Monitors the member's health until consensus stops.
pub(crate) async fn monitor(member: Member) {
    let consensus = member.consensus();
    let (mut monitor, mut status) = (HealthMonitor::new(consensus.clone()), consensus.raft_status());
    let (mut elections, mut peers) = (ElectionLog::new(member.id()), PeerLog::default());
    let mut ticks = consensus.ticks(HealthMonitor::INTERVAL);
    let mut problems = ProblemLog::default();
    let (mut clocks, mut versions) = (ClockLog::default(), VersionLog::default());
    loop {
        tokio::select! {
            biased;
            changed = status.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        let Ok(health) = monitor.check(member.resources()).await else {
            return;
        };
        if member.has_lost_files() {
            return;
        }
        let is_follower = !consensus.standing().borrow().leading;
        let is_alone_in_shortage = matches!(
            health.problem,
            Some(HealthProblem::LowOnSpace | HealthProblem::LowOnMemory | HealthProblem::DataVolumeFull)
        ) && consensus.apply_wait().is_zero();
        let checkpoint_failure = match consensus.has_checkpoint_failed() {
            _ if consensus.needs_backlogged_voter() => Some(CheckpointFailure::Quorum),
            true if health.cannot_write => Some(CheckpointFailure::Local),
            _ => None,
        };
        member.inner.proposals.admission().gate().update(|state| {
            state.defers_to_leader = is_follower && is_alone_in_shortage;
            state.checkpoint_failure = checkpoint_failure;
        });
        problems.observe(&health);
        clocks.observe(consensus.clock());
        versions.observe(consensus);
        if !member.is_stopping() {
            elections.observe(consensus);
        }
        if !member.is_stopping() && health.is_ready() {
            peers.observe(consensus, member.id());
        }
    }
}
