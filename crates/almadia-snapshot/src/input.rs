//! Opens the inputs that a command line names: files, pipes, `-` and folders of snapshots.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::packing::{beginning, may_be_snapshot};
use crate::space::SpaceGuard;

/// Maximum number of names in a message. The last ones are shown.
const SHOWN_NAMES_MAX: usize = 10;

/// The endings of unfinished downloads, and of the files that usually accompany a snapshot.
const IGNORED_SUFFIXES: [&str; 7] = [".part", ".tmp", ".json", ".txt", ".md5", ".sha256", ".tar.gz"];

static IS_STDIN_TAKEN: AtomicBool = AtomicBool::new(false);

/// Whether `path` is `-` or a pipe, which can be read only once.
pub fn is_stream(path: &Path) -> bool {
    is_stdin(path) || path.metadata().is_ok_and(|file| file.file_type().is_fifo())
}

/// Opens a file, or standard input for `-`.
pub fn open_input(path: &Path) -> io::Result<File> {
    if !is_stdin(path) {
        return File::open(path);
    } else if IS_STDIN_TAKEN.swap(true, Ordering::Relaxed) {
        return Err(io::Error::other(
            "standard input can be read only once; specify a file",
        ));
    }
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

/// Opens a snapshot for random access. A stream is first copied to an unnamed file in `scratch`.
pub fn open_snapshot(path: &Path, scratch: &Path) -> io::Result<File> {
    if !is_stream(path) {
        return match path.metadata()?.is_file() {
            true => File::open(path),
            false => Err(io::Error::other("not a regular file or a pipe")),
        };
    }
    let mut copy = tempfile::tempfile_in(scratch).map_err(cannot_copy(scratch))?;
    copy_snapshot(path, &copy, scratch)?;
    copy.rewind().map(|()| copy)
}

/// Copies the stream `path` to a file in `scratch`. Of anything but a snapshot, which may be endless, it copies only
/// enough for the reader to reject it.
pub fn copy_snapshot(path: &Path, copy: impl Write, scratch: &Path) -> io::Result<()> {
    let mut stream = open_input(path)?;
    if stream.is_terminal() {
        return Err(io::Error::other(
            "standard input is a terminal; pipe a snapshot into it",
        ));
    }
    let start = beginning(&mut stream)?;
    let rest = stream.take(if may_be_snapshot(&start) { u64::MAX } else { 0 });
    io::copy(&mut start.chain(rest), &mut SpaceGuard::new(copy, scratch))
        .map(drop)
        .map_err(cannot_copy(scratch))
}

/// Lists the files of a directory that begin like a snapshot, packed or not. An unreadable file is listed too, so that
/// an older one is not taken for the newest.
pub fn snapshots_in(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let start = || File::open(entry.path()).and_then(beginning).ok();
        if entry.path().is_file() && start().is_none_or(|start| may_be_snapshot(&start)) {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(names)
}

/// Chooses the only snapshot of a folder, or the newest of a series whose names differ only in a time. Modification
/// times are no evidence, because a copy changes them. The error is worded to follow the folder's name.
pub fn newest_snapshot(mut names: Vec<String>) -> Result<Option<String>, String> {
    names.retain(|name| !name.starts_with('.') && !IGNORED_SUFFIXES.iter().any(|end| name.ends_with(end)));
    names.sort_by_cached_key(|name| (split_time(name), name.clone()));
    let is_series = names.windows(2).all(|pair| {
        let times = split_time(&pair[0]).zip(split_time(&pair[1]));
        times.is_some_and(|((stem, time), (next_stem, next))| {
            stem == next_stem && time.len() == next.len() && time < next
        })
    });
    if is_series {
        return Ok(names.pop());
    }
    Err(format!(
        "has {} snapshots, and their names do not show which is the newest; specify one, such as {}",
        names.len(),
        names[names.len().saturating_sub(SHOWN_NAMES_MAX)..].join(", ")
    ))
}

/// Returns the text before a Unix time or a date that starts with its year, and all digits from there on.
fn split_time(name: &str) -> Option<(String, String)> {
    let mut at = 0;
    for run in name
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
    {
        if matches!(
            (run, run.len()),
            ([b'2', b'0', ..], 4 | 8 | 12 | 14) | ([b'1' | b'2', ..], 10 | 13)
        ) {
            let time = String::from_iter(name[at..].chars().filter(char::is_ascii_digit));
            return (time.len() >= 8).then(|| (name[..at].to_owned(), time));
        }
        at += run.len();
    }
    None
}

/// `/dev/stdin` cannot be opened if it is a socket or another user's pipe.
fn is_stdin(path: &Path) -> bool {
    path == "-" || path == "/dev/stdin" && !path.is_file()
}

fn cannot_copy(scratch: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(
            error.kind(),
            format!("cannot copy it to {}: {error}", scratch.display()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_snapshot_is_chosen_only_within_one_series() {
        let newest = |names: &str| newest_snapshot(names.split(' ').map(str::to_owned).collect());
        for names in [
            "any.db .hidden any.db.sha256",
            "etcd-snapshot-node1-1796090400.zip etcd-snapshot-node1-1796047200 etcd-snapshot-node1-1796133600.part",
            "é_2027-01-02_010000.db é_2026-12-31_230000.db static_kuberesources_2027-01-02_010000.tar.gz",
            "almadia-20270102T000000.000Z.db almadia-20261231T235959.999Z.db",
        ] {
            assert_eq!(newest(names).unwrap().as_deref(), names.split(' ').next());
        }
        for names in [
            "a.db b.db",
            "etcd.1 etcd.2",
            "prod-1796047200 staging-1796090400",
            "31-01-2027_1200 01-02-2027_1100",
            "s-1796090400 s-2026-01-01",
            "s-1796090400 before-upgrade",
        ] {
            let error = newest(names).unwrap_err();
            assert!(names.split(' ').all(|name| error.contains(name)), "{error}");
        }
    }
}
