//! Detects changes to a data directory by etcd tooling, and replaces its data atomically.
//!
//! etcd stores its data in the subdirectory `member`, so its tools and runbooks check, remove and swap that path.
//! Almadia keeps a marker file there, whose ID also appears in the name of a second file so that removal or replacement
//! is detected (`docs/decisions/0018-the-member-file.md`). This crate never parses the log, the store or etcd's files.

mod listing;
pub mod rng;
mod steps;
mod stopped;
#[cfg(test)]
mod tests;
mod wal_dir;

pub use stopped::copy_stopped;
pub use wal_dir::{WalDirectory, recorded_wal_dir};

use crate::rng::OsRng;
use almadia_disk::{Disk, DiskError, RealDisk};
use almadia_identity::IDENT_FILE;
use almadia_identity::InitialState;
use almadia_identity::restore::MemberRestoreError;
use listing::{DataDirContents, DataDirListing, LOCK};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::{info, warn};

/// The name of the marker file, and of etcd's data subdirectory.
const MEMBER: &str = "member";
/// The temporary name of a new marker until the ID file has been renamed.
const NEXT_MARKER: &str = "member.new";
/// Name prefix of the empty ID file, followed by the ID. Copying one data directory over another leaves two ID files.
const ID_FILE_PREFIX: &str = "DIRECTORY-";
/// The staging directory while new data is being written.
const INCOMPLETE: &str = "restore.incomplete";
/// The staging directory once the new data is complete and ready to be moved into place.
const COMPLETE: &str = "restore.complete";
/// The directory of the WAL, or the file that pairs the data directory with a separate one.
const WAL: &str = "wal";
/// The temporary name of a new pairing file.
const NEXT_WAL: &str = "wal.new";
/// The name of the old WAL directory after its files were copied to a separate directory.
const PREVIOUS_WAL: &str = "wal.moved";
/// The directory that holds replaced data until the operator deletes it.
const SET_ASIDE: &str = "set-aside";

/// Returns whether the directory contains etcd data that must be imported before the member starts.
///
/// Errors are ignored here and reported at startup.
pub fn needs_import(root: &Path) -> bool {
    DataDirListing::read(root).is_ok_and(|listing| listing.contents() == DataDirContents::Etcd)
}

/// Replaces etcd's files and any older Almadia data with the output of `write`. Both are moved to `set-aside`.
///
/// # Errors
/// Fails on a disk error or if `write` fails. In the latter case, the existing data is unchanged.
pub fn import<T>(
    root: &Path,
    write: impl FnOnce(&Arc<dyn Disk>) -> Result<T, MemberRestoreError>,
) -> Result<T, MemberRestoreError> {
    let _lock = RealDisk::open(root)?;
    if DataDirListing::read(root)?.contents() != DataDirContents::Etcd {
        return Err(unusable(
            root,
            "the directory changed during the import. Start the member again",
        )
        .into());
    }
    replace(root, write)
}

/// Populates a directory with the output of `write`. The directory must be missing, empty or left by an interrupted
/// restore, or its marker must have been removed, which is how etcd's runbooks wipe a member.
///
/// # Errors
/// [`MemberRestoreError::NotEmpty`], an error from `write`, or a disk error.
pub fn restore<T>(
    root: &Path,
    write: impl FnOnce(&Arc<dyn Disk>) -> Result<T, MemberRestoreError>,
) -> Result<T, MemberRestoreError> {
    let _lock = RealDisk::open(root)?;
    for name in [INCOMPLETE, COMPLETE] {
        if DataDirListing::read(&root.join(name))?.is_unrelated() {
            return Err(MemberRestoreError::NotEmpty(name.to_owned()));
        }
    }
    let listing = DataDirListing::read(root)?;
    match listing.contents() {
        DataDirContents::Staged => steps::run(root, &steps::move_in(root)?)?,
        DataDirContents::MarkerRemoved | DataDirContents::InterruptedRestore => {}
        _ => {
            if let Some(name) = listing.first_in_use() {
                return Err(MemberRestoreError::NotEmpty(name.to_owned()));
            }
        }
    }
    replace(root, write)
}

/// Removes the directory of a failed [`restore`] if it contains only the lock file. Errors are ignored.
pub fn remove_if_empty(root: &Path) {
    if let Ok(_lock) = RealDisk::open(root)
        && DataDirListing::read(root).is_ok_and(|listing| listing.names().eq([LOCK]))
    {
        let _ = std::fs::remove_file(root.join(LOCK));
    }
    let _ = std::fs::remove_dir(root);
}

fn replace<T>(
    root: &Path,
    write: impl FnOnce(&Arc<dyn Disk>) -> Result<T, MemberRestoreError>,
) -> Result<T, MemberRestoreError> {
    steps::run(root, &steps::discard_staged())?;
    let staging = root.join(INCOMPLETE);
    let written = write(&(Arc::new(RealDisk::open(&staging)?) as Arc<dyn Disk>)).inspect_err(|_| {
        // Only the first error matters, and the next attempt removes what is left.
        let _ = steps::run(root, &steps::discard_staged());
    })?;
    steps::run(&staging, &steps::mark_unstarted(&new_id()?))?;
    steps::run(root, &steps::commit(root, &DataDirListing::read(root)?)?)?;
    steps::run(root, &steps::move_in(root)?)?;
    Ok(written)
}

