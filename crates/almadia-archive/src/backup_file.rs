//! Opens a single snapshot of a directory or a bucket for reading its records.
//!
//! Downloaded, decrypted and unpacked copies are unnamed files in `TMPDIR`, so a killed command leaves none behind.

use almadia_client::error::CommandError;
use almadia_client::output::tell_line;
use almadia_snapshot::SnapshotReader;
use almadia_snapshot::internal::{is_stream, open_snapshot};

use crate::archive::ReadError;
use crate::cannot_use;
use crate::encryption::Identities;
use crate::location::BackupLocation;

impl BackupLocation {
    /// Opens the backup with this name, or else the snapshot that the location itself refers to. Returns `None` if
    /// there is none.
    pub async fn open_backup(
        &self,
        name: Option<&str>,
        identities: &Identities,
    ) -> Result<Option<SnapshotReader>, CommandError> {
        let scratch = std::env::temp_dir();
        let chosen = match name {
            Some(_) => None,
            None => self.foreign_snapshot().await?,
        };
        let name = name.or(chosen.as_deref());
        let file = match (self, name) {
            (_, Some(name)) => self.open_file(name, &scratch).await?,
            (Self::Bucket(bucket), None) => bucket.download_unnamed(None, &scratch).await?,
            (Self::Directory(path), None)
                if path.is_dir() || !is_stream(path) && !path.try_exists().map_err(cannot_use(path))? =>
            {
                None
            }
            (Self::Directory(path), None) => Some(open_snapshot(path, &scratch).map_err(cannot_use(path))?),
        };
        let open = || {
            Ok(SnapshotReader::open(
                identities.plain(file.ok_or(ReadError::Missing)?, &scratch)?,
                &scratch,
            )?)
        };
        let shown = self.path_of(name);
        match open() {
            Ok(reader) => Ok(Some(reader)),
            Err(ReadError::Missing) => Ok(None),
            Err(ReadError::Damaged(why)) => Err(CommandError::failed(format!("{shown}: {why}"))),
            Err(ReadError::Locked(why)) => Err(CommandError::failed(format!("{shown} {why}"))),
            Err(ReadError::Failed(error)) => Err(error),
        }
    }

    /// Warns that a snapshot, given as for [`Self::path_of`], has no checksum.
    pub fn warn_without_digest(&self, name: Option<&str>) {
        tell_line(&format!(
            "almadia: warning: {} has no SHA-256, so its values are not verified; it is truncated, unless it is \
             member/snap/db of etcd",
            self.path_of(name)
        ));
    }

    /// Formats the path of a file in this location, or of the location itself.
    pub fn path_of(&self, name: Option<&str>) -> String {
        name.map_or_else(|| self.to_string(), |name| format!("{self}/{name}"))
    }
}
