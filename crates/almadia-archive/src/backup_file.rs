//! Opens a single snapshot of a directory or a bucket for reading its records.
//!
//! Downloaded, decrypted and unpacked copies are unnamed files in `TMPDIR`, so a killed command leaves none behind.

use std::fs::File;

use almadia_client::error::CommandError;
use almadia_client::output::tell_line;
use almadia_snapshot::SnapshotReader;

use crate::archive::ReadError;
use crate::cannot_use;
use crate::encryption::Identities;
use crate::location::BackupLocation;

impl BackupLocation {
    /// Opens the backup with this name, or else the file that the location itself refers to. Returns `None` if there is
    /// no such file.
    pub async fn open_backup(
        &self,
        name: Option<&str>,
        identities: &Identities,
    ) -> Result<Option<SnapshotReader>, CommandError> {
        let scratch = std::env::temp_dir();
        let file = match (self, name) {
            (_, Some(name)) => self.open_file(name, &scratch).await?,
            (Self::Bucket(bucket), None) => bucket.download_unnamed(None, &scratch).await?,
            (Self::Directory(path), None) if path.is_file() => {
                Some(File::open(path).map_err(cannot_use(path))?)
            }
            (Self::Directory(path), None)
                if path.is_dir() || !path.try_exists().map_err(cannot_use(path))? =>
            {
                None
            }
            (Self::Directory(_), None) => {
                return Err(CommandError::failed(format!(
                    "{self}: not a regular file; save the snapshot to a file first"
                )));
            }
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
