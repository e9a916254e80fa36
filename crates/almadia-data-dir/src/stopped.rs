//! Copies the store and the WAL of a stopped member without changing its directories.

use super::listing::{DataDirContents, DataDirListing, LOCK, MANIFEST_PREFIX, names_in};
use super::wal_dir::locate_wal;
use super::{WAL, failed, unusable};
use almadia_disk::DiskError;
use almadia_identity::IDENT_FILE;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Copies the identity, the store and the WAL of `root` into the new directory `to`, which is not synced. `wal_dir`
/// overrides the recorded location of a separate WAL directory. The member cannot start during the copy.
///
/// # Errors
/// Fails if the member is running, if the directories do not hold exactly one member's data, or on a disk error.
pub fn copy_stopped(root: &Path, wal_dir: Option<&Path>, to: &Path) -> Result<(), DiskError> {
    let _lock = lock_for_reading(root)?;
    if !matches!(
        DataDirListing::read(root)?.contents(),
        DataDirContents::Usable | DataDirContents::MarkerRemoved
    ) {
        let reason = "it holds an unfinished restore, or files of another data directory. Use another member's \
                      directory, or a backup";
        return Err(unusable(root, reason));
    }
    let wal_root = locate_wal(root, wal_dir)?;
    let _wal_lock = lock_for_reading(&wal_root)?;
    copy_files(root, to, |name| {
        name == IDENT_FILE || name.starts_with(MANIFEST_PREFIX)
    })?;
    copy_files(&root.join("seg"), &to.join("seg"), |_| true)?;
    copy_files(&wal_root.join(WAL), &to.join(WAL), |_| true)
}

/// Returns the size of the segments and the WAL that [`copy_stopped`] would copy. Errors are left for it to report.
pub fn copied_bytes(root: &Path, wal_dir: Option<&Path>) -> u64 {
    let wal = locate_wal(root, wal_dir).map(|wal_root| wal_root.join(WAL));
    let entries = wal
        .into_iter()
        .chain([root.join("seg")])
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    entries
        .flat_map(|entry| entry.path().metadata())
        .map(|file| file.len())
        .sum()
}

/// Takes a shared lock, which also works on a read-only volume. A copied directory may have no lock file.
fn lock_for_reading(root: &Path) -> Result<Option<File>, DiskError> {
    let path = root.join(LOCK);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed("open", &path))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(unusable(
            root,
            "its member is running. Stop the member, or run 'almadia snapshot save --format etcd FILE'",
        )),
        Err(TryLockError::Error(error)) => Err(failed("lock", root)(error)),
    }
}

fn copy_files(from: &Path, to: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<(), DiskError> {
    fs::create_dir(to).map_err(failed("create directory", to))?;
    for name in names_in(from)? {
        let source = from.join(&name);
        if is_wanted(&name) && source.is_file() {
            // `fs::copy` would keep the mode of a read-only file.
            let copy = || io::copy(&mut File::open(&source)?, &mut File::create_new(to.join(&name))?);
            copy().map_err(failed("copy", &source))?;
        }
    }
    Ok(())
}
