//! Defines the typed report of a member.
//!
//! What a member has not reported is `None`, empty or false. Times are seconds since 1970, and maps are by peer ID.

use std::collections::BTreeMap;

use almadia_proto::almadia_v1::FailureCause;

/// The state of a member, in the same form for etcd and every release.
pub struct MemberReport {
    pub(crate) is_etcd: bool,
    pub(crate) has_metrics: bool,
    pub(crate) release: Option<String>,
    pub(crate) cluster_version_max: Option<f64>,
    pub(crate) error_cause: FailureCause,
    pub(crate) inspection_error_cause: FailureCause,
    /// `None` without `--witness`.
    pub(crate) witness: Option<WitnessState>,
    pub(crate) prefix_quotas: Vec<PrefixQuota>,
    /// The value of `--initial-advertise-peer-urls`, which only the first start registers.
    pub(crate) configured_peer_urls: Option<String>,
    pub(crate) watch_count: Option<f64>,
    pub(crate) watcher_lag_revisions: Option<f64>,
    pub(crate) slow_watcher_count: Option<f64>,
    pub(crate) raft: RaftReport,
    pub(crate) storage: StorageReport,
    pub(crate) backups: BackupReport,
    pub(crate) alarms: Vec<Alarm>,
    pub bytes: SizeReport,
    pub process: ProcessReport,
}

pub(crate) struct RaftReport {
    pub(crate) has_leader: Option<bool>,
    pub(crate) is_leader: bool,
    /// By fault injection.
    pub(crate) is_isolated: bool,
    /// The member has not caught up since its start.
    pub(crate) is_recovering: bool,
    pub(crate) voter_count: Option<f64>,
    pub(crate) target_size: Option<f64>,
    pub(crate) queued_proposals: Option<f64>,
    /// The leaders that the member has seen since its start.
    pub(crate) leader_count: Option<f64>,
    /// Those in its event log, oldest first: how many milliseconds ago, and the leader's ID unless it is this member.
    pub(crate) elections: Vec<(u64, Option<u64>)>,
    /// How many milliseconds ago it became a learner, for each time in its event log.
    pub(crate) demotion_ages_ms: Vec<u64>,
    /// Only the leader has the lags and the skews.
    pub(crate) lag_entries: BTreeMap<u64, f64>,
    pub(crate) behind_seconds: BTreeMap<u64, f64>,
    pub(crate) clock_skew_seconds: BTreeMap<u64, f64>,
    /// The means since the start.
    pub(crate) round_trip_ms: BTreeMap<u64, u64>,
}

pub(crate) struct StorageReport {
    pub(crate) problem: Option<HealthProblem>,
    pub(crate) is_low_on_space: bool,
    pub(crate) is_low_on_memory: bool,
    pub(crate) is_at_quota: bool,
    pub(crate) rejects_puts: bool,
    pub(crate) has_diverged: bool,
    pub(crate) is_damaged: bool,
    pub(crate) is_defragmenting: bool,
    /// The age of the oldest write that waits for a sync.
    pub(crate) unsynced_ms: u64,
    pub(crate) slow_syncs: Option<SlowOperations>,
    pub(crate) slow_commits: Option<SlowOperations>,
    pub(crate) key_count: Option<f64>,
    pub(crate) revision: Option<f64>,
    /// 0 before the first compaction.
    pub(crate) compacted_revision: Option<f64>,
    pub(crate) compacted_at: Option<f64>,
}

/// Sizes in bytes.
#[derive(Clone, Copy, Default)]
pub struct SizeReport {
    /// The database, the part of it that is in use, and its quota, as etcd defines them.
    pub database: Option<f64>,
    pub in_use: Option<f64>,
    pub quota: Option<f64>,
    /// The current keys and values.
    pub live: Option<f64>,
    pub data_files: Option<f64>,
    pub data_volume: Option<f64>,
    pub data_volume_free: Option<f64>,
    pub wal: Option<f64>,
    pub wal_volume: Option<f64>,
    pub wal_volume_free: Option<f64>,
    pub index: Option<f64>,
    pub memory_budget: Option<f64>,
    pub resident_memory: Option<f64>,
}

/// The resources and the credentials of the process.
pub struct ProcessReport {
    pub started_at: Option<f64>,
    pub cpu_seconds: Option<f64>,
    /// Their number and its limit.
    pub open_files: Option<(f64, f64)>,
    /// The purpose of the certificate that expires first, and the time.
    pub certificate_expiry: Option<(String, f64)>,
}

/// A time is 0 if there was no such event since the start.
pub(crate) struct BackupReport {
    pub(crate) taken_at: Option<f64>,
    /// The last results of each of [`BACKUP_TASKS`].
    pub(crate) failed_at: [Option<f64>; 2],
    pub(crate) succeeded_at: [Option<f64>; 2],
}

/// The state of a continuous backup. It remembers gaps and dropped points until it restarts.
pub(crate) struct BackupJobReport {
    pub(crate) lag_seconds: f64,
    pub(crate) is_full: bool,
    pub(crate) has_gap: bool,
    pub(crate) is_shortened: bool,
}

pub(crate) const BACKUP_TASKS: [&str; 2] = ["create", "verify"];

pub(crate) struct PrefixQuota {
    pub(crate) prefix: String,
    pub(crate) unit: &'static str,
    pub(crate) used: f64,
    /// Above 0.
    pub(crate) limit: f64,
}

/// Since the start, `slow` of `count` operations took more than `seconds`.
#[derive(Clone, Copy)]
pub(crate) struct SlowOperations {
    pub(crate) slow: f64,
    pub(crate) count: f64,
    pub(crate) seconds: f64,
}

/// From the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    Corrupt,
    NoSpace,
    Unknown,
}

#[derive(PartialEq, Eq)]
pub(crate) enum HealthProblem {
    FilesLost,
    DiskStalled,
    LowOnSpace,
    LowOnMemory,
    /// A problem without a rule of its own, with its description.
    Other(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WitnessState {
    Protected,
    Degraded,
    Waiting,
    NoFailover,
    Unused,
    /// A state of a later release.
    Unknown,
}

impl Alarm {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Corrupt => "CORRUPT",
            Self::NoSpace => "NOSPACE",
            Self::Unknown => "UNKNOWN",
        }
    }
}
