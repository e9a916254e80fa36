//! Reports the database size with etcd's semantics, and defragments on request.
//!
//! etcd's tools compute quota usage as size / quota, and reclaimable space as size minus size in use.

use crate::maintenance::SizeMetrics;
use crate::member::Member;
use almadia_consensus::{BackgroundJob, ConsensusStopped, Urgency};
use almadia_metrics::Gauge;
use almadia_store::View;
use almadia_store::disk::{DiskStore, StorageError};
use almadia_wal::WalError;
use std::time::Duration;

/// Polling interval while a compaction finishes in memory.
const COMPACTION_POLL: Duration = Duration::from_millis(5);

/// The largest quota that etcd's API can express, used for a volume that reports no size.
const QUOTA_BYTES_MAX: u64 = i64::MAX as u64;

/// The database sizes reported in `Status` and etcd's metrics. They follow quota accounting, not file sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseSize {
    /// `in_use_bytes`, plus the reclaimable disk space if no quota is configured.
    pub total_bytes: u64,
    /// The size of the live keys and values. If no quota is set, this includes uncompacted history.
    pub in_use_bytes: u64,
    /// The `total_bytes` at which puts are rejected: the configured quota, or else the size that fills the volume.
    pub quota_bytes: u64,
}

impl DatabaseSize {
    /// Creates a size report, raising `total_bytes` to at least `in_use_bytes`.
    pub fn new(total_bytes: u64, in_use_bytes: u64, quota_bytes: u64) -> Self {
        Self {
            total_bytes: total_bytes.max(in_use_bytes),
            in_use_bytes,
            quota_bytes,
        }
    }
}

/// An error from a defragmentation. The data is unchanged, and the operation can be retried.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DefragmentError {
    /// The member is stopping.
    #[error("the member is stopping")]
    Stopped(#[from] ConsensusStopped),
    /// A file could not be read or written.
    #[error(transparent)]
    Files(#[from] StorageError),
    /// The WAL could not be erased.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The WAL could not be erased, because it has entries whose outcome is unknown.
    #[error("the WAL has uncommitted entries, and there is no leader; retry when the cluster has a quorum")]
    Uncommitted,
}

impl Member {
    /// Returns the database size with etcd's semantics.
    pub fn database_size(&self) -> DatabaseSize {
        let (view, files) = (self.view(), self.inner.storage.sizes());
        // An empty store has a size too: tools divide by it.
        let base_bytes = view.membership().len() as u64;
        if let quota_bytes @ 1.. = files.quota_bytes.get() {
            let bytes = base_bytes + view.sizes().live_bytes;
            return DatabaseSize::new(bytes, bytes, quota_bytes);
        }
        let in_use_bytes = base_bytes + view.sizes().bytes;
        let total_bytes = in_use_bytes + files.reclaimable_bytes.get();
        let quota_bytes = match files.total_bytes.get() {
            0 => QUOTA_BYTES_MAX,
            _ => total_bytes
                .saturating_add(self.admission_state().disk.writable_bytes)
                .min(QUOTA_BYTES_MAX),
        };
        DatabaseSize::new(total_bytes, in_use_bytes, quota_bytes)
    }

    /// Removes all revisions compacted so far from the segments and the WAL, while the member continues to serve requests.
    /// Cancelling the call does not undo completed work.
    ///
    /// # Errors
    /// [`DefragmentError`].
    pub async fn defragment(&self) -> Result<(), DefragmentError> {
        let storage = &self.inner.storage;
        let _running = DefragmentGuard::begin(&storage.sizes().defragmentations);
        // Another member may have just acknowledged the compaction. Without a quorum, the local state has to do.
        let _ = self.confirm_snapshot().await;
        let compacted = self.view().compacted();
        loop {
            let step = self.defragment_step(move |keeper, view| {
                // The size in use is right only when the compaction has dropped everything from memory.
                let is_compacting = view.compacted() == compacted && view.compaction_pending();
                Ok((keeper.defragment(view, compacted)?, is_compacting))
            });
            match step.await? {
                (true, _) => {}
                (false, true) => tokio::time::sleep(COMPACTION_POLL).await,
                (false, false) => return self.erase_log().await,
            }
        }
    }

    /// Runs a paced job on the storage thread with the newest view, and updates the sizes.
    pub(crate) async fn defragment_step<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut DiskStore, &View) -> Result<T, DefragmentError> + Send + 'static,
    ) -> Result<T, DefragmentError> {
        if self.has_lost_files() {
            return Err(ConsensusStopped("files are lost".to_owned()).into());
        }
        let storage = &self.inner.storage;
        let (newest, sizes) = (
            self.inner.consensus.newest_view(),
            SizeMetrics::clone(storage.sizes()),
        );
        let step = storage.keeper().run(move |keeper| {
            let view = newest.load();
            let result = job(keeper, &view);
            sizes.measure_files(keeper, &view);
            result
        });
        let step = self
            .scheduler()
            .run(BackgroundJob::GarbageCollection, Urgency::High, step);
        step.await.map_err(|gone| ConsensusStopped(gone.to_string()))?
    }
}

/// Decrements the gauge of running defragmentations on drop, including when the request is cancelled.
struct DefragmentGuard<'a>(&'a Gauge);

impl<'a> DefragmentGuard<'a> {
    fn begin(gauge: &'a Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for DefragmentGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}
