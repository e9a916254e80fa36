//! Runs the maintenance commands of this repository: `cargo xtask <command>`.
//!
//! It uses only the standard library, so that it builds in a second, and never edits a file.

mod dist;
mod mutants;
mod tidy;
mod verify;

use std::process::ExitCode;

const USAGE: &str = "usage: cargo xtask <command>

  dist     make a release in target/dist, for amd64 and arm64 or the one that is named
  tidy     check the rules of CONTRIBUTING.md that a program can check: imports between crates, headers, lengths, names, links
  verify   run what continuous integration runs first: formatting, tidy, clippy with warnings denied, cargo deny
  mutants  plant each bug on purpose and check that the simulator finds it with the recorded seeds; --all searches for new seeds,
           --recorded leaves out the bugs that no recorded seed finds";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments
        .iter()
        .map(String::as_str)
        .collect::<Vec<_>>()
        .as_slice()
    {
        ["dist", rest @ ..] => dist::run(rest),
        ["tidy"] => tidy::run(),
        ["verify"] => verify::run(),
        ["mutants", rest @ ..] => mutants::run(rest),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        _ => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
    }
}
