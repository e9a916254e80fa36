//! Accesses backup locations, and encodes and reads the continuous archive.
//!
//! `almadia-backup` writes archives and restores from them, and `almadia-undo` reads history from them.

pub mod archive;
mod backup_file;
mod bucket;
pub mod encryption;
pub mod key_range;
pub mod location;
pub mod point;

use std::path::Path;

use almadia_client::error::CommandError;

pub use bucket::settings::for_bucket as s3_settings;
pub use bucket::{DeleteOutcome, reason as s3_error_reason};

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::archive::retention::oldest_objects;
}

/// Converts an I/O error on `path` to a command error.
pub fn cannot_use(path: &Path) -> impl Fn(std::io::Error) -> CommandError {
    move |error| CommandError::failed(format!("cannot access {}: {error}", path.display()))
}

/// Syncs a directory, so that a rename in it survives a power loss.
pub fn sync_directory(path: &Path) -> Result<(), CommandError> {
    std::fs::File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(cannot_use(path))
}
