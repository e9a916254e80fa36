//! Derives the Raft timeouts from etcd's flags.

use almadia_command::planted::Mutant;
use std::time::Duration;

/// Timeout for a vote response. A vote waits for all queued syncs, its own sync, and three more if it starts a new WAL
/// segment.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Raft timeouts in milliseconds. See `docs/internals/consensus.md` for the measurements behind the defaults.
///
/// After the last heartbeat, a follower waits for the leader lease (`election_max_ms`) plus its election timeout before
/// campaigning: 0.9 to 1.2 s by default. If the leader's process exited, it waits only for the lease (`elections.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Heartbeat interval.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout, and the leader's lease.
    pub election_max_ms: u64,
    /// Maximum number of entries in a batch to a follower. In production the log reader's byte limit applies first.
    /// With 1, each entry is sent separately.
    pub batch_entries_max: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            batch_entries_max: 16 * 1024,
        }
    }
}

impl Settings {
    /// Derives the settings from etcd's `--election-timeout` T and `--heartbeat-interval`. Election timeouts are 0.3 T
    /// to 0.6 T, and the heartbeat interval is capped at a third of the minimum. With the leader lease, a follower
    /// campaigns after nine missed heartbeats. More would waste idle CPU time.
    pub fn from_etcd(election_ms: u64, heartbeat_ms: u64) -> Self {
        let election_min_ms = (election_ms * 3 / 10).max(20);
        let election_max_ms = (election_ms * 6 / 10).max(election_min_ms + 10);
        let heartbeat_ms = heartbeat_ms.clamp(1, (election_min_ms / 3).max(1));
        Self {
            heartbeat_ms,
            election_min_ms,
            election_max_ms,
            ..Self::default()
        }
    }

    pub(crate) fn to_openraft(self) -> openraft::Config {
        openraft::Config {
            cluster_name: "almadia".to_owned(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            // Switched on by `elections::campaign_after`.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A leader without responses from a majority pauses its heartbeats so that others can elect (one-way partition).
            quorum_loss_probe_interval: (!Mutant::LeaderNeverDoubts.is_planted())
                .then_some(self.election_max_ms * 2),
            enable_leader_restore: Some(false),
            // See `rollback.rs`.
            allow_log_reversion: Some(true),
            max_payload_entries: self.batch_entries_max,
            // Only the member's maintenance task triggers checkpoints.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: u64::MAX,
            purge_batch_size: 1,
            // Each commit queues one command, and openraft sends no heartbeat while the queue is full. The default of
            // 1,024 lasts for less than a second of a costly entry.
            state_machine_channel_size: Some(1024 * 1024),
            install_snapshot_timeout: 600_000,
            ..openraft::Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_defaults_map_to_default_settings() {
        assert_eq!(Settings::from_etcd(1000, 100), Settings::default());
    }

    #[test]
    fn derived_config_passes_openraft_validation() {
        for (election, heartbeat) in [(1000, 100), (50, 10), (50_000, 5_000), (100, 100)] {
            let config = Settings::from_etcd(election, heartbeat).to_openraft();
            assert!(
                config.validate().is_ok(),
                "election {election}, heartbeat {heartbeat}"
            );
        }
    }
}
