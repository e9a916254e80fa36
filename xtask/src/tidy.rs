//! Checks the rules of CONTRIBUTING.md that a program can check (`cargo xtask tidy`).
//!
//! Each check is a function from a [`Checkout`] to [`Problem`]s, in a file of its own, with tests that show that it finds problems. It only
//! reads files.

mod adapters;
mod bans;
mod checkout;
mod crate_layers;
mod documents;
mod module_layers;
mod names;
mod outline;
mod packages;
mod prose;
mod references;
mod rows;
mod skips;
mod source;
mod text;

use checkout::Checkout;
use std::fmt;
use std::process::ExitCode;

/// A rule violation, with its location and remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    path: String,
    /// Line number, starting at 1. Problems with a whole file use 1.
    line: usize,
    message: String,
}

impl Problem {
    fn new(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            line,
            message: message.into(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}: {}", self.path, self.line, self.message)
    }
}

type Check = fn(&Checkout) -> Vec<Problem>;

const CHECKS: &[Check] = &[
    adapters::check,
    crate_layers::check,
    bans::check,
    documents::check,
    names::check,
    packages::check,
    prose::check,
    references::check,
    module_layers::check,
    rows::check,
    skips::check,
    source::check_docs,
    source::check_headers,
    source::check_lengths,
    source::check_unfinished,
];

/// Runs all checks on the repository that contains this program's source, and prints all problems.
pub fn run() -> ExitCode {
    let checkout = match Checkout::load() {
        Ok(checkout) => checkout,
        Err(error) => {
            eprintln!("tidy: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut problems: Vec<Problem> = CHECKS.iter().flat_map(|check| check(&checkout)).collect();
    problems.sort();
    for problem in &problems {
        println!("{problem}");
    }
    if problems.is_empty() {
        println!("tidy: {} files, no problems", checkout.files.len());
        return ExitCode::SUCCESS;
    }
    println!(
        "tidy: {} problems in {} files",
        problems.len(),
        checkout.files.len()
    );
    ExitCode::FAILURE
}
