//! Keeps the cluster available when disks or network links are slow.
//!
//! Only [`PeerContacts::confirmed_since`] is safety-critical, because the leader lease depends on it.
//! `docs/internals/health.md` describes the design.

mod applies;
mod checkpoints;
mod contacts;
mod floor;
pub(crate) mod health;
mod pacing;
mod pair;
mod placement;
mod quorum;
mod replication;
mod syncs;
mod unapplied;

pub(crate) use applies::ApplyMonitor;
pub(crate) use checkpoints::CheckpointMonitor;
pub(crate) use contacts::{HeartbeatResponse, PeerContacts};
pub use health::{Health, HealthProblem, Resources};
pub(crate) use health::{PeerHealth, QuorumHealth};
pub(crate) use pacing::CampaignPacing;
pub(crate) use pair::{WitnessReport, WitnessReports};
pub(crate) use placement::{LeaderPlacement, TransferReason, Voter};
pub(crate) use quorum::{is_majority, majority_bound};
pub(crate) use replication::ReplicationMonitor;
pub(crate) use syncs::SyncMonitor;
pub(crate) use unapplied::UnappliedLog;

use crate::clock::ClusterClock;
use crate::rollback::RollbackTracker;
use crate::settings::Settings;
use almadia_command::Term;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Why the leader of a term was lost, as far as this member can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderLossCause {
    /// The leader transferred its leadership.
    Transfer,
    /// The leader closed its connection: its process has probably exited.
    ConnectionClosed,
    /// No heartbeat arrived in time, or no majority responded to this leader.
    Timeout,
}

/// Health and latency measurements shared by the consensus tasks.
#[derive(Debug)]
pub(crate) struct Liveness {
    pub(crate) syncs: SyncMonitor,
    pub(crate) applies: ApplyMonitor,
    pub(crate) unapplied: UnappliedLog,
    pub(crate) checkpoints: CheckpointMonitor,
    pub(crate) pacing: CampaignPacing,
    pub(crate) contacts: PeerContacts,
    pub(crate) replication: ReplicationMonitor,
    pub(crate) clock: ClusterClock,
    pub(crate) rollbacks: RollbackTracker,
    pub(crate) witness: WitnessReports,
    /// The fixed duration of the leader lease that followers grant.
    pub(crate) lease: Duration,
    state: Mutex<LivenessState>,
}

#[derive(Debug, Default)]
struct LivenessState {
    /// Result of the last health check.
    health: Health,
    declines_leadership: bool,
    /// The majority's health, computed locally on the leader and received in heartbeats on other members.
    quorum: Option<(QuorumHealth, Instant)>,
    leader_loss: Option<(Term, LeaderLossCause)>,
}

impl Liveness {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            syncs: SyncMonitor::default(),
            applies: ApplyMonitor::default(),
            unapplied: UnappliedLog::default(),
            checkpoints: CheckpointMonitor::default(),
            pacing: CampaignPacing::new(settings),
            contacts: PeerContacts::default(),
            replication: ReplicationMonitor::default(),
            clock: ClusterClock::new(),
            rollbacks: RollbackTracker::default(),
            witness: WitnessReports::default(),
            lease: Duration::from_millis(settings.election_max_ms),
            state: Mutex::default(),
        }
    }

    /// Whether more entries may be appended now: both the WAL and the applier keep up.
    pub(crate) fn accepts_entries(&self) -> bool {
        self.syncs.has_capacity() && self.unapplied.has_capacity()
    }

    /// Waits until more entries may be appended.
    pub(crate) async fn wait_to_accept_entries(&self) {
        self.unapplied.wait_for_capacity().await;
        self.syncs.wait_for_capacity().await;
    }

    pub(crate) fn health(&self) -> Health {
        self.state().health
    }

    /// Stores and returns the result of a health check, preserving the leader priority and a loss of files.
    pub(crate) fn set_health(&self, health: Health, declines_leadership: bool) -> Health {
        let mut state = self.state();
        if state.health.problem == Some(HealthProblem::FilesLost) {
            return state.health;
        }
        state.declines_leadership = declines_leadership;
        state.health = Health {
            leader_priority: state.health.leader_priority,
            ..health
        };
        state.health
    }

    pub(crate) fn note_lost_files(&self) {
        let problem = Some(HealthProblem::FilesLost);
        self.set_health(
            Health {
                problem,
                ..Health::default()
            },
            true,
        );
    }

    pub(crate) fn set_leader_priority(&self, priority: u32) {
        self.state().health.leader_priority = priority;
    }

    /// Returns the health to report to the leader.
    pub(crate) fn report(&self) -> PeerHealth {
        let (unsynced_age, sync_latency) = self.syncs.sample();
        let state = self.state();
        // A leader sends no snapshot to a stalled peer that is syncing, but a smaller state may fit on a full volume.
        let wants_snapshot = state.health.problem == Some(HealthProblem::DataVolumeFull);
        PeerHealth {
            sync_latency,
            is_syncing: !unsynced_age.is_zero() || !self.unapplied.has_capacity() && !wants_snapshot,
            lacks_capacity: state.health.low_on_space
                || state.health.low_on_memory
                || state.health.checkpoints_lag,
            cannot_write: state.health.cannot_write,
            is_backlogged: state.health.is_backlogged,
            is_stalled: !state.health.is_ready(),
            declines_leadership: state.declines_leadership,
            leader_priority: state.health.leader_priority,
        }
    }

    /// Returns the health of the healthiest majority, if it was updated within two lease durations.
    pub(crate) fn quorum(&self) -> Option<QuorumHealth> {
        let (quorum, at) = self.state().quorum?;
        (at.elapsed() <= self.lease * 2).then_some(quorum)
    }

    pub(crate) fn set_quorum(&self, quorum: QuorumHealth) {
        self.state().quorum = Some((quorum, Instant::now()));
    }

    /// Returns the last known round-trip time from a leader to a majority. It is kept for elections after the leader is
    /// lost, and capped at the lease duration because a response delayed by an outage is not representative.
    pub(crate) fn round_trip(&self) -> Duration {
        let known = self.state().quorum.map(|(quorum, _)| quorum.round_trip);
        known.unwrap_or_default().min(self.lease)
    }

    /// Returns the time for which a round of replication waits for the network and the disk, however idle the CPUs are.
    pub(crate) fn io_time(&self) -> Duration {
        let round_trip = self.state().quorum.map(|(quorum, _)| quorum.round_trip_min);
        round_trip.unwrap_or_default() + self.syncs.latency_min()
    }

    /// Records a possible cause for losing the leader of `term`. A transfer takes precedence over a closed connection.
    pub(crate) fn suspect_leader(&self, term: Term, cause: LeaderLossCause) {
        let mut state = self.state();
        if state.leader_loss != Some((term, LeaderLossCause::Transfer)) {
            state.leader_loss = Some((term, cause));
        }
    }

    /// Clears a recorded connection loss, because the leader of `term` has since sent a heartbeat.
    pub(crate) fn clear_suspicion(&self, term: Term) {
        let closed = (term, LeaderLossCause::ConnectionClosed);
        self.state().leader_loss.take_if(|loss| *loss == closed);
    }

    pub(crate) fn leader_loss_cause(&self, term: Term) -> LeaderLossCause {
        let loss = self.state().leader_loss.filter(|(of, _)| *of == term);
        loss.map_or(LeaderLossCause::Timeout, |(_, cause)| cause)
    }

    fn state(&self) -> MutexGuard<'_, LivenessState> {
        self.state.lock().expect("no panic while the state is locked")
    }
}
