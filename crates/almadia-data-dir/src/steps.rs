//! Plans and executes data directory changes as sequences of crash-safe steps.
//!
//! Each step is durable before the next begins. After a crash at any step, [`DataDirListing::contents`] selects the old data
//! or the new data, or startup fails. A member never starts with mixed or missing data.

use super::listing::{DataDirListing, LOCK, MemberEntry, UNSTARTED_LINE, id_file, marker_text, names_in};
use super::{COMPLETE, ID_FILE_PREFIX, INCOMPLETE, MEMBER, NEXT_MARKER, SET_ASIDE, failed};
use almadia_disk::DiskError;
use almadia_disk::sync_parent;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A file system operation. Paths are absolute, or relative to the data directory.
#[derive(Debug)]
pub(super) enum FileOperation {
    Write(PathBuf, String),
    Copy(PathBuf, PathBuf),
    /// Creates a directory unless it exists.
    CreateDirectory(PathBuf),
    Rename(PathBuf, PathBuf),
    /// Removes a file or a whole directory, if there is one.
    Remove(PathBuf),
}

/// Returns the steps that write a marker with a new ID.
pub(super) fn mark(listing: &DataDirListing, id: &str) -> Vec<FileOperation> {
    let mut steps = Vec::new();
    if listing.member == MemberEntry::Empty {
        steps.push(FileOperation::Remove(MEMBER.into()));
    }
    if listing.is_marking_interrupted() {
        steps.push(rename(NEXT_MARKER, MEMBER));
    }
    steps.extend([
        FileOperation::Write(NEXT_MARKER.into(), marker_text(id)),
        match listing.id_files().next() {
            Some(old) => rename(old, id_file(id)),
            None => FileOperation::Write(id_file(id).into(), String::new()),
        },
        rename(NEXT_MARKER, MEMBER),
    ]);
    steps
}

/// Returns the steps that write the initial marker of staged data.
pub(super) fn mark_unstarted(id: &str) -> [FileOperation; 2] {
    [
        FileOperation::Write(id_file(id).into(), String::new()),
        FileOperation::Write(MEMBER.into(), format!("{}{UNSTARTED_LINE}\n", marker_text(id))),
    ]
}

/// Reverses [`mark`].
pub(super) fn unmark(listing: &DataDirListing) -> Vec<FileOperation> {
    let mut steps = vec![rename(MEMBER, NEXT_MARKER)];
    steps.extend(listing.id_files().map(|name| FileOperation::Remove(name.into())));
    steps.push(FileOperation::Remove(NEXT_MARKER.into()));
    steps
}

pub(super) fn discard_staged() -> [FileOperation; 2] {
    [COMPLETE, INCOMPLETE].map(|name| FileOperation::Remove(name.into()))
}

/// Moves Almadia's data to `set-aside/almadia-N`, as a data directory without a marker. The ID file is handled last, so
/// that an interrupted move is retried.
pub(super) fn set_aside(root: &Path, listing: &DataDirListing) -> Result<Vec<FileOperation>, DiskError> {
    let mut steps = vec![FileOperation::Remove(NEXT_MARKER.into())];
    if listing.member != MemberEntry::Directory {
        steps.push(FileOperation::Remove(MEMBER.into()));
    }
    let (data, collecting) = (listing.data(), format!("{SET_ASIDE}/almadia.incomplete"));
    if !data.is_empty() || root.join(&collecting).exists() {
        steps.extend([SET_ASIDE, &collecting].map(|name| FileOperation::CreateDirectory(name.into())));
        steps.extend(
            data.iter()
                .map(|name| rename(*name, format!("{collecting}/{name}"))),
        );
        steps.push(rename(collecting, unused_name(root, "almadia")?));
    }
    steps.extend(listing.id_files().map(|name| FileOperation::Remove(name.into())));
    Ok(steps)
}

/// Commits the staged data. etcd's files are moved last, so that an interrupted import is repeated at the next start.
pub(super) fn commit(root: &Path, listing: &DataDirListing) -> Result<Vec<FileOperation>, DiskError> {
    let mut steps = set_aside(root, listing)?;
    steps.extend([
        FileOperation::Remove(Path::new(INCOMPLETE).join(LOCK)),
        rename(INCOMPLETE, COMPLETE),
    ]);
    if listing.member == MemberEntry::Directory {
        steps.extend([
            FileOperation::CreateDirectory(SET_ASIDE.into()),
            rename(MEMBER, unused_name(root, "etcd")?),
        ]);
    }
    Ok(steps)
}

/// Moves the committed data into place, starting with the ID file and marker so that the directory is protected.
pub(super) fn move_in(root: &Path) -> Result<Vec<FileOperation>, DiskError> {
    let mut names = names_in(&root.join(COMPLETE))?;
    names.sort_by_key(|name| (!name.starts_with(ID_FILE_PREFIX), name != MEMBER));
    let moves = names
        .iter()
        .map(|name| rename(format!("{COMPLETE}/{name}"), name));
    Ok(moves.chain([FileOperation::Remove(COMPLETE.into())]).collect())
}

pub(super) fn run(root: &Path, steps: &[FileOperation]) -> Result<(), DiskError> {
    steps.iter().try_for_each(|step| match step {
        FileOperation::Write(name, text) => at(root, name, "write", |path| write(path, text)),
        FileOperation::Copy(from, to) => at(root, to, "write", |to| copy(&root.join(from), to)),
        FileOperation::CreateDirectory(name) => at(root, name, "create directory", create_directory),
        FileOperation::Remove(name) => at(root, name, "remove", remove),
        FileOperation::Rename(from, to) => at(root, from, "move", |from| {
            let to = root.join(to);
            fs::rename(from, &to).map_err(explain_mount_point)?;
            if to.parent() != from.parent() {
                sync_parent(&to)?;
            }
            sync_parent(from)
        }),
    })
}

fn explain_mount_point(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::ResourceBusy => io::Error::other(
            "it is a mount point. Mount that volume outside the data directory, set --wal-dir to it if it is for \
             the WAL, and try again",
        ),
        _ => error,
    }
}

fn at(
    root: &Path,
    name: &Path,
    action: &'static str,
    change: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), DiskError> {
    let path = root.join(name);
    change(&path).map_err(failed(action, &path))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    sync_parent(path)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    fs::File::open(to)?.sync_all()?;
    sync_parent(to)
}

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_parent(path)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path)?,
        _ => fs::remove_file(path)?,
    }
    sync_parent(path)
}

pub(super) fn rename(from: impl Into<PathBuf>, to: impl Into<PathBuf>) -> FileOperation {
    FileOperation::Rename(from.into(), to.into())
}

/// Returns `set-aside/KIND-N`, where N exceeds all existing numbers.
fn unused_name(root: &Path, kind: &str) -> Result<String, DiskError> {
    let names = names_in(&root.join(SET_ASIDE))?;
    let number_of = |name: &String| name.strip_prefix(kind)?.strip_prefix('-')?.parse::<u32>().ok();
    let last = names.iter().filter_map(number_of).max().unwrap_or(0);
    Ok(format!("{SET_ASIDE}/{kind}-{}", u64::from(last) + 1))
}
