//! Sets up the WAL directory of a new, restored or imported member, using absolute paths.

use super::pairing::WalPairing;
use super::{OWNER, absolute, lock, lost_pairing, replace_owner, unusable};
use crate::listing::{DATA_NAMES, DataDirListing, names_in};
use crate::steps::{self, FileOperation};
use crate::{MEMBER, NEXT_WAL, PREVIOUS_WAL, SET_ASIDE, WAL, new_id};
use almadia_disk::{DiskError, RealDisk};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Returns whether `--wal-dir` takes effect. Earlier releases ignored it, and their deployments must keep working.
pub(super) fn should_move(data_dir: &Path, path: &Path) -> Result<bool, DiskError> {
    // `path` is resolved, and `wal` may be a symbolic link.
    let usual = [absolute(&data_dir.join(WAL))?, data_dir.join(MEMBER)];
    if path == data_dir || usual.iter().any(|usual| path.starts_with(usual)) {
        return Ok(false);
    }
    if let Some(name) = DATA_NAMES
        .iter()
        .find(|name| path.starts_with(data_dir.join(name)))
    {
        warn!(
            "--wal-dir has no effect, because the member uses {name} in the data directory for other files"
        );
        return Ok(false);
    }
    let listing = DataDirListing::read(data_dir)?;
    let has_wal = !names_in(&data_dir.join(WAL))?.is_empty();
    let is_paired_path = WalPairing::read(&path.join(OWNER))?.is_some_and(|owner| owner.is_for(data_dir));
    if listing.has_identity() && !data_dir.join(WAL).exists() && is_paired_path {
        return Err(lost_pairing(data_dir, "missing"));
    }
    let is_new = listing.is_unstarted() || !(listing.has_store() || has_wal);
    if !is_new {
        warn!(
            "--wal-dir has no effect, because this member already has its WAL in the data directory. To move the WAL, \
             replace the member"
        );
    }
    Ok(is_new)
}

/// Pairs the directories, and moves the first WAL files of a restored member.
pub(super) fn move_wal(data_dir: &Path, path: PathBuf) -> Result<(RealDisk, WalPairing), DiskError> {
    let pairing = match WalPairing::read(&data_dir.join(NEXT_WAL))? {
        Some(interrupted) => interrupted.located(data_dir, path),
        None => WalPairing::new(new_id()?, new_id()?, data_dir, path),
    };
    refuse_used(data_dir, &pairing)?;
    let disk = lock(&pairing.path)?;
    refuse_used(data_dir, &pairing)?;
    if let Some(previous) = WalPairing::read(&pairing.file(OWNER))?.filter(|owner| owner.id != pairing.id) {
        steps::run(&pairing.path, &set_aside(&pairing.path, &previous.id))?;
    }
    steps::run(data_dir, &move_steps(data_dir, &pairing)?)?;
    Ok((disk, pairing))
}

fn refuse_used(data_dir: &Path, pairing: &WalPairing) -> Result<(), DiskError> {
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
    if data_dir.starts_with(path.join(WAL)) {
        return Err(unusable(
            path,
            format!("its subdirectory {WAL}/ would contain the data directory. Choose another --wal-dir"),
        ));
    }
    let owner = WalPairing::read(&path.join(OWNER))?;
    if owner.is_none() && path.join(WAL).join("lost+found").is_dir() {
        let volume = path.join(WAL);
        let cause = format!(
            "its subdirectory {WAL}/ is the root of a volume. Set --wal-dir to {}",
            volume.display()
        );
        return Err(unusable(path, cause));
    }
    let is_foreign = match &owner {
        Some(owner) => owner.id != pairing.id && !is_set_aside(data_dir, owner)?,
        None => path.join(WAL).is_file() || !names_in(&path.join(WAL))?.is_empty(),
    };
    // etcd's files stay beside the WAL of the member that has imported its data.
    let has_other_files = owner.is_none() && names_in(path)?.iter().any(|name| name.ends_with(".wal"));
    if is_foreign || (has_other_files && !DataDirListing::read(data_dir)?.is_unstarted()) {
        let cause = format!(
            "it contains a WAL that does not belong to the data directory {}. Check --data-dir and --wal-dir. To start \
             without that WAL, move the content of the WAL directory away",
            data_dir.display()
        );
        return Err(unusable(path, cause));
    }
    Ok(())
}

/// Whether a restore, an import or a rejoin has moved the data of this pairing to `set-aside`.
fn is_set_aside(data_dir: &Path, owner: &WalPairing) -> Result<bool, DiskError> {
    for name in names_in(&data_dir.join(SET_ASIDE))? {
        let file = data_dir.join(SET_ASIDE).join(name).join(WAL);
        if WalPairing::read(&file)?.is_some_and(|found| found.shares_token_with(owner)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Moves the WAL of replaced data to `set-aside`. The `OWNER` file is moved last, so that an interrupted move resumes.
pub(super) fn set_aside(path: &Path, id: &str) -> Vec<FileOperation> {
    let kept = Path::new(SET_ASIDE).join(id);
    warn!(to = %path.join(&kept).display(), "moving the WAL of the replaced data aside; delete it with that data");
    let mut steps = vec![
        FileOperation::CreateDirectory(SET_ASIDE.into()),
        FileOperation::CreateDirectory(kept.clone()),
    ];
    let names = [WAL, OWNER].into_iter().filter(|name| path.join(name).exists());
    steps.extend(names.map(|name| steps::rename(name, kept.join(name))));
    steps
}

/// The rename to [`PREVIOUS_WAL`] is the commit point. Recovery repeats the move before it, or runs [`finish_move`].
pub(super) fn move_steps(data_dir: &Path, pairing: &WalPairing) -> Result<Vec<FileOperation>, DiskError> {
    let mut steps = vec![FileOperation::CreateDirectory(WAL.into())];
    // A repeated attempt must not truncate the file by which it recognizes its own WAL directory.
    if WalPairing::read(&data_dir.join(NEXT_WAL))?.is_none() {
        steps.push(FileOperation::Write(NEXT_WAL.into(), pairing.to_string()));
    }
    steps.extend(replace_owner(pairing));
    steps.extend([
        FileOperation::Remove(pairing.file(WAL)),
        FileOperation::CreateDirectory(pairing.file(WAL)),
    ]);
    let files = names_in(&data_dir.join(WAL))?
        .into_iter()
        .map(|name| format!("{WAL}/{name}"));
    steps.extend(files.map(|name| FileOperation::Copy((&name).into(), pairing.file(&name))));
    steps.extend([
        steps::rename(WAL, PREVIOUS_WAL),
        steps::rename(NEXT_WAL, WAL),
        FileOperation::Remove(PREVIOUS_WAL.into()),
    ]);
    Ok(steps)
}

pub(super) fn finish_move(data_dir: &Path) -> Vec<FileOperation> {
    let mut steps = Vec::new();
    if data_dir.join(PREVIOUS_WAL).exists()
        && data_dir.join(NEXT_WAL).is_file()
        && !data_dir.join(WAL).exists()
    {
        steps.push(steps::rename(NEXT_WAL, WAL));
    }
    // Without the pairing, a directory of this name is the operator's.
    if !steps.is_empty() || data_dir.join(WAL).is_file() {
        steps.push(FileOperation::Remove(PREVIOUS_WAL.into()));
    }
    steps
}
