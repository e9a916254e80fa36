//! Reports that a test was skipped.
//!
//! The test harness hides the output of a passing test, so the report bypasses its capture.

use std::fmt::Display;
use std::io::Write;

/// Prints to standard error that a test, or a part of it, is skipped, and why.
pub fn skipped(test: &str, reason: impl Display) {
    // Written to the stream itself: the harness captures only `print!` and `eprint!`.
    let _ = writeln!(std::io::stderr(), "\nSKIPPED: {test}: {reason}\n");
}
