//! Reports the last backup, and how far undo reaches.

use crate::facts::{ClusterState, names};
use crate::finding::Finding;
use crate::finding::Severity::{Note, Problem, Warning};
use crate::report::BACKUP_TASKS;
use crate::text::{ago, duration};
use crate::thresholds::{BACKUP_AGE_SECONDS, BACKUP_LAG_SECONDS};

pub(super) fn failing(cluster: &ClusterState<'_>) -> Option<Finding> {
    BACKUP_TASKS.into_iter().enumerate().find_map(|(at, task)| {
        let failed_at = cluster.highest(|report| report.backups.failed_at[at])?;
        (failed_at > cluster.highest(|report| report.backups.succeeded_at[at])?).then(|| {
            Finding::new(Problem, "backup_failing", format!("the last 'backup {task}' failed {}", since(cluster, failed_at)))
                .advise("read the last line of the job's log, correct its credentials or its destination, and run it again")
        })
    })
}

/// A member forgets its backups when it restarts, so only the time since the last restart is known to have none.
pub(super) fn age(cluster: &ClusterState<'_>) -> Option<Finding> {
    let taken_at = cluster.highest(|report| report.backups.taken_at)?;
    let started_at = cluster.highest(|report| report.process.started_at)?;
    let last = match taken_at > 0.0 {
        true => format!("the last backup was taken {}", since(cluster, taken_at)),
        false => format!(
            "no backup is recorded since the last start of a member, {}",
            since(cluster, started_at)
        ),
    };
    let sources = names(
        cluster
            .members()
            .filter(|member| member.facts.continuous_backups > 0),
    );
    Some(if !sources.is_empty() {
        let snapshot = if taken_at > 0.0 {
            format!("; the last snapshot was taken {}", since(cluster, taken_at))
        } else {
            String::new()
        };
        let unchecked = match cluster.facts.backup_job {
            Some(_) => "",
            None => "; --backup-metrics would check its archive",
        };
        Finding::new(
            Note,
            "backup",
            format!("a continuous backup is reading from {sources}{snapshot}{unchecked}"),
        )
    } else if cluster.now_seconds() - taken_at.max(started_at) > BACKUP_AGE_SECONDS {
        Finding::new(Warning, "backup_old", last)
            .advise("check the backup job, and take a backup now")
            .run("backup create almadia-backups")
    } else {
        Finding::new(Note, "backup", last)
    })
}

#[rustfmt::skip] // One finding a line.
pub(super) fn continuous(cluster: &ClusterState<'_>) -> Vec<Finding> {
    let Some(facts) = &cluster.facts.backup_job else { return Vec::new() };
    let finding = |severity, kind, predicate: &str, advice: &str| {
        Finding::new(severity, kind, format!("the continuous backup at {} {predicate}", facts.endpoint)).advise(advice)
    };
    let Some(job) = crate::adapter::backup_job(facts) else {
        return vec![finding(Problem, "archive_stopped", "serves no metrics", "check the address, and start 'almadia backup follow' before the history is compacted")];
    };
    let lags = format!("lags by {}", duration((job.lag_seconds * 1000.0) as u64));
    let findings = [
        job.is_full.then(|| finding(Problem, "archive_full", "waits for space", "free space on its volume, or raise --max-size")),
        (job.lag_seconds > BACKUP_LAG_SECONDS).then(|| finding(Problem, "archive_lagging", &lags, "read the cause in the job's log")),
        job.has_gap.then(|| finding(Warning, "archive_gap", "has missed changes since its start", "'almadia backup list' shows what can be restored")),
        job.is_shortened.then(|| finding(Warning, "archive_shortened", "has dropped its oldest points for lack of space", "give it more space, or shorten --keep-for")),
    ];
    findings.into_iter().flatten().collect()
}

pub(super) fn undo_reach(cluster: &ClusterState<'_>) -> Option<Finding> {
    let status = cluster.facts.retention.as_ref()?;
    let point = |revision: i64, time_ms: u64| match time_ms {
        0 => format!("to revision {revision}"),
        _ => format!(
            "{} (to revision {revision})",
            duration(status.now_ms.saturating_sub(time_ms))
        ),
    };
    let mut message = format!(
        "undo reaches back {}",
        point(status.oldest_revision, status.oldest_time_ms)
    );
    if status.retained_revision > 0 {
        message += &format!(
            ", and {} for retained keys",
            point(status.retained_revision, status.retained_time_ms)
        );
    }
    Some(Finding::new(Note, "undo_reach", message))
}

fn since(cluster: &ClusterState<'_>, unix_seconds: f64) -> String {
    ago(((cluster.now_seconds() - unix_seconds) * 1000.0) as u64)
}
