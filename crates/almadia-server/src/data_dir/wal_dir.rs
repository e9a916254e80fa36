//! Pairs a data directory with a separate WAL directory (`--wal-dir`), and refuses any other WAL.
//!
//! A member that starts with an empty, foreign or outdated WAL could vote twice or lose acknowledged writes. Both
//! directories therefore hold a [`Pairing`]. In the data directory it is the regular file `wal`, which also stops releases
//! that expect a directory there. `docs/decisions/0028-a-separate-wal-directory.md` has the reasons.

mod pairing;
#[cfg(test)]
mod tests;

use super::listing::{Listing, names_in};
use super::steps::{self, Step};
use super::{MEMBER, NEXT_WAL, PREVIOUS_WAL, WAL, failed, new_id};
use almadia_disk::{Disk, DiskError, RealDisk, SplitDisk};
use pairing::Pairing;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::{info, warn};

/// The pairing in the WAL directory, and its next version.
const OWNER: &str = "OWNER";
const NEXT_OWNER: &str = "OWNER.new";

/// The separate WAL directory of a running member. It gets a new token when the member starts and when it stops, so that
/// an older copy of either directory is noticed.
pub(crate) struct WalDirectory {
    data_dir: PathBuf,
    /// As it is in the WAL directory.
    pairing: Pairing,
    /// Keeps both directories locked until the pairing is written for the last time.
    disk: Arc<dyn Disk>,
}

