//! Reclaims memory and disk space fast enough to keep up with writes and compactions.

use super::{Maintenance, TICK};
use almadia_consensus::{BackgroundJob, ConsensusStopped, Urgency};
use almadia_store::View;
use almadia_store::disk::{DiskStore, StorageError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Revisions processed per step. A step delays the next apply batch by less than a millisecond.
const SLICE_REVISIONS: usize = 64;

/// Polling interval for memory usage. At a write rate of 50 MB/s, usage grows by 5 MB between checks.
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

impl Maintenance {
    /// Drops compacted revisions and evicts records in small steps between applies, checkpointing as eviction requires.
    pub(super) async fn free_memory(&self) -> Result<(), ConsensusStopped> {
        let (checkpointed, swept) = (Notify::new(), Notify::new());
        // A sweep waits for the applier, which must not delay the next checkpoint.
        tokio::select! {
            biased;
            stopped = self.checkpoint_backlog(&checkpointed, &swept) => stopped,
            stopped = self.sweep(&checkpointed, &swept) => stopped,
        }
    }

    /// Writes the checkpoints that eviction needs, and retries failed ones.
    async fn checkpoint_backlog(
        &self,
        checkpointed: &Notify,
        swept: &Notify,
    ) -> Result<(), ConsensusStopped> {
        let mut had_failed = false;
        loop {
            let has_failed = self.consensus.has_checkpoint_failed();
            // While space is short, puts are rejected and the log's spare files come first.
            if has_failed || !self.disk_plan().is_low() && self.consensus.view().needs_checkpoint() {
                self.consensus.checkpoint_backlog().await;
                checkpointed.notify_one();
            } else if had_failed {
                // Only a regular checkpoint allows the log to be purged.
                self.consensus.checkpoint().await?;
            }
            had_failed = has_failed;
            self.pause_until(swept).await;
        }
    }

    async fn sweep(&self, checkpointed: &Notify, swept: &Notify) -> Result<(), ConsensusStopped> {
        loop {
            self.consensus.view().fit_cache();
            if self.consensus.view().has_leftovers() {
                let urgency = match self.consensus.view() {
                    // Requests may be waiting for a pending deletion.
                    view if view.deletion_pending() || view.is_over_budget() => Urgency::Normal,
                    _ => Urgency::Low,
                };
                let slice = self.consensus.compact_slice(SLICE_REVISIONS);
                self.keeper
                    .scheduler()
                    .run(BackgroundJob::Sweep, urgency, slice)
                    .await?;
                swept.notify_one();
            } else {
                self.pause_until(checkpointed).await;
            }
        }
    }

    async fn pause_until(&self, event: &Notify) {
        tokio::select! {
            biased;
            () = event.notified() => {}
            () = self.consensus.next_tick(MEMORY_PAUSE) => {}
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
