//! Copies the keys of kine, which has no snapshots and cannot block writes.
//!
//! Each pass lists all keys at one revision, and sends the differences to the target. The command never writes to kine.

mod difference;
mod listing;
mod source;

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use self::difference::KeyspaceDiff;
use self::listing::KineListing;
pub(super) use self::source::is_kine;
use self::source::{HEALTH_KEY, KineSource};
use super::target::MigrationTarget;
use super::{MigrationError, RETRY_PAUSE};
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::output::{Report, tell};
use crate::progress::ProgressReporter;

/// A fixed source ID, since kine has no cluster ID. Each pass's comparison detects a different database instead.
const SOURCE_ID: u64 = u64::from_be_bytes(*b"\0\0\0\0kine");

/// Minimum time without writes before a cut-over. A running API server renews its leases every 10 s.
const QUIET_MIN: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The cut-over is abandoned when this many passes after the first have found writes.
const BUSY_PASSES_MAX: usize = 3;

/// If kine keeps expiring keys, the cut-over proceeds after this many passes without a write.
const QUIET_PASSES_MAX: usize = 3;

/// Maximum number of consecutive interrupted comparisons (for example by a compaction) before the command fails.
const COMPARISONS_MAX: usize = 5;

pub(super) async fn run(
    source: &Cluster,
    cluster: &Cluster,
    cuts_over: bool,
) -> Result<Report, CommandError> {
    // A wrong or unreadable database must not leave the target closed for writes.
    let kine = KineSource::open(source).await?;
    let mut target = MigrationTarget::begin(cluster, SOURCE_ID).await?;
    if target.is_finished() {
        return already_finished(&kine, &target).await;
    }
    let migrated = migrate(&kine, &mut target, cuts_over).await;
    migrated.inspect_err(|error| target.explain_reopening(error))
}

async fn migrate(
    kine: &KineSource,
    target: &mut MigrationTarget,
    cuts_over: bool,
) -> Result<Report, CommandError> {
    tell("almadia: the source is kine; copying its current keys without their history");
    let (listing, _) = pass(kine, target).await?;
    if !listing.revisions().any(|(_, key)| {
        key.starts_with(b"/registry/") && key != HEALTH_KEY || key.ends_with(b"/namespaces/default")
    }) {
        tell(
            "almadia: warning: kine has no Kubernetes objects under /registry; check that this is the right database",
        );
    }
    if !cuts_over {
        let (revision, keys) = (listing.revision, listing.len());
        return Ok(Report::new(
            format!(
                "copied {keys} keys at revision {revision}; to finish, stop kine's clients and run this \
                 command with --cut-over\n"
            ),
            json!({ "cut_over": false, "revision": revision, "keys": keys }),
        ));
    }
    let listing = copy_until_quiet(kine, target, listing).await?;
    target.finish(listing.leases()).await.map_err(unconfirmed)?;
    check_late_writes(kine, target, listing.revision).await?;
    Ok(finished("cut over", target, &listing))
}

/// Synchronizes the target to kine's current revision, and returns the differences that were found.
async fn pass(
    kine: &KineSource,
    target: &mut MigrationTarget,
) -> Result<(KineListing, KeyspaceDiff), CommandError> {
    let (listing, difference) = compare(kine, target, target.revision()).await?;
    difference.check_continues(target.revision(), listing.revision)?;
    // Only the newest version of each key is copied, so all earlier revisions must count as compacted.
    target.restart(listing.revision, None);
    let (mut progress, total) = (ProgressReporter::new(), difference.len() as u64);
    for (done, record) in (1..).zip(difference.records(&listing, target.revision())) {
        target.push(&record?).await?;
        progress.show_share(done, total, || format!("{done} of {total} changes copied"));
    }
    target.flush(listing.revision).await?;
    Ok((listing, difference))
}

