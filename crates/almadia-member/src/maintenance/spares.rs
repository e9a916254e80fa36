//! Fills the WAL's spare files in paced slices.
//!
//! A sync of the WAL waits for everything else that was written to its device, so filling a whole file at once delays
//! all writes meanwhile. It is done only if the WAL has no spare at all, or if space is short.

use super::{DiskState, Maintenance};
use almadia_consensus::{BackgroundJob, Urgency};
use std::sync::atomic::Ordering;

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
            let wal = self.wal.clone();
            let slice = self.keeper.run(move |_| wal.fill_spare());
            let filled = self
                .keeper
                .scheduler()
                .run(BackgroundJob::WalPreallocation, urgency, slice);
            if !matches!(filled.await, Ok(Ok(()))) {
                // The next attempt prepares all files at once, and reports the error.
                return files.has_ample_space.store(false, Ordering::Relaxed);
            }
        }
        std::future::pending().await
    }
}
