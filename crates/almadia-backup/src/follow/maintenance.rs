//! Lists the archive periodically, takes a snapshot when one is due, and deletes objects.
//!
//! Decisions depend only on the listing, so maintenance also works after a crash or alongside a second job.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use almadia_archive::DeleteOutcome;
use almadia_archive::archive::{Catalog, Chunk, Snapshot, expired};
use almadia_client::error::CommandError;
use almadia_pacing::Backoff;
use tokio::time::{Instant, sleep, timeout};

use super::monitor::MonitoredOperation;
use super::{FollowJob, RETRY_PAUSE, TimelineProgress, snapshot};

/// Maximum interval between archive listings.
const ROUND_MAX: Duration = Duration::from_secs(30);

/// A snapshot is due when the chunks since the last snapshot exceed both its size and this threshold. This bounds the
/// restore time.
const CHAIN_BYTES_MIN: u64 = 256 << 20;

/// Maximum backoff after a failed snapshot. The delay doubles, because each attempt forces a member to checkpoint.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Maximum number of deletions per round, so that snapshots are not delayed.
const DELETIONS_MAX: usize = 1000;

struct ArchiveMaintenance<'a> {
    job: &'a FollowJob<'a>,
    progress: &'a TimelineProgress,
    /// Chunks that were redundant at the last listing. Deletion is delayed by one round so that readers can finish.
    covered: BTreeSet<Chunk>,
    snapshot_backoff: Backoff,
    next_snapshot_at: Instant,
}

pub(super) async fn run(job: &FollowJob<'_>, progress: &TimelineProgress) -> Infallible {
    let interval = Duration::from_millis(job.snapshot_interval_ms / 4).clamp(RETRY_PAUSE, ROUND_MAX);
    let mut upkeep = ArchiveMaintenance {
        job,
        progress,
        covered: BTreeSet::new(),
        snapshot_backoff: Backoff::new(RETRY_PAUSE, SNAPSHOT_PAUSE_MAX),
        next_snapshot_at: Instant::now(),
    };
    loop {
        if let Err(error) = upkeep.round().await {
            job.monitor.note_failure(MonitoredOperation::Store, &error);
        }
        if *progress.is_restorable.borrow() {
            let _ = timeout(interval, job.space.grown.notified()).await;
        } else {
            sleep(upkeep.snapshot_backoff.delay().min(interval)).await;
        }
        if let Ok(status) = job.source.status().await {
            job.monitor.note_cluster_time(status.now_ms);
        }
    }
}

/// Immediately deletes the chunks that are covered by other chunks.
pub(super) async fn delete_covered(job: &FollowJob<'_>) -> Result<(), CommandError> {
    let covered = Catalog::load(&job.folder).await?.covered();
    delete(job, covered.iter().map(Chunk::name)).await.map(drop)
}

impl ArchiveMaintenance<'_> {
    async fn round(&mut self) -> Result<(), CommandError> {
        let job = self.job;
        // Before the listing, which therefore has it.
        let head = *self.progress.stored.borrow();
        let catalog = job.list().await?;
        self.progress.listed_clock_ms.set(catalog.clock_ms());
        let first = catalog.snapshots_of(head.timeline).first().copied();
        self.progress.first_snapshot.update(|known| known.or(first));
        let base = catalog.base(head.timeline, head.end.position);
        self.note_base(base);
        let exact = base.filter(|base| base.mark.position.sequence >= self.progress.dropped_sequence.get());
        if !is_snapshot_due(job, &catalog, &head, exact) {
            job.monitor.note_full(MonitoredOperation::Snapshot, false);
        } else if self.next_snapshot_at <= Instant::now() && !job.monitor.is_full(MonitoredOperation::Store) {
            self.take_snapshot().await;
        }
        let expired = job.keep_ms.map(|keep_ms| expired(&catalog, &head, keep_ms));
        let before = std::mem::replace(&mut self.covered, BTreeSet::from_iter(catalog.covered()));
        let outcome = delete(job, expired.into_iter().flatten()).await;
        match outcome.and(delete(job, before.intersection(&self.covered).map(Chunk::name)).await) {
            Ok(_) => job.monitor.note_success(MonitoredOperation::Prune),
            Err(error) => job.monitor.note_failure(MonitoredOperation::Prune, &error),
        }
        Ok(())
    }

    async fn take_snapshot(&mut self) {
        match snapshot::take(self.job, self.progress).await {
            Ok(snapshot) => {
                self.job.monitor.note_success(MonitoredOperation::Snapshot);
                self.note_base(Some(snapshot));
                self.snapshot_backoff.reset();
                crate::report(self.job.cluster, crate::BackupJobKind::Create, false).await;
            }
            Err(error) => {
                self.job
                    .monitor
                    .note_failure(MonitoredOperation::Snapshot, &error);
                // A snapshot that did not fit was not requested.
                if !self.job.monitor.is_full(MonitoredOperation::Snapshot) {
                    self.next_snapshot_at = Instant::now() + self.snapshot_backoff.advance();
                }
            }
        }
    }

    fn note_base(&self, base: Option<Snapshot>) {
        self.progress.first_snapshot.update(|known| known.or(base));
        let was_restorable = self.progress.is_restorable.send_replace(base.is_some());
        match base {
            Some(base) if was_restorable => self.job.monitor.note_snapshot(&base),
            Some(base) => {
                self.job.monitor.note_snapshot(&base);
                self.job.monitor.note_restorable(&self.progress.stored.borrow());
            }
            None if was_restorable => {
                self.job.monitor.note_gap();
                tracing::warn!(
                    "objects of the archive were deleted by another program; taking a new snapshot"
                );
            }
            None => {}
        }
    }
}

fn is_snapshot_due(job: &FollowJob<'_>, catalog: &Catalog, head: &Chunk, base: Option<Snapshot>) -> bool {
    // Another job may be ahead of this one.
    let Some(newest) = base.and(catalog.snapshots_of(head.timeline).last()) else {
        return true;
    };
    let chain = catalog.chain(head.timeline, newest.mark);
    let mut chain_bytes_max = newest.bytes.max(CHAIN_BYTES_MIN);
    if job.keep_ms.is_some() {
        // Chunks can be dropped only after the next snapshot, so that one is taken while it still fits. The lower bound
        // keeps the downloads in proportion to the changes.
        let spare_bytes = job.space.capacity_bytes().saturating_sub(2 * newest.bytes);
        chain_bytes_max = chain_bytes_max.min((spare_bytes / 4).max(newest.bytes / 4));
    }
    // The first chunk may consist mostly of changes that the snapshot has.
    let later = chain
        .iter()
        .filter(|chunk| chunk.start.position >= newest.mark.position);
    head.clock_ms.saturating_sub(newest.clock_ms) >= job.snapshot_interval_ms
        || later.map(|chunk| chunk.bytes).sum::<u64>() > chain_bytes_max
}

/// Deletes objects in order, stopping at the first that cannot be deleted so that chains stay intact. Returns the
/// number of deleted objects.
pub(super) async fn delete(
    job: &FollowJob<'_>,
    names: impl Iterator<Item = String>,
) -> Result<usize, CommandError> {
    let mut count = 0;
    for name in names.take(DELETIONS_MAX) {
        if let DeleteOutcome::Locked(why) = job.folder.delete(&name).await? {
            tracing::debug!(name, why, "an old object is locked");
            break;
        }
        count += 1;
    }
    Ok(count)
}
