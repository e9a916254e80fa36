//! Reports this member's leader, log positions, health, clock and cluster version.

use super::Consensus;
use crate::clock::ClusterClock;
use crate::cluster_version::ClusterVersionStatus;
use crate::leader_state::{LeaderState, RaftStatus};
use crate::liveness::{Health, LeaderLossCause};
use crate::metrics::{RaftMetrics, SnapshotsSent};
use crate::raft_handle::Progress;
use almadia_command::{LogIndex, MemberId, Term};
use std::sync::Arc;
use tokio::sync::watch;

impl Consensus {
    /// Subscribes to changes of the term and leader.
    pub fn standing(&self) -> watch::Receiver<LeaderState> {
        self.handle.standing.clone()
    }

    /// Subscribes to changes of the role, term, leader and membership, for monitoring.
    pub fn raft_status(&self) -> watch::Receiver<RaftStatus> {
        self.raft_status.clone()
    }

    /// Subscribes to the count of snapshots sent.
    pub fn snapshots_sent(&self) -> watch::Receiver<SnapshotsSent> {
        self.metrics.sent.subscribe()
    }

    /// Returns whether a leader is known to be alive: within twice the maximum election timeout, this member has
    /// received a message from a leader or, as leader, responses from a majority. Cheap to call.
    ///
    /// In contrast, [`LeaderState::leader`] stays set on an isolated leader, and on a follower after a majority that
    /// includes the leader has crashed.
    pub fn has_leader(&self) -> bool {
        // With a majority alive another leader would have sent a heartbeat by then.
        let age_max = self.handle.election_max() * 2;
        let standing = *self.handle.standing.borrow();
        standing.leader.is_some()
            && (self.last_contact.is_within(age_max)
                || standing.leading && self.handle.is_quorum_active(age_max))
    }

    /// The highest term in which this member may have voted.
    pub fn saved_term(&self) -> Term {
        self.saved_term.get()
    }

    /// Returns the current log positions.
    pub fn progress(&self) -> Progress {
        self.handle.progress()
    }

    /// Returns each peer's match index, or nothing if this member is not the leader.
    pub fn replicated(&self) -> Vec<(MemberId, LogIndex)> {
        self.handle.replicated()
    }

    /// Returns the metrics collected since startup.
    pub fn metrics(&self) -> &Arc<RaftMetrics> {
        &self.metrics
    }

    /// This member's health as of the last [`HealthMonitor::check`].
    pub fn health(&self) -> Health {
        self.handle.liveness.health()
    }

    /// Returns whether a peer has responded recently. Only leaders and leaderless members send requests.
    pub fn is_reachable(&self, peer: MemberId) -> bool {
        // A leader without a majority pauses its heartbeats for two leases at a time.
        self.handle
            .liveness
            .contacts
            .is_reachable(peer.0, self.handle.liveness.lease * 3)
    }

    /// Why the leader of `term` was lost.
    pub fn leader_loss_cause(&self, term: Term) -> LeaderLossCause {
        self.handle.liveness.leader_loss_cause(term)
    }

    /// Returns the clock that timestamps log entries.
    pub fn clock(&self) -> &ClusterClock {
        self.handle.clock()
    }

    /// Returns a lower bound on a peer's clock skew from this leader. It is negative if the peer is behind.
    pub fn clock_skew_ms(&self, peer: MemberId) -> Option<i64> {
        let liveness = &self.handle.liveness;
        liveness.contacts.heartbeat(peer.0, liveness.lease)?.clock_skew_ms
    }

    /// Returns the cluster version and the reason why it is held back, if any.
    pub fn cluster_version_status(&self) -> ClusterVersionStatus {
        self.versions.status()
    }
}
