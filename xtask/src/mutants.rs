//! Checks that the simulator finds every planted bug, by running `cargo sim mutants`.

use std::process::{Command, ExitCode};

/// Runs `cargo sim mutants` with these arguments.
pub fn run(arguments: &[&str]) -> ExitCode {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["sim", "mutants"])
        .args(arguments)
        .status();
    match status {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("cargo sim cannot be run: {error}");
            ExitCode::FAILURE
        }
    }
}
