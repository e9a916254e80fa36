//! Runs a member on a small tmpfs that the suite can safely fill.
//!
//! The tmpfs is mounted in the member's private namespace, which needs no privileges on most Linux systems.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The filesystem size, enough for the first and preallocated WAL segments and a checkpoint.
const MIB: u64 = 192;
/// A shell script that mounts the filesystem and then executes the program.
const SCRIPT: &str = "mount -t tmpfs -o \"size=$1\" tmpfs \"$2\" && shift 2 && exec \"$@\"";
/// The name of the file that fills the disk; no member uses this name.
const FILLER: &str = "filler";

/// A token proving that this system supports unprivileged tmpfs mounts.
#[derive(Clone, Copy, Debug)]
pub struct SmallDisk;

impl SmallDisk {
    /// Tests mounting on a directory, which is left unchanged.
    ///
    /// # Errors
    /// Fails if the system does not permit the mount.
    pub fn new(directory: &Path) -> Result<Self, String> {
        let mut command = Self.around(&Command::new("true"), directory);
        let output = command.stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("unshare: {error}"))?;
        if output.status.success() {
            return Ok(Self);
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(said.lines().next().unwrap_or("unshare failed").to_owned())
    }

    /// Wraps `command` so that it runs with a small, empty tmpfs mounted at `directory`.
    pub fn around(self, command: &Command, directory: &Path) -> Command {
        let mut around = Command::new("unshare");
        around
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", SCRIPT, "sh"])
            .arg(format!("{MIB}m"))
            .arg(directory)
            .arg(command.get_program())
            .args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => around.env(name, value),
                None => around.env_remove(name),
            };
        }
        around
    }
}

/// Fills the filesystem that the process sees at `directory`. Returns the number of bytes written.
///
/// # Errors
/// Fails if there is no space to fill.
pub fn fill(pid: u32, directory: &Path) -> Result<u64, String> {
    let path = filler(pid, directory);
    let failed = |error: std::io::Error| format!("cannot write {}: {error}", path.display());
    let mut file = fs::File::create(&path).map_err(failed)?;
    let mut filled = 0;
    for piece in [1 << 20, 4096, 1] {
        let bytes = vec![b'f'; piece];
        // At most the filesystem's size, in case this is another one after all.
        while filled < MIB << 20 && file.write_all(&bytes).is_ok() {
            filled += piece as u64;
        }
    }
    if filled == 0 || filled >= MIB << 20 {
        let _ = fs::remove_file(&path);
        return Err(format!(
            "cannot fill the test disk: unexpected size of {filled} bytes written to {}",
            path.display()
        ));
    }
    Ok(filled)
}

/// Frees the filled space.
///
/// # Errors
/// Fails if the filler file cannot be removed.
pub fn free(pid: u32, directory: &Path) -> Result<(), String> {
    let path = filler(pid, directory);
    fs::remove_file(&path).map_err(|error| format!("cannot remove {}: {error}", path.display()))
}

/// Returns the path of the filler file in the process's mount namespace.
fn filler(pid: u32, directory: &Path) -> PathBuf {
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    let inside = directory.strip_prefix("/").unwrap_or(directory);
    root.join(inside).join(FILLER)
}