impl WalDirectory {
    /// Opens the WAL directory of a data directory that `prepare` has accepted and that `data` has locked. `None` means
    /// that the WAL is in the data directory.
    pub(crate) fn open(
        data_dir: &Path,
        data: &Arc<dyn Disk>,
        flag: Option<&Path>,
    ) -> Result<Option<Self>, DiskError> {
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

    /// Both directories as one disk.
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// A failure leaves a valid pair, so a member on a full disk starts without a new token.
    fn renew(&mut self) {
        if let Err(error) = self.try_renew() {
            warn!(%error, "failed to renew the pairing of the data directory and the WAL directory");
        }
    }

    fn try_renew(&mut self) -> Result<(), DiskError> {
        // The operator may have emptied or replaced a directory while the member ran.
        let files = [self.data_dir.join(WAL), self.pairing.path.join(OWNER)];
        for file in files {
            if !Pairing::read(&file)?.is_some_and(|found| found.shares_token_with(&self.pairing)) {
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

fn open_paired(data_dir: &Path, flag: Option<PathBuf>) -> Result<(RealDisk, Pairing), DiskError> {
    const REMEDY: &str = "Mount the member's WAL volume or set --wal-dir to its location. If the WAL is lost, empty \
                          both directories and add the member to its cluster again";
    let recorded = Pairing::read(&data_dir.join(WAL))?;
    let recorded =
        recorded.ok_or_else(|| super::unusable(data_dir, format!("the file \"{WAL}\" is corrupt")))?;
    let path = flag.unwrap_or_else(|| recorded.path.clone());
    let refuse = |cause: &str| {
        let (data_dir, last) = (data_dir.display(), recorded.path.display());
        unusable(
            &path,
            format!("{cause}. The WAL of {data_dir} was last in {last}. {REMEDY}"),
        )
    };
    let check = || match Pairing::read(&path.join(OWNER))? {
        None if names_in(&path)?.is_empty() => Err(refuse("it is missing or empty")),
        None => Err(refuse(&format!("it has no valid {OWNER} file"))),
        Some(found) if found.id != recorded.id => Err(refuse("it belongs to another data directory")),
        Some(found) if !found.shares_token_with(&recorded) => {
            Err(refuse("either it or the data directory is an outdated copy"))
        }
        Some(_) if !path.join(WAL).is_dir() => Err(refuse(&format!("its subdirectory {WAL}/ is missing"))),
        Some(found) => Ok(found),
    };
    // Locking would create a missing directory, so the check comes first. Only the one under the lock is final.
    check()?;
    let disk = lock(&path)?;
    let found = check()?;
    Ok((disk, Pairing { path, ..found }))
}

/// Whether the flag applies. Earlier releases ignored it, so their members and command lines must keep working.
fn should_move(data_dir: &Path, path: &Path) -> Result<bool, DiskError> {
    let root = absolute(data_dir)?;
    if path == root || [WAL, MEMBER].iter().any(|name| path.starts_with(root.join(name))) {
        return Ok(false);
    }
    let listing = Listing::read(data_dir)?;
    let is_new = listing.is_unstarted() || (!listing.has_store() && names_in(&root.join(WAL))?.is_empty());
    if !is_new {
        warn!(
            "--wal-dir has no effect, because this member already has its WAL in the data directory. To move the WAL, \
             replace the member"
        );
    }
    Ok(is_new)
}

/// Pairs the directories, and moves the first WAL files of a restored member.
fn move_wal(data_dir: &Path, path: PathBuf) -> Result<(RealDisk, Pairing), DiskError> {
    let pairing = match Pairing::read(&data_dir.join(NEXT_WAL))? {
        Some(interrupted) => Pairing { path, ..interrupted },
        None => Pairing {
            id: new_id()?,
            tokens: vec![new_id()?],
            path,
        },
    };
    refuse_used(data_dir, &pairing)?;
    let disk = lock(&pairing.path)?;
    refuse_used(data_dir, &pairing)?;
    steps::run(data_dir, &move_steps(data_dir, &pairing)?)?;
    Ok((disk, pairing))
}

fn refuse_used(data_dir: &Path, pairing: &Pairing) -> Result<(), DiskError> {
    let path = &pairing.path;
    if path.exists() && !path.is_dir() {
        return Err(unusable(path, "it is a file. Set --wal-dir to a directory"));
    }
    if path.to_str().is_none_or(|text| text.contains(char::is_control)) {
        return Err(unusable(
            path,
            "its path must be UTF-8 without control characters",
        ));
    }
    let is_foreign = match Pairing::read(&path.join(OWNER))? {
        Some(found) => found.id != pairing.id,
        None => path.join(WAL).is_file() || !names_in(&path.join(WAL))?.is_empty(),
    };
    // etcd's files stay beside the WAL of the member that has replaced it.
    let has_other_files = names_in(path)?.iter().any(|name| name.ends_with(".wal"));
    if is_foreign || (has_other_files && !Listing::read(data_dir)?.is_unstarted()) {
        let cause = format!(
            "it contains a WAL that does not belong to the data directory {}. Check --data-dir and --wal-dir. To start \
             without that WAL, empty the WAL directory",
            data_dir.display()
        );
        return Err(unusable(path, cause));
    }
    Ok(())
}

/// The rename to [`PREVIOUS_WAL`] commits. Before it, the next start repeats the move; after it, [`finish_move`] applies.
fn move_steps(data_dir: &Path, pairing: &Pairing) -> Result<Vec<Step>, DiskError> {
    let mut steps = vec![Step::CreateDirectory(WAL.into())];
    // A repeated attempt must not truncate the file by which it recognizes its own WAL directory.
    if Pairing::read(&data_dir.join(NEXT_WAL))?.is_none() {
        steps.push(Step::Write(NEXT_WAL.into(), pairing.to_string()));
    }
    steps.extend(replace_owner(pairing));
    steps.extend([
        Step::Remove(pairing.file(WAL)),
        Step::CreateDirectory(pairing.file(WAL)),
    ]);
    let files = names_in(&data_dir.join(WAL))?
        .into_iter()
        .map(|name| format!("{WAL}/{name}"));
    steps.extend(files.map(|name| Step::Copy((&name).into(), pairing.file(&name))));
    steps.extend([
        steps::rename(WAL, PREVIOUS_WAL),
        steps::rename(NEXT_WAL, WAL),
        Step::Remove(PREVIOUS_WAL.into()),
    ]);
    Ok(steps)
}

fn finish_move(data_dir: &Path) -> Vec<Step> {
    let mut steps = Vec::new();
    if data_dir.join(PREVIOUS_WAL).exists()
        && data_dir.join(NEXT_WAL).is_file()
        && !data_dir.join(WAL).exists()
    {
        steps.push(steps::rename(NEXT_WAL, WAL));
    }
    // Without the pairing, a directory of this name is the operator's.
    if !steps.is_empty() || data_dir.join(WAL).is_file() {
        steps.push(Step::Remove(PREVIOUS_WAL.into()));
    }
    steps
}

/// The data directory accepts both tokens while the WAL directory changes from one to the other.
fn renewal(current: &Pairing, next: &Pairing) -> Vec<Step> {
    let record = |pairing: &Pairing| {
        [
            Step::Write(NEXT_WAL.into(), pairing.to_string()),
            steps::rename(NEXT_WAL, WAL),
        ]
    };
    let both = next.with_tokens([&current.tokens[..], &next.tokens].concat());
    [record(&both), replace_owner(next), record(next)]
        .into_iter()
        .flatten()
        .collect()
}

fn replace_owner(pairing: &Pairing) -> [Step; 2] {
    [
        Step::Write(pairing.file(NEXT_OWNER), pairing.to_string()),
        steps::rename(pairing.file(NEXT_OWNER), pairing.file(OWNER)),
    ]
}

/// The errors of [`RealDisk`] would blame `--data-dir`.
fn lock(path: &Path) -> Result<RealDisk, DiskError> {
    RealDisk::open(path).map_err(|error| match error.cause.kind() {
        ErrorKind::ResourceBusy => unusable(
            path,
            "it is in use by another process. Give each member its own --wal-dir",
        ),
        _ => unusable(path, format!("{error}. Check --wal-dir, and its permissions")),
    })
}

/// Resolves the part of a path that exists, so that two spellings of one directory are equal.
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
