//! Re-exports names from earlier releases for backward compatibility.

/// The former path of [`almadia_snapshot::etcd_directory`].
pub mod etcd_directory {
    use crate::error::CommandError;
    use crate::snapshot::unpack_progress;
    use almadia_command::GroupId;
    use almadia_data_dir::rng::OsRng;
    use almadia_snapshot::etcd_directory::{self, ImportError};
    pub use almadia_snapshot::etcd_directory::{ImportSummary as Imported, is_in_use};
    use std::path::Path;

    /// Imports etcd's files, if the directory has any. `wal_dir` is etcd's `--wal-dir`.
    ///
    /// # Errors
    /// As [`etcd_directory::import`].
    pub fn import(
        directory: &Path,
        wal_dir: Option<&Path>,
        group: GroupId,
    ) -> Result<Option<Imported>, CommandError> {
        if !almadia_data_dir::needs_import(directory) {
            return Ok(None);
        }
        let mut rng =
            OsRng::open().map_err(|error| CommandError::failed(ImportError::new(directory, error)))?;
        let random = move || rng.draw();
        let imported =
            etcd_directory::import(directory, wal_dir, group, random, unpack_progress(), |write| {
                almadia_data_dir::import(directory, write)
            });
        imported.map(Some).map_err(CommandError::failed)
    }
}
