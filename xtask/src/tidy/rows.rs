//! Checks the table of tests in crates/almadia-etcd/tests/SURFACE.md.
//!
//! Each cited test file exists, one of them names the row, and the number of ticked rows is right. It cannot check whether the test is a
//! good one.

use super::Problem;
use super::checkout::Checkout;

const PATH: &str = "crates/almadia-etcd/tests/SURFACE.md";
const TICK: char = '✓';

/// The text that follows the count of ticked rows.
const CLAIM: &str = " rows are ticked";

/// A row of one of the tables: `| B2.6 | what | served | shown by |`.
struct Row<'a> {
    line: usize,
    /// The row's number.
    id: &'a str,
    is_ticked: bool,
    /// Files with its tests, relative to the repository's root.
    cited: Vec<String>,
}

/// Checks that each ticked row is named in a file that it cites, that each cited file exists, and that the count is right.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let Some(text) = checkout.text(PATH) else {
        return vec![Problem::new(PATH, 1, "this file is missing")];
    };
    let rows: Vec<Row<'_>> = text
        .lines()
        .enumerate()
        .filter_map(|(at, line)| row(at + 1, line))
        .collect();
    let mut problems: Vec<Problem> = rows.iter().flat_map(|row| problems_of(row, checkout)).collect();
    let ticked = rows.iter().filter(|row| row.is_ticked).count();
    if claimed(text) != Some(ticked) {
        let message = format!("{ticked} rows are ticked: say so in the words \"{ticked}{CLAIM}\"");
        problems.push(Problem::new(PATH, 1, message));
    }
    problems
}

fn row(line: usize, text: &str) -> Option<Row<'_>> {
    let mut cells = text.strip_prefix("| ")?.split(" | ");
    let id = cells.next()?;
    let (part, number) = id.strip_prefix('B')?.split_once('.')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(part) || !is_number(number) {
        return None;
    }
    let served = cells.nth(1)?;
    let shown_by = cells.next()?;
    // Texts between backquotes.
    let cited = shown_by.split('`').skip(1).step_by(2).filter_map(path);
    Some(Row {
        line,
        id,
        is_ticked: served.contains(TICK),
        cited: cited.collect(),
    })
}

/// Returns the path of a citation, or `None` if it does not refer to a file.
fn path(cited: &str) -> Option<String> {
    if cited.starts_with("almadia") && cited.contains('/') {
        return Some(format!("crates/{cited}"));
    }
    if cited.starts_with("scripts/") {
        return Some(cited.to_owned());
    }
    let is_case = cited.len() > 3 && cited.as_bytes()[..2].iter().all(u8::is_ascii_digit);
    is_case.then(|| format!("scripts/interop/etcdctl/cases/{cited}.case"))
}

fn problems_of(row: &Row<'_>, checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut is_named = false;
    for path in &row.cited {
        match checkout.text(path) {
            Some(text) => is_named |= names(text, row.id),
            None => problems.push(Problem::new(PATH, row.line, format!("there is no {path}"))),
        }
    }
    if row.is_ticked && !is_named {
        let message = format!(
            "{} is ticked, and no file it cites names it: a test's name or comment must",
            row.id
        );
        problems.push(Problem::new(PATH, row.line, message));
    }
    problems
}

/// Whether a text contains the number as in comments (`B2.6`) or in names (`b2_6_…`).
fn names(text: &str, id: &str) -> bool {
    let in_names = id.to_lowercase().replace('.', "_");
    [id, &in_names].into_iter().any(|wanted| {
        text.match_indices(wanted).any(|(at, _)| {
            let before = text[..at].bytes().next_back();
            let after = text[at + wanted.len()..].bytes().next();
            !before.is_some_and(|byte| byte.is_ascii_alphanumeric())
                && !after.is_some_and(|byte| byte.is_ascii_digit())
        })
    })
}

fn claimed(text: &str) -> Option<usize> {
    let before = &text[..text.find(CLAIM)?];
    let digits = before.bytes().rev().take_while(u8::is_ascii_digit).count();
    before[before.len() - digits..].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST: &str = "crates/almadia-x/tests/a.rs";

    fn found(row: &str, count: usize, test: &str) -> Vec<String> {
        let text = format!(
            "{count} rows are ticked.\n\n| row | what | served | shown by |\n|---|---|---|---|\n{row}\n"
        );
        let checkout = Checkout::of(&[(PATH, &text), (TEST, test)]);
        check(&checkout)
            .into_iter()
            .map(|problem| problem.message)
            .collect()
    }

    #[test]
    fn ticked_row_must_appear_in_cited_file() {
        let row = "| B2.1 | a | ✓ | `almadia-x/tests/a.rs`; etcd3 |";
        assert_eq!(found(row, 1, "fn b2_1_works() {}"), [""; 0]);
        assert_eq!(found(row, 1, "/// B2.1: works."), [""; 0]);
        assert_eq!(found(row, 1, "fn also_b2_1() {}"), [""; 0]);
        for other in ["fn b2_10_works() {}", "/// AB2.1, B2.11", "fn works() {}"] {
            assert_eq!(found(row, 1, other).len(), 1, "{other}");
        }
        assert_eq!(found("| B2.1 | a | ✓ | etcd3 |", 1, "").len(), 1, "no file");
        assert_eq!(found("| B2.1 | a | no |  |", 0, ""), [""; 0]);
    }

    #[test]
    fn cited_files_must_exist() {
        let row = "| B2.1 | a | ✓ | `almadia-x/tests/a.rs`; `almadia-x/src/gone.rs`; etcdctl `01-gone` |";
        assert_eq!(
            found(row, 1, "B2.1"),
            [
                "there is no crates/almadia-x/src/gone.rs",
                "there is no scripts/interop/etcdctl/cases/01-gone.case"
            ]
        );
    }

    #[test]
    fn ticked_row_count_must_match() {
        assert_eq!(
            found("| B2.1 | a | ✓ | `almadia-x/tests/a.rs` |", 2, "B2.1").len(),
            1
        );
    }
}
