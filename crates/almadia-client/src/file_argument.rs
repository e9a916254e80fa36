//! Gives the paths on every command line the same meaning.
//!
//! A path argument either rejects `-` with [`named_path`], or its command opens it with a function of this module.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use almadia_snapshot::internal::{SpaceReserve, newest_snapshot, open_input, snapshots_in};
use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::error::CommandError;
use crate::output::{Report, tell_line};
use crate::parse;

/// The free space to leave. The flag is hidden, because the variable is the documented form, like `TMPDIR`.
#[derive(Debug, clap::Args)]
pub struct SpaceArguments {
    /// Free space to leave on a volume, such as 2GiB or 20%.
    #[arg(long, global = true, hide = true, env = "ALMADIA_MIN_FREE_SPACE", value_parser = reserve)]
    min_free_space: Option<SpaceReserve>,
}

impl SpaceArguments {
    /// Applies the setting to all files that this process writes.
    pub fn apply(&self) {
        if let Some(reserve) = self.min_free_space {
            reserve.choose();
        }
    }
}

/// Parses the path of a directory, or of a file that may be read more than once.
pub fn named_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(reject_dash)
}

pub(crate) fn reject_dash(path: PathBuf) -> Result<PathBuf, &'static str> {
    match path.as_os_str() == "-" {
        true => Err("standard input and output cannot be used here; for a file named -, write ./-"),
        false => Ok(path),
    }
}

/// Reads a file, or standard input for `-`. Fails if it is larger than `bytes_max`.
pub fn read_input(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if open_input(path)?.take(bytes_max + 1).read_to_end(&mut content)? as u64 > bytes_max {
        return Err(io::Error::other(format!("it is larger than {bytes_max} bytes")));
    }
    Ok(content)
}

/// Returns the snapshot that stands for a folder of snapshots, and any other path unchanged.
pub(crate) fn snapshot_path(path: &Path) -> Result<PathBuf, CommandError> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let folder = path.display().to_string();
    let names =
        snapshots_in(path).map_err(|error| CommandError::failed(format!("cannot read {folder}: {error}")))?;
    Ok(choose_snapshot(&folder, names)?.map_or(path.to_owned(), |name| path.join(name)))
}

/// Chooses among the snapshots of a folder, and tells the user the choice.
pub fn choose_snapshot(folder: &str, names: Vec<String>) -> Result<Option<String>, CommandError> {
    let name = newest_snapshot(names).map_err(|why| CommandError::failed(format!("{folder} {why}")))?;
    Ok(name.inspect(|name| tell_line(&format!("almadia: the newest snapshot in {folder} is {name}"))))
}

pub(crate) fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"]
        .iter()
        .any(|name| path == *name)
}

/// Lets `write` create the snapshot `path`. Standard output receives it from `TMPDIR` once it is complete, so that a
/// slow reader does not delay a member, and gets nothing after a failure.
pub async fn write_snapshot<F>(path: &Path, write: impl FnOnce(PathBuf) -> F) -> Result<Report, CommandError>
where
    F: Future<Output = Result<Report, CommandError>>,
{
    if !is_stdout(path) {
        return write(path.to_owned()).await;
    } else if io::stdout().is_terminal() {
        return Err(CommandError::usage(
            "standard output is a terminal; redirect it, or specify a file",
        ));
    }
    let cannot = |error| {
        CommandError::failed(format!(
            "cannot write the snapshot to standard output through TMPDIR: {error}"
        ))
    };
    let directory = tempfile::tempdir().map_err(cannot)?;
    let staged = directory.path().join("snapshot.db");
    write(staged.clone()).await?;
    let mut file = File::open(staged).map_err(cannot)?;
    drop(directory);
    io::copy(&mut file, &mut io::stdout())
        .and_then(|_| io::stdout().flush())
        .map_err(cannot)?;
    Ok(Report::printed())
}

fn reserve(text: &str) -> Result<SpaceReserve, &'static str> {
    let reserve = match text.trim().strip_suffix('%') {
        Some(share) => share
            .trim()
            .parse()
            .ok()
            .filter(|share| *share < 100)
            .map(SpaceReserve::Percent),
        None => parse::size(text).ok().map(SpaceReserve::Bytes),
    };
    reserve.ok_or("ALMADIA_MIN_FREE_SPACE must be a size such as 2GiB, or a percentage below 100 such as 20%")
}
