//! Compares source and target at the last copied revision: `almadia migrate --verify`.
//!
//! It only reads, so it does not supersede the command that copies.

use serde_json::json;
use tonic::Code;

use super::comparison::KeyComparison;
use super::source::MigrationSource;
use super::{MigrationError, RETRY_PAUSE, current_header, patient};
use crate::cluster::Cluster;
use crate::error::{CommandError, EXIT_FAILED};
use crate::output::{Report, escaped};
use crate::progress::ProgressReporter;

pub use crate::released::migrate::verify::{flag, is_requested, run};

/// Maximum number of differing keys that are listed. The rest are only counted.
const LISTED_KEYS_MAX: usize = 10;

/// Maximum number of comparisons that a compaction or a failover may interrupt before the command fails.
const ATTEMPTS_MAX: usize = 3;

pub(super) async fn compare_clusters(
    source: MigrationSource,
    target: &Cluster,
) -> Result<Report, CommandError> {
    super::target::distinct_id(target, source.id()).await?;
    let (target, mut cause) = (patient(target), String::new());
    for _ in 0..ATTEMPTS_MAX {
        let (revision, newest) = revisions(&source, &target).await?;
        let reason = match compare(&source, &target, revision, newest).await {
            Ok(report) => return Ok(report),
            Err(MigrationError::Failed(error)) if error.is_refused(Code::OutOfRange) => error.into_cause(),
            Err(MigrationError::Failed(error)) if error.is_refused(Code::Unimplemented) => {
                return Err(CommandError::usage(
                    "--endpoints must be the new Almadia cluster, and --from must be etcd",
                ));
            }
            Err(MigrationError::Failed(error)) => return Err(error),
            Err(MigrationError::Outdated(reason)) => reason,
            Err(MigrationError::Interrupted) => "interrupted".to_owned(),
        };
        cause = format!(
            "cannot compare at revision {revision}, with a lag of {} revisions: {reason}",
            newest - revision
        );
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(CommandError::failed(format!(
        "{cause}; check that 'almadia migrate' is running and has completed its initial copy"
    )))
}

/// Returns the revisions of the target and of the source. In this order, a copy is never ahead.
async fn revisions(source: &MigrationSource, target: &Cluster) -> Result<(i64, i64), CommandError> {
    match (current_header(target).await?.revision, source.revision().await?) {
        (copied, newest) if copied > newest => Err(CommandError::failed(format!(
            "the new cluster is at revision {copied}, after etcd's revision {newest}: it has accepted writes since a \
             cut-over, or is not a copy of the cluster at --from"
        ))),
        (..=1, newest @ 2..) => Err(CommandError::failed(format!(
            "nothing is copied yet, and etcd is at revision {newest}; first start this command without --verify"
        ))),
        revisions => Ok(revisions),
    }
}

async fn compare(
    source: &MigrationSource,
    target: &Cluster,
    revision: i64,
    newest: i64,
) -> Result<Report, MigrationError> {
    let mut comparison = KeyComparison::begin(source.cluster(), target, revision).await?;
    let (mut progress, mut listed, mut count) = (ProgressReporter::new(), Vec::new(), 0);
    while let Some(keys) = comparison.next().await? {
        count += keys.len();
        let wanted = keys.iter().take(LISTED_KEYS_MAX - listed.len());
        listed.extend(wanted.map(|key| format!("{:.200}", escaped(key))));
        progress.show(|| format!("{} keys compared", comparison.compared_count));
    }
    let (keys, lag) = (comparison.compared_count, newest - revision);
    let verdict = match count {
        0 => format!("SAME at revision {revision}: {keys} keys, identical in both clusters"),
        _ => format!(
            "DIFFERENT at revision {revision}: {count} keys differ, beginning with\n  {}",
            listed.join("\n  ")
        ),
    };
    let json = json!({
        "revision": revision,
        "source_revision": newest,
        "lag_revisions": lag,
        "keys": keys,
        "different": count > 0,
        "different_count": count,
        "different_keys": listed,
    });
    let mut report = Report::new(
        format!("{verdict}\nlag: {lag} revisions; etcd was at revision {newest}\n"),
        json,
    );
    if count > 0 {
        report.exit_code = EXIT_FAILED;
    }
    Ok(report)
}
