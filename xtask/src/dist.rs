//! Makes the files of a release, through `scripts/dist.sh`.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Becomes the script; returns only if that cannot start.
pub fn run(architectures: &[&str]) -> ExitCode {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/dist.sh");
    let error = Command::new(script).args(architectures).exec();
    eprintln!("cannot run {script}: {error}");
    ExitCode::FAILURE
}
