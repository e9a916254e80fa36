//! Converts what members and bundles have only as text into a [`MemberReport`].
//!
//! No other module reads a metric by its name, or decides by a message. Metrics are the one source that etcd and every
//! release serve without a login or a quorum.

mod samples;
mod scrapes;

use std::collections::BTreeMap;

use almadia_proto::almadia_v1::{FailureCause, LinkTest, MemberFacts};
use almadia_proto::etcdserverpb::StatusResponse;
use almadia_proto::internal::{failure_cause, link_failure_cause};
use almadia_proto::message;

use crate::report::{
    Alarm, BACKUP_TASKS, BackupJobReport, BackupReport, HealthProblem, MemberReport, PrefixQuota,
    ProcessReport, RaftReport, SizeReport, SlowOperations, StorageReport, WitnessState,
};
use samples::{active_labels, by_peer, is_set, samples, value};
pub use samples::{hide_prefixes, metric_samples};
pub use scrapes::add_second_scrape;

const HAS_LEADER: &str = "etcd_server_has_leader";

impl MemberReport {
    /// Returns what the result of [`metric_samples`] reveals by itself.
    pub fn from_samples(metrics: Vec<String>) -> Self {
        Self::new(&message!(MemberFacts { metrics }))
    }

    pub(crate) fn new(facts: &MemberFacts) -> Self {
        let is_etcd = is_etcd(facts);
        let etcd_status = facts.status.as_ref().filter(|_| is_etcd);
        let build = active_labels(facts, "almadia_build_info")
            .next()
            .map(str::to_owned);
        let alarms = samples(facts, "etcd_debugging_server_alarms").filter(|sample| sample.value > 0.0);
        let alarms = alarms.map(|sample| alarm(sample.label_of("alarm_type")));
        Self {
            is_etcd,
            has_metrics: !facts.metrics.is_empty(),
            release: etcd_status.map(|status| status.version.clone()).or(build),
            cluster_version_max: value(facts, "almadia_max_cluster_version"),
            error_cause: recorded_cause(facts.error_cause(), &facts.error),
            inspection_error_cause: recorded_cause(facts.inspection_error_cause(), &facts.inspection_error),
            witness: witness(facts),
            prefix_quotas: prefix_quotas(facts),
            configured_peer_urls: setting(facts, "initial-advertise-peer-urls"),
            watch_count: value(facts, "etcd_debugging_mvcc_watcher_total"),
            watcher_lag_revisions: value(facts, "almadia_watcher_lag_revisions"),
            slow_watcher_count: value(facts, "etcd_debugging_mvcc_slow_watcher_total"),
            raft: raft(facts),
            storage: storage(facts),
            backups: backups(facts),
            // etcd's metric counts the activations, so it stays above 0 after one disarm.
            alarms: etcd_status.map_or_else(|| alarms.collect(), |status| status_alarms(status).collect()),
            bytes: sizes(facts, etcd_status),
            process: process(facts),
        }
    }
}

/// Returns whether a started member has provided any of these facts.
pub fn is_running(facts: &MemberFacts) -> bool {
    facts.health.is_some() || facts.status.is_some() || samples(facts, HAS_LEADER).next().is_some()
}

/// Returns the ID that the member at an endpoint has reported.
pub fn member_id(facts: &MemberFacts) -> Option<u64> {
    let health = facts
        .health
        .as_ref()
        .map(|health| health.member_id)
        .filter(|id| *id != 0);
    health
        .or_else(|| Some(facts.status.as_ref()?.header?.member_id))
        .or_else(|| u64::from_str_radix(samples(facts, "etcd_server_id").next()?.label(), 16).ok())
}

/// Returns the alarms that a status lists as `memberID:1 alarm:NOSPACE`.
pub fn status_alarms(status: &StatusResponse) -> impl Iterator<Item = Alarm> {
    let names = status
        .errors
        .iter()
        .filter_map(|error| error.split_once("alarm:"));
    names.map(|(_, name)| alarm(name.trim()))
}

/// Returns why the link to the member named `peer` has failed.
pub(crate) fn link_cause(link: &LinkTest, peer: &str) -> FailureCause {
    match link.error_cause() {
        FailureCause::Unspecified => link_failure_cause(&link.error, peer),
        cause => cause,
    }
}

/// Falls back to the message for the facts of an earlier release.
fn recorded_cause(cause: FailureCause, message: &str) -> FailureCause {
    match cause {
        FailureCause::Unspecified => failure_cause(message),
        cause => cause,
    }
}

/// Without metrics, as behind etcd's `--listen-client-http-urls`, etcd is what has none of Almadia's services.
fn is_etcd(facts: &MemberFacts) -> bool {
    match facts.metrics.is_empty() {
        true => facts.status.is_some() && facts.health.is_none() && facts.slow_requests.is_none(),
        false => samples(facts, "etcd_server_go_version").next().is_some(),
    }
}

