//! Frees memory and disk space at the pace at which writes and compactions use them.

use super::{Maintenance, TICK};
use almadia_consensus::Ended;
use almadia_store::View;
use almadia_store::disk::{Keeper, KeeperError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The size of a slice: less than a millisecond of the worker's time, for which the next batch waits.
const SLICE_REVISIONS: usize = 64;

/// Between two slices, so that concurrent writes are hardly delayed.
const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// Between two checks of the memory. At 50 MB of writes a second, a check is up to 5 MB late.
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

/// From this size on, the garbage collection after a compaction takes seconds of CPU time, on all members at once.
const LARGE_STORE_BYTES: u64 = 1024 * 1024 * 1024;

impl Maintenance {
    /// Drops and evicts slice by slice; the worker applies entries between two slices. Makes the checkpoints that eviction needs.
    pub(super) async fn free_memory(&self) -> Result<(), Ended> {
        let mut retry_at = Instant::now();
        loop {
            self.consensus.view().fit_cache();
            // While space is short, puts are rejected and the log's spare files come first.
            let may_write = !self.gate.is_disk_low() && Instant::now() >= retry_at;
            if may_write && self.consensus.view().needs_checkpoint() {
                // A failure that lasts is logged by the regular checkpoints.
                if !self
                    .on_keeper(Keeper::checkpoint)
                    .await?
                    .is_ok_and(|done| done.bytes_written > 0)
                {
                    retry_at = Instant::now() + TICK;
                }
            } else if self.consensus.view().has_leftovers() {
                self.consensus.compact_slice(SLICE_REVISIONS).await?;
                sleep(SLICE_PAUSE).await;
            } else {
                sleep(MEMORY_PAUSE).await;
            }
        }
    }

    /// Rewrites segments for as long as they have garbage.
    pub(super) async fn free_disk(&self) -> Result<(), Ended> {
        let (mut pause, mut has_failed) = (TICK, false);
        loop {
            sleep(pause).await;
            let free_bytes = self.sizes.free_bytes.get();
            let piece = self.on_keeper(move |keeper, view| -> Result<_, KeeperError> {
                let started_at = Instant::now();
                if keeper.collect_garbage(view)? {
                    let factor = pause_factor(keeper.disk_bytes(), keeper.disk_live_bytes(), free_bytes);
                    return Ok(SLICE_PAUSE.max(started_at.elapsed() * factor));
                }
                keeper.remove_replaced().map(|()| TICK)
            });
            let piece = piece.await?;
            if let Err(error) = &piece
                && !has_failed
            {
                tracing::warn!(%error, "failed to reclaim disk space from segment files; retrying");
            }
            (has_failed, pause) = (piece.is_err(), piece.unwrap_or(TICK));
        }
    }

    /// Runs a job with the view that is the newest when its turn comes: the keeper ignores one that is older than its last checkpoint.
    pub(super) async fn on_keeper<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Keeper, &View) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        let newest = self.consensus.newest_view();
        let done = self.keeper.run(move |keeper| job(keeper, &newest.load())).await;
        done.map_err(|gone| Ended(gone.to_string()))
    }
}

/// Garbage collection pauses this many times as long as it has worked. It takes half of a core and of the disk while most
/// of the files are garbage, a tenth in a large store that does not need the space soon, and otherwise a quarter.
fn pause_factor(file_bytes: u64, live_bytes: u64, free_bytes: u64) -> u32 {
    let garbage_bytes = file_bytes.saturating_sub(live_bytes);
    if garbage_bytes > live_bytes {
        1
    } else if file_bytes >= LARGE_STORE_BYTES && garbage_bytes <= live_bytes / 2 && free_bytes >= file_bytes {
        9
    } else {
        3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_collection_speeds_up_when_it_falls_behind_or_space_is_short() {
        let factor = |files: u64, live: u64, free: u64| pause_factor(files << 30, live << 30, free << 30);
        assert!(factor(12, 10, 100) > factor(17, 10, 100));
        assert!(factor(17, 10, 100) > factor(21, 10, 100));
        assert!(factor(12, 10, 100) > factor(12, 10, 5));
    }
}
