//! Counts health checks and backups.

use crate::proto::almadia_v1::ReportBackupRequest;
use almadia_metrics::{Counter, Family, Gauge, Histogram, metrics};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

metrics! {
    /// Health check and backup metrics. Clones share state.
    #[derive(Clone, Debug)]
    pub(crate) struct ProbeMetrics {
        healthy: Counter
            => "etcd_server_health_success", "The total number of successful health checks";
        unhealthy: Counter
            => "etcd_server_health_failures", "The total number of failed health checks";
        check: Family<Gauge> = Family::new(&["name", "type"], Gauge::default)
            => "etcd_server_healthcheck", "The result of each kind of healthcheck.";
        checks: Family<Counter> = Family::new(&["name", "status", "type"], Counter::default)
            => "etcd_server_healthchecks_total", "The total number of each kind of healthcheck.";
        last_backup: Gauge
            => "almadia_last_backup_timestamp_seconds", "Unix time of the last complete backup taken from this member, or 0 if there was none since the member started.";
        backup_jobs: Family<Gauge> = Family::new(&["result", "task"], Gauge::default)
            .showing(&["failure", "create"]).showing(&["success", "create"]).showing(&["failure", "verify"]).showing(&["success", "verify"])
            => "almadia_backup_job_timestamp_seconds", "Unix time at which `almadia backup` last reported this result to this member, or 0 if it has not since the member started.";
        backups: Histogram = Histogram::doubling(Duration::from_millis(10), 17)
            => "etcd_disk_backend_snapshot_duration_seconds", "The latency distribution of backend snapshots.";
    }
}

impl ProbeMetrics {
    /// Counts a `/health` response.
    pub(crate) fn note_health(&self, is_healthy: bool) {
        if is_healthy {
            self.healthy.inc();
        } else {
            self.unhealthy.inc();
        }
    }

    /// Counts the result of one check of `/livez` or `/readyz`. Returns whether the check has just begun to fail.
    pub(crate) fn note_check(&self, kind: &str, name: &str, is_right: bool) -> bool {
        let (last, failures) = (self.check.with(&[name, kind]), [name, "error", kind]);
        let begins_to_fail = !is_right && (last.get() == 1 || self.checks.with(&failures).get() == 0);
        last.set(is_right.into());
        let status = if is_right { "success" } else { "error" };
        self.checks.with(&[name, status, kind]).inc();
        begins_to_fail
    }

    /// Records a completed snapshot transfer. A backup job's snapshot counts as a backup only once the job has stored
    /// it.
    pub(crate) fn note_backup(&self, took: Duration, is_for_job: bool) {
        self.backups.note(took);
        if !is_for_job {
            self.last_backup.set(unix_seconds());
        }
    }

    /// Records the result of `almadia backup`.
    pub(crate) fn note_backup_job(&self, report: ReportBackupRequest) {
        let labels = [
            if report.has_failed { "failure" } else { "success" },
            if report.is_drill { "verify" } else { "create" },
        ];
        self.backup_jobs.with(&labels).set(unix_seconds());
        if !report.has_failed && !report.is_drill {
            self.last_backup.set(unix_seconds());
        }
    }
}

fn unix_seconds() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_reported_once_until_check_recovers() {
        let probes = ProbeMetrics::default();
        let begins = [false, false, true, true, false, false]
            .map(|is_right| probes.note_check("readyz", "disk", is_right));
        assert_eq!(begins, [true, false, false, false, true, false]);
    }

    #[test]
    fn health_checks_and_backups_are_recorded() {
        let probes = ProbeMetrics::default();
        probes.note_health(true);
        probes.note_health(false);
        probes.note_health(false);
        assert_eq!((probes.healthy.get(), probes.unhealthy.get()), (1, 2));
        probes.note_check("readyz", "non_learner", true);
        probes.note_check("readyz", "non_learner", false);
        let count = |status| probes.checks.with(&["non_learner", status, "readyz"]).get();
        assert_eq!((count("success"), count("error")), (1, 1));
        assert_eq!(probes.check.with(&["non_learner", "readyz"]).get(), 0);
        assert_eq!(probes.last_backup.get(), 0);
        probes.note_backup(Duration::from_secs(3), false);
        assert_eq!(probes.backups.read().sum, 3.0);
        assert!(probes.last_backup.get() > 1_700_000_000);
    }
}
