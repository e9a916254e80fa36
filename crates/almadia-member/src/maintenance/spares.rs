//! Fills the WAL's spare files in paced slices.
//!
//! A sync of the WAL waits for everything else that was written to its device, so filling a whole file at once delays
//! all writes meanwhile. It is done only if the WAL has no spare at all, or if space is short.

use super::{DiskState, Maintenance};
use almadia_consensus::{BackgroundJob, Urgency};
use std::sync::atomic::Ordering;
use std::time::Duration;

impl DiskState {
    /// Whether spare files can wait without the risk that other files take their space.
    pub(super) fn paces_spares(&self) -> bool {
        self.has_ample_space.load(Ordering::Relaxed) && !self.spares_fail.load(Ordering::Relaxed)
    }
}

impl Maintenance {
    /// Fills the missing spare files. Returns only after a failure. Cancel safe.
    pub(super) async fn fill_spares(&self, files: &DiskState) {
        while files.paces_spares() && self.wal.lacks_spares() {
            let urgency = match self.wal.spares_ready() {
                0 => Urgency::High,
                _ => Urgency::Low,
            };
            let (wal, scheduler) = (self.wal.clone(), self.keeper.scheduler().clone());
            let filled = self.keeper.run(move |_| {
                let slice = scheduler.begin(BackgroundJob::WalPreallocation);
                wal.fill_spare().map(|()| slice.end(urgency))
            });
            match filled.await {
                Ok(Ok(Duration::ZERO)) => {}
                Ok(Ok(pause)) => tokio::time::sleep(pause).await,
                // The next attempt prepares all files at once, and reports the error.
                _ => return files.has_ample_space.store(false, Ordering::Relaxed),
            }
        }
        std::future::pending().await
    }
}
