//! Checks that skipped tests are reported visibly.
//!
//! The test harness captures the output of `print!` and `eprint!` and discards it when a test passes, as a skipped one
//! does. The reason for the skip is not checked.

use super::Problem;
use super::checkout::Checkout;
use super::text::{line_of, without_comments_and_literals};

/// Macros with captured output.
const CAPTURED: &[&str] = &["print!(", "println!(", "eprint!(", "eprintln!("];

/// The first word of the report of a skipped test.
const WORD: &str = "SKIPPED";

/// Checks that no skip is reported by a macro with captured output.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    // The programs of xtask do not run under the harness.
    for file in checkout.rust().filter(|file| file.path.starts_with("crates/")) {
        let code = without_comments_and_literals(&file.text);
        for name in CAPTURED {
            let calls = code
                .match_indices(name)
                .filter(|(at, _)| !code[..*at].ends_with(|before: char| before.is_alphanumeric()));
            for (at, _) in calls {
                let end = at + end_of_call(&code[at..]);
                if file.text[at..end].contains(WORD) {
                    problems.push(Problem::new(
                        &file.path,
                        line_of(&code, at),
                        format!("this skip is hidden: write it to std::io::stderr() instead of `{name}…)`"),
                    ));
                }
            }
        }
    }
    problems
}

/// Returns the offset just past the closing parenthesis of the call at the start of `code`.
fn end_of_call(code: &str) -> usize {
    let mut depth = 0;
    for (at, letter) in code.char_indices() {
        match letter {
            '(' => depth += 1,
            ')' if depth == 1 => return at + 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    code.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, source: &str) -> Vec<usize> {
        let problems = check(&Checkout::of(&[(path, source)]));
        problems.iter().map(|problem| problem.line).collect()
    }

    #[test]
    fn detects_skip_reported_through_captured_output() {
        let found = |source| lines("crates/x/tests/a.rs", source);
        assert_eq!(found("fn f() {\n    println!(\"SKIPPED: {}\", why());\n}\n"), [2]);
        assert_eq!(
            found("fn f() {\n    return eprintln!(\n        \"SKIPPED\"\n    );\n}\n"),
            [2]
        );
        assert_eq!(
            found("let _ = writeln!(std::io::stderr(), \"SKIPPED\");\n"),
            [0; 0]
        );
        assert_eq!(found("println!(\"no\"); skipped(\"SKIPPED\");\n"), [0; 0]);
        assert_eq!(found("// println!(\"SKIPPED\")\n"), [0; 0]);
        assert_eq!(lines("xtask/src/a.rs", "println!(\"SKIPPED\");\n"), [0; 0]);
    }
}
