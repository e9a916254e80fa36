//! Collects consensus metrics, which never influence Raft's decisions.

mod timeline;

pub use timeline::IndexTimeline;

use almadia_command::{AuthChangeKind, Command, Kind, LogIndex, MemberId};
use almadia_metrics::{Counter, Family, Gauge, Histogram, MetricsWriter, metrics};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

metrics! {
    /// Consensus metrics since startup.
    #[derive(Debug)]
    pub struct RaftMetrics {
        pub leader_changes: Counter
            => "etcd_server_leader_changes_seen_total", "The number of leader changes seen.";
        pub apply: Histogram = Histogram::doubling(Duration::from_micros(50), 16)
            => "almadia_apply_batch_seconds", "The time taken to apply a batch of committed log entries.";
        pub commits: Histogram = Histogram::of_disk()
            => "etcd_disk_backend_commit_duration_seconds", "The latency distributions of commit called by backend. In Almadia, the time taken to apply a batch and make it visible to reads.";
        pub applied_kinds: Family<Histogram> = Family::new(&["op", "success", "version"], Histogram::of_requests)
            => "etcd_server_apply_duration_seconds", "The latency distributions of v2 apply called by backend.";
        pub entries: Counter
            => "almadia_entries_applied_total", "The total number of log entries applied.";
        pub(crate) follower_commits: Counter
            => "almadia_follower_commits_total", "The total number of times that this member committed entries before its leader did.";
        pub checkpoints: Histogram = Histogram::of_disk()
            => "almadia_checkpoint_seconds", "The time taken to write a checkpoint to disk.";
        pub checkpoints_failed: Counter
            => "almadia_checkpoints_failed_total", "The total number of failed checkpoints. Failed checkpoints are retried.";
        pub apply_waits: Histogram = Histogram::of_disk()
            => "almadia_apply_wait_seconds", "The time for which a committed entry waited for a checkpoint or an eviction to free memory.";
        pub snapshots_sent: Histogram = Histogram::doubling(Duration::from_millis(10), 16)
            => "almadia_snapshot_send_seconds", "The time taken to send a snapshot to a peer.";
        pub snapshots_failed: Counter
            => "almadia_snapshots_send_failed_total", "The total number of snapshots that failed to be sent to a peer.";
        pub snapshots_installed: Counter
            => "almadia_snapshots_installed_total", "The total number of snapshots received from the leader and installed.";
        pub installs: Histogram = Histogram::doubling(Duration::from_millis(100), 10)
            => "etcd_snap_db_save_total_duration_seconds", "The total latency distributions of v3 snapshot save. In Almadia, the time taken to install a snapshot received from the leader.";
        pub installing: Gauge
            => "etcd_server_snapshot_apply_in_progress_total", "1 if the server is applying the incoming snapshot. 0 if none.";
        /// Applied commands.
        pub commands: CommandMetrics;
        /// Times at which entries were appended to the local log, before being synced.
        pub received: IndexTimeline;
        /// Times at which entries were synced locally.
        pub persisted: IndexTimeline;
        /// Times at which entries became known to be committed.
        pub committed: IndexTimeline;
        /// Times at which entries were applied and became visible to readers.
        pub applied: IndexTimeline;
        /// Snapshots sent successfully, and the last receiver.
        pub(crate) sent: watch::Sender<SnapshotsSent>;
        peers: Mutex<BTreeMap<MemberId, Arc<PeerMetrics>>>;
    }
}

metrics! {
    /// Applied commands by kind.
    #[derive(Debug)]
    pub struct CommandMetrics {
        pub puts: Counter
            => "etcd_mvcc_put_total", "Total number of puts seen by this member.";
        pub deletes: Counter
            => "etcd_mvcc_delete_total", "Total number of deletes seen by this member.";
        pub txns: Counter
            => "etcd_mvcc_txn_total", "Total number of txns seen by this member.";
        pub grants: Counter
            => "etcd_debugging_lease_granted_total", "The total number of granted leases.";
        pub revokes: Counter
            => "etcd_debugging_lease_revoked_total", "The total number of revoked leases.";
        pub expired: Counter
            => "etcd_debugging_server_lease_expired_total", "The total number of expired leases.";
        // etcd's buckets: 1 s to 97 days.
        pub ttls: Histogram = Histogram::doubling(Duration::from_secs(1), 24)
            => "etcd_debugging_lease_ttl_total", "Bucketed histogram of lease TTLs.";
    }
}

metrics! {
    /// Metrics of the traffic with one peer.
    #[derive(Debug)]
    pub struct PeerMetrics {
        pub round_trips: Histogram = Histogram::of_network()
            => "etcd_network_peer_round_trip_time_seconds", "Round-Trip-Time histogram between peers";
        pub failures: Counter
            => "etcd_network_peer_sent_failures_total", "The total number of send failures from peers.";
        /// Heartbeats that timed out. They also count as failures.
        pub heartbeats_failed: Counter;
    }
}

/// Snapshots that this member has sent successfully since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotsSent {
    /// Number of snapshots sent.
    pub count: u64,
    /// The receiver of the last snapshot.
    pub last: Option<MemberId>,
}

impl RaftMetrics {
    /// The metrics of this peer.
    pub fn peer(&self, peer: MemberId) -> Arc<PeerMetrics> {
        let mut peers = self.peers.lock().expect("no panic while the peers are locked");
        peers.entry(peer).or_default().clone()
    }

    /// Returns the metrics recorded for each peer.
    pub fn peers(&self) -> Vec<(MemberId, Arc<PeerMetrics>)> {
        let peers = self.peers.lock().expect("no panic while the peers are locked");
        peers.iter().map(|(id, metrics)| (*id, metrics.clone())).collect()
    }

