//! Converts a restored data directory into a snapshot file for `etcdutl snapshot restore`.

use std::path::Path;
use std::sync::Arc;

use almadia_archive::{cannot_use, sync_directory};
use almadia_client::error::CommandError;
use almadia_client::output::{Report, without_controls};
use almadia_disk::RealDisk;
use almadia_snapshot::etcd::Export;
use almadia_snapshot::internal::{SpaceGuard, check_space};
use almadia_store::PagingBudget;
use almadia_store::disk::{DiskStore, Options};
use serde_json::json;
use tempfile::NamedTempFile;

/// Maximum size of the values that the store keeps in memory.
pub(super) const VALUES_BYTES_MAX: u64 = 8 << 20;

/// Creates the file at the absolute `path` atomically, readable only by its owner. `scratch` is on the same volume.
pub(super) fn write(data_dir: &Path, scratch: &Path, path: &Path) -> Result<Report, CommandError> {
    let disk = Arc::new(RealDisk::open(data_dir).map_err(CommandError::failed)?);
    let opened = DiskStore::open_paged(
        disk,
        Options::default(),
        Some(&PagingBudget::eager(VALUES_BYTES_MAX)),
    );
    let (_files, mut store) = opened.map_err(CommandError::failed)?;
    let view = store.publish();
    if view.is_importing() {
        return Err(CommandError::failed(
            "the data is that of an unfinished migration, and may be incomplete; its source still has all data",
        ));
    }
    let save = || {
        let file = NamedTempFile::new_in(scratch)?;
        let export = Export::measure(&view, &mut std::io::sink())?;
        check_space(scratch, export.bytes())?;
        export.save(&mut SpaceGuard::new(&file, scratch))?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path).map_err(|error| error.error)
    };
    save().map_err(cannot_use(path))?;
    sync_directory(path.parent().unwrap_or(path))?;
    let (file, revision, keys) = (path.to_string_lossy(), view.revision().get(), view.sizes().keys);
    let text = format!("{file}: saved revision {revision} with {keys} keys for 'etcdutl snapshot restore'");
    Ok(Report::new(
        without_controls(&text) + "\n",
        json!({ "file": file, "revision": revision, "keys": keys }),
    ))
}
