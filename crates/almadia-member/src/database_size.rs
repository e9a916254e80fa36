//! Reports a member's size as etcd's tools read it, and defragments on request.
//!
//! Those tools take size ÷ quota for how near writes are to being refused, and size − size in use for what a defragmentation frees.

use crate::maintenance::Sizes;
use crate::member::Member;
use almadia_consensus::{BackgroundJob, ConsensusStopped, Urgency};
use almadia_metrics::Gauge;
use almadia_store::disk::StorageError;
use std::time::Duration;

/// Polling interval while a compaction finishes in memory.
const COMPACTION_POLL: Duration = Duration::from_millis(5);

/// The largest quota that etcd's API can express, used for a volume that reports no size.
const QUOTA_BYTES_MAX: u64 = i64::MAX as u64;

/// The sizes in `Status` and in etcd's metrics. They count what the limit on writes counts, so they are not the size of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseSize {
    /// `in_use_bytes`, plus the garbage on disk if that counts against the quota.
    pub total_bytes: u64,
    /// With a quota, the live keys and values. Without one, also the history that can be read.
    pub in_use_bytes: u64,
    /// The total at which puts are rejected: the configured quota, or otherwise the total at which the volume is full.
    pub quota_bytes: u64,
}

impl DatabaseSize {
    /// The total is at least the size in use.
    pub fn new(total_bytes: u64, in_use_bytes: u64, quota_bytes: u64) -> Self {
        Self {
            total_bytes: total_bytes.max(in_use_bytes),
            in_use_bytes,
            quota_bytes,
        }
    }
}

/// Why a defragmentation did not finish. The data is unchanged, and it may be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DefragmentError {
    /// The member is stopping.
    #[error("the member is stopping")]
    Stopped(#[from] ConsensusStopped),
    /// A file could not be read or written.
    #[error(transparent)]
    Files(#[from] StorageError),
}

impl Member {
    /// The member's size, in etcd's terms.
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
                .saturating_add(files.writable_bytes.get())
                .min(QUOTA_BYTES_MAX),
        };
        DatabaseSize::new(total_bytes, in_use_bytes, quota_bytes)
    }

    /// Returns when the space of all revisions that are compacted now is free. The member serves meanwhile. If the caller gives up, the
    /// progress so far stays.
    ///
    /// # Errors
    /// [`DefragmentError`].
    pub async fn defragment(&self) -> Result<(), DefragmentError> {
        let storage = &self.inner.storage;
        let _running = DefragmentGuard::begin(&storage.sizes().defragmentations);
        let compacted = self.view().compacted();
        loop {
            let (newest, sizes) = (self.inner.consensus.newest_view(), Sizes::clone(storage.sizes()));
            let piece = storage.keeper().run(move |keeper| {
                let view = newest.load();
                let has_more = keeper.defragment(&view, compacted);
                sizes.measure_files(keeper, &view);
                // The size in use is right only when the compaction has dropped everything from memory.
                has_more.map(|has_more| {
                    (
                        has_more,
                        view.compacted() == compacted && view.compaction_pending(),
                    )
                })
            });
            let piece = self
                .scheduler()
                .run(BackgroundJob::GarbageCollection, Urgency::High, piece);
            let (has_more, is_compacting) =
                piece.await.map_err(|gone| ConsensusStopped(gone.to_string()))??;
            match (has_more, is_compacting) {
                (true, _) => {}
                (false, true) => tokio::time::sleep(COMPACTION_POLL).await,
                (false, false) => return Ok(()),
            }
        }
    }
}

/// Counts a defragmentation until it is dropped, also by a cancelled request.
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