    /// Writes all metrics, including those per command and per peer.
    pub fn write_all(&self, writer: &mut MetricsWriter) {
        self.write(writer, &[]);
        self.commands.write(writer, &[]);
        writer.durations(
            "etcd_debugging_snap_save_total_duration_seconds",
            "The total latency distributions of save called by snapshot. In Almadia, the time taken to write a checkpoint.",
            &self.checkpoints.read(),
        );
        let peers = self.peers();
        for (id, peer) in &peers {
            peer.write(writer, &[("To", &id.to_string())]);
        }
        writer.counter(
            "etcd_server_heartbeat_send_failures_total",
            "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            peers
                .iter()
                .map(|(_, peer)| peer.heartbeats_failed.get())
                .sum::<u64>(),
        );
    }

    /// Records a snapshot that this peer has installed.
    pub(crate) fn record_snapshot_sent(&self, to: MemberId) {
        self.sent.send_modify(|sent| {
            sent.count += 1;
            sent.last = Some(to);
        });
    }

    /// Records that a batch ending at `upto` has been applied, starting at `started_at`.
    pub(crate) fn note_applied(&self, started_at: Instant, upto: LogIndex, entries: u64) {
        let now = Instant::now();
        self.apply.note(now.duration_since(started_at));
        self.commits.note(now.duration_since(started_at));
        self.entries.inc_by(entries);
        self.applied.note(upto, now);
    }
}

/// Counts and times applied commands. The apply task owns it, and it caches that task's histograms.
pub(crate) struct CommandTimer {
    metrics: Arc<RaftMetrics>,
    by_kind: BTreeMap<(&'static str, bool), Histogram>,
}

impl CommandTimer {
    pub(crate) fn new(metrics: Arc<RaftMetrics>) -> Self {
        let by_kind = BTreeMap::new();
        Self { metrics, by_kind }
    }

    pub(crate) fn note(&mut self, command: &Command, is_accepted: bool, took: Duration) {
        let Some(kind) = &command.kind else { return };
        self.metrics.commands.count(kind);
        let name = etcd_name(kind);
        let histogram = self.by_kind.entry((name, is_accepted)).or_insert_with(|| {
            let success = if is_accepted { "true" } else { "false" };
            self.metrics.applied_kinds.with(&[name, success, "v3"])
        });
        histogram.note(took);
    }
}

impl CommandMetrics {
    fn count(&self, kind: &Kind) {
        match kind {
            Kind::Put(_) => self.puts.inc(),
            Kind::DeleteRange(_) => self.deletes.inc(),
            Kind::Txn(_) => self.txns.inc(),
            Kind::LeaseGrant(grant) => {
                self.grants.inc();
                let ttl = u64::try_from(grant.ttl).unwrap_or_default();
                self.ttls.note(Duration::from_secs(ttl));
            }
            Kind::LeaseRevoke(revoke) => {
                self.revokes.inc();
                self.expired.inc_by(u64::from(revoke.expired_in_term != 0));
            }
            _ => {}
        }
    }
}

/// Returns the label that etcd's metrics use for a kind of command.
fn etcd_name(kind: &Kind) -> &'static str {
    match kind {
        Kind::Put(_) => "Put",
        Kind::DeleteRange(_) => "DeleteRange",
        Kind::Txn(_) => "Txn",
        Kind::Compact(_) => "Compaction",
        Kind::LeaseGrant(_) => "LeaseGrant",
        Kind::LeaseRevoke(_) => "LeaseRevoke",
        Kind::LeaseCheckpoint(_) => "LeaseCheckpoint",
        Kind::Alarm(_) => "Alarm",
        Kind::Downgrade(_) => "DowngradeInfoSet",
        Kind::Import(_) => "Import",
        Kind::Auth(change) => match &change.kind {
            Some(AuthChangeKind::Enable(_)) => "AuthEnable",
            Some(AuthChangeKind::Disable(_)) => "AuthDisable",
            Some(AuthChangeKind::UserAdd(_)) => "AuthUserAdd",
            Some(AuthChangeKind::UserDelete(_)) => "AuthUserDelete",
            Some(AuthChangeKind::UserChangePassword(_)) => "AuthUserChangePassword",
            Some(AuthChangeKind::UserGrantRole(_)) => "AuthUserGrantRole",
            Some(AuthChangeKind::UserRevokeRole(_)) => "AuthUserRevokeRole",
            Some(AuthChangeKind::RoleAdd(_)) => "AuthRoleAdd",
            Some(AuthChangeKind::RoleDelete(_)) => "AuthRoleDelete",
            Some(AuthChangeKind::RoleGrantPermission(_)) => "AuthRoleGrantPermission",
            Some(AuthChangeKind::RoleRevokePermission(_)) => "AuthRoleRevokePermission",
            Some(AuthChangeKind::FirstSecret(_)) => "Authenticate",
            None => "Auth",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{AuthChange, Put, RoleRevokePermission};

    #[test]
    fn commands_are_timed_by_kind_and_success() {
        let metrics = Arc::<RaftMetrics>::default();
        let mut timer = CommandTimer::new(metrics.clone());
        let put = Command::from(Kind::Put(Put::default()));
        let revoke = AuthChangeKind::RoleRevokePermission(RoleRevokePermission::default());
        let last = Command::from(Kind::Auth(AuthChange { kind: Some(revoke) }));
        for (command, is_accepted) in [(&put, true), (&put, true), (&last, false)] {
            timer.note(command, is_accepted, Duration::from_millis(1));
        }
        let count = |op, success| metrics.applied_kinds.with(&[op, success, "v3"]).read().count();
        assert_eq!(
            (count("Put", "true"), count("AuthRoleRevokePermission", "false")),
            (2, 1)
        );
        assert_eq!(metrics.commands.puts.get(), 2);
    }
}
