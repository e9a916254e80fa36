//! Fills the WAL's spare files in paced slices.
//!
//! A sync of the WAL waits for everything else that was written to its device, so filling a whole file at once delays
//! all writes meanwhile. It is done only if the WAL has no spare at all, or if space is short.

use super::{Maintenance, SharedFiles};
use almadia_consensus::{BackgroundJob, Urgency};
use std::time::Duration;

impl Maintenance {
    /// Whether spare files can wait without the risk that other files take their space.
    pub(super) fn paces_spares(&self, files: &SharedFiles) -> bool {
        self.disk_plan().is_ample && !files.report().spares_fail
    }

    /// Fills the missing spare files. Returns only after a failure. Cancel safe.
    pub(super) async fn fill_spares(&self, files: &SharedFiles) {
        while self.paces_spares(files) && self.wal.lacks_spares() {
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
                _ => return,
            }
        }
        std::future::pending().await
    }
}
