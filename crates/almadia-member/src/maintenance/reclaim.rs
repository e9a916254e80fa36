//! Reclaims memory and disk space fast enough to keep up with writes and compactions.

use super::{Maintenance, TICK};
use almadia_consensus::{BackgroundJob, ConsensusStopped, Urgency};
use almadia_store::View;
use almadia_store::disk::{DiskStore, StorageError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Revisions processed per step. A step delays the next apply batch by less than a millisecond.
const SLICE_REVISIONS: usize = 64;

/// Polling interval for memory usage. At a write rate of 50 MB/s, usage grows by 5 MB between checks.
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

impl Maintenance {
    /// Drops compacted revisions and evicts records in small steps between applies, checkpointing as eviction requires.
    pub(super) async fn free_memory(&self) -> Result<(), ConsensusStopped> {
        let mut retry_at = Instant::now();
        loop {
            self.consensus.view().fit_cache();
            // While space is short, puts are rejected and the log's spare files come first.
            let may_write = !self.gate.is_disk_low() && Instant::now() >= retry_at;
            if may_write && self.consensus.view().needs_checkpoint() {
                let _slice = self.keeper.scheduler().begin(BackgroundJob::Checkpoint);
                // A failure that lasts is logged by the regular checkpoints.
                if !self
                    .on_keeper(DiskStore::checkpoint)
                    .await?
                    .is_ok_and(|done| done.bytes_written > 0)
                {
                    retry_at = Instant::now() + TICK;
                }
            } else if self.consensus.view().has_leftovers() {
                let urgency = match self.consensus.view().is_over_budget() {
                    true => Urgency::Normal,
                    false => Urgency::Low,
                };
                let slice = self.consensus.compact_slice(SLICE_REVISIONS);
                self.keeper
                    .scheduler()
                    .run(BackgroundJob::Sweep, urgency, slice)
                    .await?;
            } else {
                self.consensus.next_tick(MEMORY_PAUSE).await;
            }
        }
    }

    /// Garbage-collects segments by rewriting them.
    pub(super) async fn free_disk(&self) -> Result<(), ConsensusStopped> {
        let (mut pause, mut has_failed) = (TICK, false);
        loop {
            match pause {
                Duration::ZERO => {}
                TICK => self.consensus.next_tick(TICK).await,
                pause => sleep(pause).await,
            }
            let (free_bytes, scheduler) = (self.sizes.unreserved_bytes(), self.keeper.scheduler().clone());
            let piece = self.on_keeper(move |keeper, view| -> Result<_, StorageError> {
                // Most calls find nothing to do, so a run of slices counts from its second one.
                let slice = (pause < TICK).then(|| scheduler.begin(BackgroundJob::GarbageCollection));
                if keeper.collect_garbage(view)? {
                    let urgency = urgency(keeper.disk_bytes(), keeper.disk_live_bytes(), free_bytes);
                    return Ok(slice.map_or(Duration::ZERO, |slice| slice.end(urgency)));
                }
                keeper.remove_replaced().map(|()| TICK)
            });
            let piece = piece.await?;
            if let Err(error) = &piece
                && !has_failed
            {
                tracing::warn!(%error, "failed to reclaim disk space from segment files; retrying");
            }
            // Each new attempt begins with pieces that succeed, so only the end of the work ends a failure.
            has_failed = piece.as_ref().map_or(true, |pause| has_failed && *pause != TICK);
            pause = piece.unwrap_or(TICK);
        }
    }

    /// Runs a job on the storage thread with the latest view. The disk store ignores views older than its checkpoint.
    pub(super) async fn on_keeper<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut DiskStore, &View) -> T + Send + 'static,
    ) -> Result<T, ConsensusStopped> {
        let newest = self.consensus.newest_view();
        let done = self.keeper.run(move |keeper| job(keeper, &newest.load())).await;
        done.map_err(|gone| ConsensusStopped(gone.to_string()))
    }
}

/// Returns the urgency of garbage collection, which rises as garbage accumulates and the volume fills.
fn urgency(file_bytes: u64, live_bytes: u64, free_bytes: u64) -> Urgency {
    let garbage_bytes = file_bytes.saturating_sub(live_bytes);
    if garbage_bytes > live_bytes.min(free_bytes) {
        Urgency::High
    } else if garbage_bytes > live_bytes / 2 || free_bytes < file_bytes {
        Urgency::Normal
    } else {
        Urgency::Low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_collection_speeds_up_when_it_falls_behind_or_space_is_short() {
        let rising = [Urgency::Low, Urgency::Normal, Urgency::High];
        assert_eq!([12, 17, 21].map(|files| urgency(files, 10, 100)), rising);
        assert_eq!([100, 5, 1].map(|free| urgency(12, 10, free)), rising);
    }
}
