//! Fakes the Maintenance backend, serving real backups from memory.

use super::FakeBackend;
use almadia_consensus::{NewestView, StorageHandle};
use almadia_disk::MemDisk;
use almadia_etcd::MaintenanceBackend;
use almadia_member::backup::Backup;
use almadia_store::disk::{DiskStore, Options};
use std::sync::Arc;

impl MaintenanceBackend for FakeBackend {
    async fn backup(&self) -> Result<Backup, String> {
        let opened = DiskStore::open(Arc::new(MemDisk::new()), Options::deterministic());
        let (keeper, _) = opened.map_err(|error| error.to_string())?;
        let views = self.views.clone();
        Backup::open(
            StorageHandle::spawn_inline(keeper),
            NewestView::new(move || views.load()),
        )
        .await
    }
}
