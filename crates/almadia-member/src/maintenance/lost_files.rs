//! Takes a member out of the quorum when files that a restart needs are gone.
//!
//! Writes and syncs of a deleted file succeed, so only a lookup by name reveals the loss. It runs on the storage thread,
//! which also removes the member's own files. There is no deadline, so a slow disk only delays it.

use super::Maintenance;
use almadia_disk::Disk;
use almadia_identity::IDENT_FILE;
use almadia_store::disk::DiskStore;
use almadia_store::internal::{detach, lost_file};
use almadia_wal::Wal;
use almadia_wal::internal::lost_segment;

impl Maintenance {
    /// Stops consensus. The process keeps running, because it may hold the last copy of the data.
    pub(super) async fn leave_quorum(&self, file: &str) {
        tracing::error!(
            file,
            "files of the data directory or of --wal-dir were deleted, moved or replaced; this member is leaving the \
             quorum. Before you stop it, save its data with 'almadia snapshot save' unless the cluster still has a \
             quorum. Then replace the member"
        );
        almadia_consensus::internal::stop_without_files(&self.consensus).await;
    }
}

/// Returns the name of a lost file, if any, after which the store no longer uses the data directory.
pub(super) fn check(disk: &dyn Disk, has_identity: bool, wal: &Wal, store: &mut DiskStore) -> Option<String> {
    let lost = if disk.has_lost("", None) {
        "the data directory".to_owned()
    } else if has_identity && disk.has_lost(IDENT_FILE, None) {
        IDENT_FILE.to_owned()
    } else {
        lost_segment(wal).or_else(|| lost_file(store))?
    };
    detach(store);
    Some(lost)
}
