//! Defines the disk store's errors.

use std::fmt;

use almadia_disk::DiskError;

/// Describes a corrupt file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file's name, relative to the data directory.
    pub name: String,
    /// A description of the corruption.
    pub why: String,
}

impl Damage {
    pub(super) fn new(name: &str, why: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            why: why.into(),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.why)
    }
}

/// An error from the disk store. After any of these errors, the on-disk state is the last acknowledged one, or a newer
/// complete one.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A disk operation failed. The call may be retried.
    #[error("storage I/O error: {0}")]
    Disk(#[from] DiskError),
    /// A file was written by a newer release. Nothing was changed.
    #[error(
        "{name} has format version {version}, but this release supports only versions up to {known}; use a newer release"
    )]
    Newer {
        /// The file name.
        name: String,
        /// The format version in the file.
        version: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// A file is corrupt.
    #[error("corrupt data in {0}")]
    Damaged(Damage),
    /// No manifest is usable. The member needs a snapshot from its leader, or a backup.
    #[error("no valid manifest found ({}); empty the data directory and rejoin as a new member, or restore a backup", list(.0))]
    NothingValid(Vec<Damage>),
    /// Segments exist but the manifest is missing. The state cannot be recovered from segments alone.
    #[error(
        "found {0} but no MANIFEST file; restore the missing file, or empty the data directory and rejoin as a new member"
    )]
    ManifestMissing(String),
    /// A received snapshot chunk is not valid at the position that the sender specified.
    #[error("cannot use the snapshot: {0}")]
    Transfer(String),
}

impl From<Damage> for StorageError {
    fn from(damage: Damage) -> Self {
        Self::Damaged(damage)
    }
}

impl StorageError {
    /// True when the volume was full.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Disk(error) if is_no_space(error))
    }
}

pub(super) fn is_no_space(error: &DiskError) -> bool {
    error.cause.kind() == std::io::ErrorKind::StorageFull
}

fn list(damages: &[Damage]) -> String {
    damages
        .iter()
        .map(Damage::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}
