//! Pairs a data directory with a separate WAL directory (`--wal-dir`), and refuses any other WAL.
//!
//! A member that starts with an empty, foreign or outdated WAL could vote twice or lose acknowledged writes. Both
//! directories therefore hold a [`WalPairing`]. In the data directory it is the regular file `wal`, which also blocks
//! releases that expect a directory there. `docs/decisions/0028-a-separate-wal-directory.md` has the reasons.

mod first_start;
mod pairing;
#[cfg(test)]
mod tests;

use super::listing::{DataDirListing, names_in};
use super::steps::{self, FileOperation};
use super::{NEXT_WAL, WAL, failed, new_id};
use almadia_disk::{Disk, DiskError, RealDisk, SplitDisk};
use first_start::{finish_move, move_wal, should_move};
use pairing::WalPairing;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::{info, warn};

/// Name of the pairing file in the WAL directory, and its temporary name during an update.
const OWNER: &str = "OWNER";
const NEXT_OWNER: &str = "OWNER.new";

/// The separate WAL directory of a running member. Its token is rotated at startup and shutdown, so that a stale copy
/// of either directory is detected.
pub struct WalDirectory {
    data_dir: PathBuf,
    /// The pairing as stored in the WAL directory.
    pairing: WalPairing,
    /// Keeps both directories locked until the pairing is written for the last time.
    disk: Arc<dyn Disk>,
}

impl WalDirectory {
    /// Opens the WAL directory of a data directory that `prepare` has accepted and that `data` has locked. `None` means
    /// that the WAL is in the data directory.
    pub fn open(
        data_dir: &Path,
        data: &Arc<dyn Disk>,
        flag: Option<&Path>,
    ) -> Result<Option<Self>, DiskError> {
        let data_dir = &absolute(data_dir)?;
        steps::run(data_dir, &finish_move(data_dir))?;
        let flag = flag.map(absolute).transpose()?;
        let (wal, pairing) = if data_dir.join(WAL).is_file() {
            open_paired(data_dir, flag)?
        } else if let Some(path) = flag
            && should_move(data_dir, &path)?
        {
            move_wal(data_dir, path)?
        } else {
            return Ok(None);
        };
        info!(path = %pairing.path.display(), "using a separate WAL directory");
        let mut directory = Self {
            data_dir: data_dir.to_owned(),
            pairing,
            disk: Arc::new(SplitDisk::new(data.clone(), Arc::new(wal))),
        };
        directory.renew();
        Ok(Some(directory))
    }

    /// Returns a disk that combines the data and WAL directories.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// Renews the token. A failure leaves a valid pair, so a member on a full disk can still start.
    fn renew(&mut self) {
        if let Err(error) = self.try_renew() {
            warn!(%error, "failed to renew the pairing of the data directory and the WAL directory");
        }
    }

    fn try_renew(&mut self) -> Result<(), DiskError> {
        // The operator may have emptied or replaced a directory while the member ran.
        let files = [self.data_dir.join(WAL), self.pairing.path.join(OWNER)];
        for file in files {
            if !WalPairing::read(&file)?.is_some_and(|found| found.shares_token_with(&self.pairing)) {
                return Ok(());
            }
        }
        let next = self.pairing.with_tokens(vec![new_id()?]);
        steps::run(&self.data_dir, &renewal(&self.pairing, &next))?;
        self.pairing = next;
        Ok(())
    }
}

impl Drop for WalDirectory {
    fn drop(&mut self) {
        self.renew();
    }
}

/// The separate WAL directory that a data directory was last started with.
pub fn recorded_wal_dir(data_dir: &Path) -> Option<PathBuf> {
    Some(WalPairing::read(&data_dir.join(WAL)).ok()??.path)
}

fn open_paired(data_dir: &Path, flag: Option<PathBuf>) -> Result<(RealDisk, WalPairing), DiskError> {
    let recorded = WalPairing::read(&data_dir.join(WAL))?.ok_or_else(|| lost_pairing(data_dir, "corrupt"))?;
    let last = recorded.path.display();
    // A copy of the data directory would take over the WAL of the original.
    if flag.is_none() && !recorded.is_for(data_dir) {
        let cause =
            format!("it was moved or copied. Set --wal-dir to its WAL directory, which was {last} before");
        return Err(super::unusable(data_dir, cause));
    }
    let path = flag.unwrap_or_else(|| recorded.path.clone());
    // Locking would create a missing directory, so the check comes first. Only the one under the lock is final.
    check_pair(data_dir, &recorded, &path, "--wal-dir")?;
    let disk = lock(&path)?;
    let found = check_pair(data_dir, &recorded, &path, "--wal-dir")?;
    Ok((disk, found.located(data_dir, path)))
}