fn setting(facts: &MemberFacts, name: &str) -> Option<String> {
    let mut settings = facts.host.as_ref()?.settings.iter();
    settings.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

fn raft(facts: &MemberFacts) -> RaftReport {
    let has_leader = value(facts, HAS_LEADER).map(|value| value > 0.0);
    // Reversed, so that the first event of a term remains.
    let elections = facts.events.iter().rev().filter_map(|event| match &*event.kind {
        "leader" => Some((event.term, (event.age_ms, None))),
        "follows" => Some((event.term, (event.age_ms, Some(event.peer_id)))),
        _ => None,
    });
    let demotions = facts.events.iter().filter(|event| event.kind == "learner");
    let counts = by_peer(facts, "etcd_network_peer_round_trip_time_seconds_count");
    let sums = by_peer(facts, "etcd_network_peer_round_trip_time_seconds_sum").into_iter();
    let round_trips = sums.filter_map(|(id, sum)| Some((id, (sum / counts.get(&id)? * 1000.0) as u64)));
    RaftReport {
        has_leader: has_leader.or(facts.status.as_ref().map(|status| status.leader != 0)),
        is_leader: is_set(facts, "etcd_server_is_leader") && has_leader == Some(true),
        is_isolated: is_set(facts, "almadia_isolated"),
        is_recovering: value(facts, "almadia_recovered") == Some(0.0),
        voter_count: value(facts, "almadia_cluster_voters"),
        target_size: value(facts, "almadia_cluster_wished_size"),
        queued_proposals: value(facts, "almadia_proposals_queued"),
        leader_count: value(facts, "etcd_server_leader_changes_seen_total"),
        elections: BTreeMap::from_iter(elections).into_values().collect(),
        demotion_ages_ms: demotions.map(|event| event.age_ms).collect(),
        lag_entries: by_peer(facts, "almadia_peer_lag_entries"),
        behind_seconds: by_peer(facts, "almadia_peer_behind_seconds"),
        clock_skew_seconds: by_peer(facts, "almadia_peer_clock_skew_seconds"),
        round_trip_ms: round_trips.collect(),
    }
}

fn storage(facts: &MemberFacts) -> StorageReport {
    let (health, problem) = (facts.health.as_ref(), health_problem(facts));
    let gates = Vec::from_iter(active_labels(facts, "almadia_gate_closed"));
    let unsynced_seconds = value(facts, "almadia_wal_unsynced_age_seconds").unwrap_or(0.0);
    let slower_than = |seconds, histogram| {
        let count = value(facts, &format!("{histogram}_count"))?;
        let slow = count - value(facts, &format!("{histogram}_bucket{{le=\"{seconds}\"}}"))?;
        Some(SlowOperations { slow, count, seconds })
    };
    StorageReport {
        is_low_on_space: gates.contains(&"disk")
            || health.is_some_and(|health| health.low_on_space)
            || problem == Some(HealthProblem::LowOnSpace),
        is_low_on_memory: gates.contains(&"memory") || health.is_some_and(|health| health.low_on_memory),
        is_at_quota: gates.contains(&"quota"),
        rejects_puts: !gates.is_empty(),
        problem,
        has_diverged: is_set(facts, "almadia_diverged"),
        is_defragmenting: is_set(facts, "etcd_disk_defrag_inflight"),
        is_damaged: is_set(facts, "almadia_store_damaged"),
        unsynced_ms: health.map_or((unsynced_seconds * 1000.0) as u64, |health| {
            health.unsynced_age_ms
        }),
        slow_syncs: slower_than(0.128, "etcd_disk_wal_fsync_duration_seconds"),
        slow_commits: slower_than(0.256, "etcd_disk_backend_commit_duration_seconds"),
        key_count: value(facts, "etcd_debugging_mvcc_keys_total"),
        revision: value(facts, "etcd_debugging_mvcc_current_revision")
            .or_else(|| Some(facts.status.as_ref()?.header?.revision as f64)),
        // etcd reports -1 before the first compaction.
        compacted_revision: value(facts, "etcd_debugging_mvcc_compact_revision").map(|at| at.max(0.0)),
        compacted_at: value(facts, "etcd_debugging_mvcc_db_compaction_last"),
    }
}

fn sizes(facts: &MemberFacts, etcd_status: Option<&StatusResponse>) -> SizeReport {
    let either = |name, field: fn(&StatusResponse) -> i64| {
        value(facts, name).or(etcd_status.map(|status| field(status) as f64))
    };
    SizeReport {
        database: either("etcd_mvcc_db_total_size_in_bytes", |status| status.db_size),
        in_use: either("etcd_mvcc_db_total_size_in_use_in_bytes", |status| {
            status.db_size_in_use
        }),
        quota: either("etcd_server_quota_backend_bytes", |status| status.db_size_quota),
        live: value(facts, "almadia_live_bytes"),
        data_files: value(facts, "almadia_data_files_bytes"),
        data_volume: value(facts, "almadia_disk_bytes"),
        data_volume_free: value(facts, "almadia_disk_free_bytes"),
        wal: value(facts, "almadia_wal_bytes"),
        wal_volume: value(facts, "almadia_wal_disk_bytes"),
        wal_volume_free: value(facts, "almadia_wal_disk_free_bytes"),
        index: value(facts, "almadia_store_index_bytes"),
        memory_budget: value(facts, "almadia_memory_budget_bytes"),
        resident_memory: value(facts, "process_resident_memory_bytes"),
    }
}

fn process(facts: &MemberFacts) -> ProcessReport {
    let presented = [
        ("server", facts.certificate_expiry_seconds),
        ("peer", facts.peer_certificate_expiry_seconds),
    ]
    .into_iter();
    ProcessReport {
        started_at: value(facts, "process_start_time_seconds"),
        cpu_seconds: value(facts, "process_cpu_seconds_total"),
        open_files: value(facts, "process_open_fds").zip(value(facts, "process_max_fds")),
        certificate_expiry: samples(facts, "almadia_certificate_expiry_timestamp_seconds")
            .map(|expiry| (expiry.label().to_owned(), expiry.value))
            .chain(presented.filter_map(|(purpose, seconds)| Some((purpose.to_owned(), seconds? as f64))))
            .min_by(|one, other| one.1.total_cmp(&other.1)),
    }
}

fn backups(facts: &MemberFacts) -> BackupReport {
    let last = |result, task| {
        let name = format!("almadia_backup_job_timestamp_seconds{{result=\"{result}\",task=\"{task}\"}}");
        value(facts, &name)
    };
    BackupReport {
        taken_at: value(facts, "almadia_last_backup_timestamp_seconds"),
        failed_at: BACKUP_TASKS.map(|task| last("failure", task)),
        succeeded_at: BACKUP_TASKS.map(|task| last("success", task)),
    }
}

/// Returns `None` unless the facts are those of a running `almadia backup follow`.
pub(crate) fn backup_job(facts: &MemberFacts) -> Option<BackupJobReport> {
    Some(BackupJobReport {
        lag_seconds: value(facts, "almadia_backup_follow_lag_seconds")?,
        is_full: is_set(facts, "almadia_backup_follow_full"),
        has_gap: is_set(facts, "almadia_backup_follow_gaps_total"),
        is_shortened: is_set(facts, "almadia_backup_follow_shortened_total"),
    })
}

fn prefix_quotas(facts: &MemberFacts) -> Vec<PrefixQuota> {
    let quotas = |unit, limits, used| {
        let used = BTreeMap::from_iter(samples(facts, used).map(|used| (used.labels, used.value)));
        samples(facts, limits).filter_map(move |limit| {
            Some(PrefixQuota {
                prefix: limit.label().to_owned(),
                unit,
                used: *used.get(limit.labels)?,
                limit: Some(limit.value).filter(|limit| *limit > 0.0)?,
            })
        })
    };
    let bytes = quotas("bytes", "almadia_quota_limit_bytes", "almadia_quota_used_bytes");
    let keys = quotas("keys", "almadia_quota_limit_keys", "almadia_quota_used_keys");
    bytes.chain(keys).collect()
}

fn health_problem(facts: &MemberFacts) -> Option<HealthProblem> {
    let health = facts.health.as_ref();
    let name = health.map(|health| &*health.problem);
    let name = name.or_else(|| active_labels(facts, "almadia_health_problem").next())?;
    Some(match name {
        "" => return None,
        "files_lost" => HealthProblem::FilesLost,
        "disk_stalled" => HealthProblem::DiskStalled,
        "disk_full" | "data_volume_full" | "low_on_space" => HealthProblem::LowOnSpace,
        "low_on_memory" => HealthProblem::LowOnMemory,
        _ => HealthProblem::Other(health.map_or(name, |health| &health.description).to_owned()),
    })
}

fn witness(facts: &MemberFacts) -> Option<WitnessState> {
    let name = facts.health.as_ref().map(|health| &*health.witness_state);
    let name = name.or_else(|| active_labels(facts, "almadia_witness_state").next())?;
    Some(match name {
        "" => return None,
        "protected" => WitnessState::Protected,
        "degraded" => WitnessState::Degraded,
        "waiting" => WitnessState::Waiting,
        "no_failover" => WitnessState::NoFailover,
        "unused" => WitnessState::Unused,
        _ => WitnessState::Unknown,
    })
}

fn alarm(name: &str) -> Alarm {
    let mut known = [Alarm::Corrupt, Alarm::NoSpace].into_iter();
    known.find(|alarm| alarm.name() == name).unwrap_or(Alarm::Unknown)
}