/// Compares kine's current keys with the target's at `revision`.
async fn compare(
    kine: &KineSource,
    target: &MigrationTarget,
    revision: i64,
) -> Result<(KineListing, KeyspaceDiff), CommandError> {
    let attempt = async || -> Result<_, MigrationError> {
        let listing = kine.list().await?;
        let mut difference = KeyspaceDiff::from_empty(&listing);
        let mut pages = target.pages_at(revision, false).await?;
        while let Some(page) = pages.next().await? {
            difference.compare(&listing, &page)?;
        }
        Ok((listing, difference))
    };
    for _ in 0..COMPARISONS_MAX {
        match attempt().await {
            Ok(compared) => return Ok(compared),
            Err(MigrationError::Failed(error)) => return Err(error),
            Err(MigrationError::Outdated(reason)) => {
                tell(format_args!("almadia: {reason}; reading all keys again"))
            }
            Err(MigrationError::Interrupted) => break,
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(CommandError::failed(format!(
        "failed to read all keys in {COMPARISONS_MAX} attempts; stop kine's clients, and run the command again"
    )))
}

/// Repeats passes until the target matches kine, ignoring expired keys, after [`QUIET_MIN`] without a write.
async fn copy_until_quiet(
    kine: &KineSource,
    target: &mut MigrationTarget,
    first: KineListing,
) -> Result<KineListing, CommandError> {
    tell(format_args!(
        "almadia: copied {} keys; checking for {} s that no client writes to kine",
        first.len(),
        QUIET_MIN.as_secs()
    ));
    let (mut quiet_at, mut busy_passes, mut quiet_passes) = (first.taken_at + QUIET_MIN, 0, 0);
    drop(first);
    loop {
        while Instant::now() < quiet_at && kine.revision().await? == target.revision() {
            sleep(POLL_INTERVAL).await;
        }
        let (listing, difference) = pass(kine, target).await?;
        let Some(writes) = difference.describe_writes() else {
            // A write during the pass can still be copied now, but only reported once the target is open.
            quiet_passes += usize::from(listing.taken_at >= quiet_at);
            let is_current = kine.revision().await? == listing.revision;
            if quiet_passes > 0 && is_current || quiet_passes == QUIET_PASSES_MAX {
                return Ok(listing);
            }
            continue;
        };
        (quiet_at, busy_passes, quiet_passes) = (listing.taken_at + QUIET_MIN, busy_passes + 1, 0);
        if busy_passes == BUSY_PASSES_MAX {
            return Err(CommandError::failed(format!(
                "cut-over aborted: a client is still writing to kine ({writes}); stop all k3s servers and \
                 API servers that use this database, and run the command again"
            )));
        }
        tell(format_args!(
            "almadia: copied new writes to kine ({writes}); waiting again"
        ));
    }
}

fn unconfirmed(error: CommandError) -> CommandError {
    match error {
        CommandError::Refused { .. } => error,
        _ => CommandError::Unknown {
            reason: format!(
                "the cut-over may have completed; run the same command again to resolve this: {}",
                error.into_cause()
            ),
        },
    }
}

/// Checks for writes that kine accepted between the last pass and the target becoming writable.
async fn check_late_writes(
    kine: &KineSource,
    target: &MigrationTarget,
    revision: i64,
) -> Result<(), CommandError> {
    let late_writes = async {
        if kine.revision().await? == revision {
            return Ok::<_, CommandError>(None);
        }
        Ok(compare(kine, target, revision).await?.1.describe_writes())
    };
    match late_writes.await {
        Ok(None) => Ok(()),
        Ok(Some(writes)) => Err(CommandError::failed(format!(
            "a client wrote to kine during the cut-over at revision {revision}, and the new cluster lacks these \
             writes ({writes}); stop that client, and migrate into a new, empty cluster"
        ))),
        Err(error) => Err(CommandError::failed(format!(
            "the cut-over has completed, but the last check for writes to kine failed; run the command again \
             before you start any client: {}",
            error.into_cause()
        ))),
    }
}

/// Handles a finished migration. The cut-over revision is not recorded, so differences may come from either side.
async fn already_finished(kine: &KineSource, target: &MigrationTarget) -> Result<Report, CommandError> {
    let (listing, difference) = compare(kine, target, target.revision()).await?;
    match difference.describe_writes() {
        None => Ok(finished(
            "the cut-over has already completed; kine is",
            target,
            &listing,
        )),
        Some(writes) => Err(CommandError::failed(format!(
            "the cut-over has already completed, and kine and the new cluster now differ ({writes}). This is \
             expected if clients use the new cluster or these keys have expired there. Otherwise a client \
             wrote to kine after the cut-over; stop that client, and migrate into a new, empty cluster"
        ))),
    }
}

fn finished(outcome: &str, target: &MigrationTarget, listing: &KineListing) -> Report {
    let (revision, keys, urls) = (listing.revision, listing.len(), target.urls());
    let text = format!(
        "{outcome} at revision {revision}: {keys} keys, identical in kine and the new cluster\nstop kine, which \
         still accepts writes, and point every client at {} (k3s: --datastore-endpoint)\n",
        urls.join(",")
    );
    Report::new(
        text,
        json!({ "cut_over": true, "revision": revision, "keys": keys, "pause_seconds": null, "endpoints": urls }),
    )
}
