//! Converts an etcd data directory in place, before a member starts from it.

use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use almadia_command::{ClusterId, GroupId, Revision};
use almadia_disk::Disk;
use almadia_identity::Identity;
use almadia_identity::restore::{MemberRestoreError, write_first_state};
use almadia_store::View;
use almadia_store::disk::Options;

use crate::etcd::EtcdMembership;
use crate::file::{SnapshotFile, UnpackProgress, short_digest};

#[doc(hidden)]
pub use self::ImportSummary as Imported;

const DATABASE: &str = "member/snap/db";
const WAL: &str = "member/wal";

/// The result of an import.
#[derive(Debug)]
#[non_exhaustive]
pub struct ImportSummary {
    /// The member that starts from the directory.
    pub identity: Identity,
    /// The revision of the data.
    pub revision: Revision,
    /// The number of live keys.
    pub keys: u64,
    /// Whether etcd had active alarms, which continue to block writes.
    pub has_alarms: bool,
}

/// An error from importing an etcd data directory.
#[derive(Debug, thiserror::Error)]
#[error("cannot start from etcd's data directory {}: {reason}", directory.display())]
#[non_exhaustive]
pub struct ImportError {
    directory: PathBuf,
    reason: String,
}

impl ImportError {
    /// Creates an error for a failed import of `directory`.
    pub fn new(directory: &Path, reason: impl Display) -> Self {
        Self {
            directory: directory.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// Writes the converted data to an empty disk.
pub type WriteImported<'a> =
    Box<dyn FnOnce(&Arc<dyn Disk>) -> Result<ImportSummary, MemberRestoreError> + 'a>;

/// Whether a running etcd has the directory open.
pub fn is_in_use(directory: &Path) -> bool {
    // A shared lock conflicts with etcd's exclusive one, but not with another probe.
    File::open(directory.join(DATABASE))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Imports etcd's files. `wal_dir` is etcd's `--wal-dir`, and `random` generates unique random numbers. `replace` calls
/// its argument with an empty disk, and then replaces etcd's files with the content of that disk.
///
/// The members keep their IDs. The new cluster ID is derived from the data, so that members with different data reject
/// each other.
///
/// # Errors
/// Fails without modifying the files if they are unreadable or may be missing acknowledged writes.
pub fn import(
    directory: &Path,
    wal_dir: Option<&Path>,
    group: GroupId,
    random: impl FnMut() -> u64 + Send + 'static,
    progress: impl FnMut(UnpackProgress),
    replace: impl FnOnce(WriteImported<'_>) -> Result<ImportSummary, MemberRestoreError>,
) -> Result<ImportSummary, ImportError> {
    let cannot = |why: &dyn Display| ImportError::new(directory, why);
    // The lock keeps etcd out until its files are set aside.
    let database = lock_database(directory).map_err(|why| cannot(&why))?;
    let etcd = read_membership(&database, directory, wal_dir).map_err(|why| cannot(&why))?;
    let file = SnapshotFile::open(&directory.join(DATABASE), false).map_err(|error| cannot(&error))?;
    let imported = replace(Box::new(|disk| {
        let mut store = write_first_state(disk, &etcd.members, Box::new(random), |beginning| {
            file.unpack(disk, Options::default(), Some(beginning), progress)
        })?;
        let view = store.publish();
        let identity = Identity {
            group,
            cluster: cluster_id(etcd.cluster_id, &view),
            member: etcd.own.id,
            name: etcd.own.name,
            initial: etcd.members,
        };
        identity.save(disk.as_ref())?;
        Ok(ImportSummary {
            identity,
            revision: view.revision(),
            keys: view.sizes().keys,
            has_alarms: view.alarms().raised().next().is_some(),
        })
    }));
    imported.map_err(|error| cannot(&error))
}

/// Takes the lock that etcd holds while it runs.
fn lock_database(directory: &Path) -> Result<File, String> {
    let file = File::open(directory.join(DATABASE)).map_err(|error| match error.kind() {
        ErrorKind::NotFound => format!(
            "{DATABASE} is missing. Restore the snapshot again, or use a different --data-dir and \"almadia \
             migrate\""
        ),
        _ => format!("cannot open {DATABASE}: {error}"),
    })?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(
            "the directory is in use by another process. Stop etcd first, or use a different --data-dir and \
             \"almadia migrate\""
                .to_owned(),
        ),
        Err(TryLockError::Error(error)) => Err(format!("cannot lock {DATABASE}: {error}")),
    }
}

fn read_membership(
    database: &File,
    directory: &Path,
    wal_dir: Option<&Path>,
) -> Result<EtcdMembership, String> {
    // A restore without --wal-dir writes its WAL beside the database, whatever the member's flag says.
    let newest = match (newest_wal(&directory.join(WAL))?, wal_dir) {
        (None, Some(wal_dir)) => newest_wal(wal_dir)?,
        (newest, _) => newest,
    };
    let newest = newest.ok_or(
        "no WAL found. If etcd kept its WAL elsewhere, specify that directory with --wal-dir. If a restore was \
         interrupted, remove the data directory and restore again",
    )?;
    let wal = File::open(&newest).map_err(|error| format!("cannot open {}: {error}", newest.display()))?;
    let name = newest.file_name().unwrap_or_default().to_string_lossy();
    EtcdMembership::read(database, &name, wal).map_err(|error| error.to_string())
}

fn newest_wal(directory: &Path) -> Result<Option<PathBuf>, String> {
    let files: Vec<PathBuf> = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
            .map_err(|error| format!("cannot list {}: {error}", directory.display()))?,
    };
    let is_wal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    Ok(files.into_iter().filter(is_wal).max())
}

/// Derives the new cluster ID from etcd's cluster ID, the members and the tables, which include the history hash.
fn cluster_id(etcd_cluster_id: u64, view: &View) -> ClusterId {
    let mut state = format!("{etcd_cluster_id} {} {}", view.revision(), view.compacted()).into_bytes();
    for part in view.sections().values().chain([view.membership()]) {
        state.extend(short_digest(part).to_be_bytes());
    }
    ClusterId(short_digest(&state).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only etcd's exclusive lock counts as use, not a concurrent probe.
    #[test]
    fn concurrent_lock_probe_is_not_reported_as_running_etcd() {
        let is_in_use_after = |lock: fn(&File) -> std::io::Result<()>| {
            let directory = tempfile::tempdir().unwrap();
            fs::create_dir_all(directory.path().join("member/snap")).unwrap();
            let database = File::create(directory.path().join(DATABASE)).unwrap();
            lock(&database).unwrap();
            is_in_use(directory.path())
        };
        assert!(is_in_use_after(File::lock));
        assert!(!is_in_use_after(File::lock_shared));
    }
}