/// Returns the directory that contains the `wal/` of a stopped member, without changing anything.
pub(crate) fn locate_wal(data_dir: &Path, flag: Option<&Path>) -> Result<PathBuf, DiskError> {
    if !data_dir.join(WAL).is_file() {
        return Ok(data_dir.to_owned());
    }
    let recorded = WalPairing::read(&data_dir.join(WAL))?.ok_or_else(|| lost_pairing(data_dir, "corrupt"))?;
    let path = flag.unwrap_or(&recorded.path);
    check_pair(data_dir, &recorded, path, "--from-wal-dir").map(|_| path.to_owned())
}

/// Returns the pairing in the WAL directory `path` if it matches `recorded`. `flag` is the one that sets `path`.
fn check_pair(
    data_dir: &Path,
    recorded: &WalPairing,
    path: &Path,
    flag: &str,
) -> Result<WalPairing, DiskError> {
    let last = recorded.path.display();
    let refuse = |cause: &str| {
        let remedy = format!(
            "Mount the member's WAL volume, or set {flag} to its location. If the WAL is lost, replace \
             the member; without a quorum, restore the cluster from a backup"
        );
        unusable(
            path,
            format!("{cause}. This member's WAL was last in {last}. {remedy}"),
        )
    };
    match WalPairing::read(&path.join(OWNER))? {
        None if !path.is_dir() || names_in(path)?.is_empty() => Err(refuse("it is missing or empty")),
        None => Err(refuse(&format!("it has no valid {OWNER} file"))),
        Some(found) if found.id != recorded.id => Err(refuse("it belongs to another data directory")),
        Some(found) if !found.shares_token_with(recorded) => Err(refuse(
            "either it or the data directory is an outdated copy (the configuration guide says how to accept one)",
        )),
        Some(_) if !path.join(WAL).is_dir() => Err(refuse(&format!("its subdirectory {WAL}/ is missing"))),
        // The first WAL segment is written before the store.
        Some(_) if names_in(&path.join(WAL))?.is_empty() && DataDirListing::read(data_dir)?.has_store() => {
            Err(refuse(&format!("its subdirectory {WAL}/ is empty")))
        }
        Some(found) => Ok(found),
    }
}

fn lost_pairing(data_dir: &Path, state: &str) -> DiskError {
    let cause = format!(
        "its file \"{WAL}\", which pairs it with the directory of --wal-dir, is {state}. If you are sure that the \
         directories belong together, copy the file {OWNER} from the WAL directory in its place"
    );
    super::unusable(data_dir, cause)
}

/// Returns the steps that rotate the token. The data directory accepts both tokens during the rotation.
fn renewal(current: &WalPairing, next: &WalPairing) -> Vec<FileOperation> {
    let record = |pairing: &WalPairing| {
        [
            FileOperation::Write(NEXT_WAL.into(), pairing.to_string()),
            steps::rename(NEXT_WAL, WAL),
        ]
    };
    let both = next.with_tokens([&current.tokens[..], &next.tokens].concat());
    [record(&both), replace_owner(next), record(next)]
        .into_iter()
        .flatten()
        .collect()
}

fn replace_owner(pairing: &WalPairing) -> [FileOperation; 2] {
    [
        FileOperation::Write(pairing.file(NEXT_OWNER), pairing.to_string()),
        steps::rename(pairing.file(NEXT_OWNER), pairing.file(OWNER)),
    ]
}

/// Locks the WAL directory, rewriting [`RealDisk`] errors that would otherwise refer to `--data-dir`.
fn lock(path: &Path) -> Result<RealDisk, DiskError> {
    RealDisk::open(path).map_err(|error| match error.cause.kind() {
        ErrorKind::ResourceBusy => unusable(
            path,
            "it is in use by another process. Give each member its own --wal-dir",
        ),
        _ => unusable(path, format!("{error}. Check --wal-dir, and its permissions")),
    })
}

/// Canonicalizes the existing part of a path, so that equivalent paths compare equal.
fn absolute(path: &Path) -> Result<PathBuf, DiskError> {
    let path = std::path::absolute(path).map_err(failed("resolve", path))?;
    let resolved = path.ancestors().find_map(|ancestor| {
        let rest = path.strip_prefix(ancestor).ok()?;
        Some(ancestor.canonicalize().ok()?.iter().chain(rest).collect())
    });
    Ok(resolved.unwrap_or(path))
}

fn unusable(path: &Path, reason: impl Into<String>) -> DiskError {
    failed("use the WAL directory", path)(io::Error::other(reason.into()))
}
