//! Builds the release artifacts with `scripts/dist.sh`.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Replaces this process with the script. Returns only if it cannot be executed.
pub fn run(architectures: &[&str]) -> ExitCode {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/dist.sh");
    let error = Command::new(script).args(architectures).exec();
    eprintln!("cannot run {script}: {error}");
    ExitCode::FAILURE
}
