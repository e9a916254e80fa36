//! Reports the last backup, and how far undo reaches.

use crate::facts::{ClusterState, names};
use crate::finding::Finding;
use crate::finding::Severity::{Note, Problem, Warning};
use crate::report::BACKUP_TASKS;
use crate::text::{ago, duration};
use crate::thresholds::BACKUP_AGE_SECONDS;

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
        Finding::new(
            Note,
            "backup",
            format!("a continuous backup is reading from {sources}{snapshot}"),
        )
    } else if cluster.now_seconds() - taken_at.max(started_at) > BACKUP_AGE_SECONDS {
        Finding::new(Warning, "backup_old", last)
            .advise("check the backup job, and take a backup now")
            .run("backup create almadia-backups")
    } else {
        Finding::new(Note, "backup", last)
    })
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