/// Returns the path of the identity file that [`prepare`] will keep, if any.
pub fn identity_file(root: &Path, state: InitialState) -> Option<PathBuf> {
    let staged = root.join(COMPLETE).join(IDENT_FILE);
    match DataDirListing::read(root).ok()?.contents() {
        DataDirContents::Staged if staged.exists() => Some(staged),
        DataDirContents::MarkerRemoved if state == InitialState::Existing => None,
        _ => Some(root.join(IDENT_FILE)),
    }
}

/// Prepares a locked directory for startup: completes an interrupted replacement and rejects ambiguous contents.
pub fn prepare(root: &Path, state: InitialState) -> Result<(), DiskError> {
    let listing = DataDirListing::read(root)?;
    match listing.contents() {
        DataDirContents::Usable => steps::run(root, &steps::discard_staged()),
        DataDirContents::Staged => {
            info!("finishing an interrupted restore or import");
            steps::run(root, &steps::move_in(root)?)
        }
        // etcd's way to replace a member. It is safe without asking: such a member serves nothing before its cluster admits it.
        DataDirContents::MarkerRemoved if state == InitialState::Existing => {
            warn!(
                "the marker file \"{MEMBER}\" was removed from the data directory; moving the old data to \
                 {SET_ASIDE}/ and joining as a new member"
            );
            steps::run(root, &steps::set_aside(root, &listing)?)
        }
        contents => check_contents(root, contents),
    }
}

/// Fails unless a member can start with the data in the directory.
fn check_contents(root: &Path, contents: DataDirContents) -> Result<(), DiskError> {
    let reason = match contents {
        DataDirContents::Usable | DataDirContents::Staged => return Ok(()),
        DataDirContents::MarkerRemoved => format!(
            "the marker file \"{MEMBER}\" was removed, but the old data is still present, because Almadia stores \
             its data next to that file. To start without data, empty the whole directory. To keep the data, delete \
             {ID_FILE_PREFIX}*"
        ),
        DataDirContents::MarkerReplaced => format!(
            "the marker file \"{MEMBER}\" comes from another directory or an older copy. Unlike etcd's directory of \
             that name, it holds no data. To use the other data, move the file back and replace this whole \
             directory with the other one. To use this directory as it is, delete \"{MEMBER}\" and {ID_FILE_PREFIX}*"
        ),
        DataDirContents::Merged => format!(
            "one data directory was copied over another (found several {ID_FILE_PREFIX}* files). Empty the \
             directory, then copy or restore again. To try the mixed data anyway, delete \"{MEMBER}\" and \
             {ID_FILE_PREFIX}*"
        ),
        DataDirContents::Ambiguous => format!(
            "it contains both Almadia data and etcd data (in {MEMBER}/), and either could be newer. To keep the \
             Almadia data, move {MEMBER}/ elsewhere. To start from the etcd data, move {MEMBER}/ into an empty \
             directory and set --data-dir to that directory"
        ),
        DataDirContents::InterruptedRestore => {
            "a restore into it was interrupted. Run the restore again, or empty the directory".to_owned()
        }
        DataDirContents::Etcd => format!("{MEMBER}/ contains etcd data. Run \"almadia server\" to import it"),
    };
    Err(unusable(root, reason))
}

/// The marker file of a running member's data directory. Its ID is regenerated at startup and shutdown, so that a stale
/// copy is detected in the same way as a marker from another directory.
pub struct Marker {
    root: PathBuf,
    id: Option<String>,
    /// Keeps the directory locked until the marker is written for the last time.
    _disk: Arc<dyn Disk>,
}

impl Marker {
    /// Writes the marker to a directory accepted by [`prepare`]. A full disk does not prevent startup.
    pub fn write(root: &Path, disk: Arc<dyn Disk>) -> Self {
        let written = DataDirListing::read(root).and_then(|listing| {
            let id = new_id()?;
            steps::run(root, &steps::mark(&listing, &id)).map(|()| id)
        });
        let id = written.inspect_err(
            |error| warn!(%error, "failed to write the marker file \"{MEMBER}\" in the data directory"),
        );
        Self {
            root: root.to_owned(),
            id: id.ok(),
            _disk: disk,
        }
    }

    fn finish(&self) -> Result<(), DiskError> {
        let listing = DataDirListing::read(&self.root)?;
        // The operator may have removed the marker, or replaced the whole directory, while the member ran.
        if !self.id.as_ref().is_some_and(|id| listing.is_marked_with(id)) {
            return Ok(());
        }
        let steps = if listing.has_identity() {
            steps::mark(&listing, &new_id()?)
        } else {
            // A scale-down has emptied the directory. Release 0.1 cannot begin a member beside a marker.
            steps::unmark(&listing)
        };
        steps::run(&self.root, &steps)
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        if let Err(error) = self.finish() {
            warn!(%error, "failed to write the marker file \"{MEMBER}\" in the data directory");
        }
    }
}

fn new_id() -> Result<String, DiskError> {
    let mut rng = OsRng::open().map_err(failed("read", Path::new("/dev/urandom")))?;
    Ok(format!("{:016x}", rng.draw()))
}

fn unusable(root: &Path, reason: impl Into<String>) -> DiskError {
    failed("use the data directory", root)(io::Error::other(reason.into()))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    let name = path.display().to_string();
    move |cause| DiskError { action, name, cause }
}

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::stopped::copied_bytes;

    /// Fails if a restart would reject the directory of a running member, or set its data aside.
    pub fn check_directory(root: &std::path::Path) -> Result<(), almadia_disk::DiskError> {
        crate::check_contents(root, crate::DataDirListing::read(root)?.contents())
    }
}
