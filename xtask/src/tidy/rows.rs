//! Checks the table of tests in crates/almadia-etcd/tests/SURFACE.md.
//!
//! Every cited file and test must exist, every ticked row must have a test, and the stated row count must be correct.

use super::Problem;
use super::checkout::Checkout;

const PATH: &str = "crates/almadia-etcd/tests/SURFACE.md";
const TICK: char = '✓';

/// The text that follows the stated number of ticked rows.
const CLAIM: &str = " rows are ticked";

/// A table row: `| number | feature | supported | tests |`.
struct Row<'a> {
    line: usize,
    /// The row's number.
    id: &'a str,
    is_ticked: bool,
    /// The cited files, relative to the repository root.
    cited: Vec<String>,
    /// The names of the cited test functions.
    tests: Vec<&'a str>,
}

/// Checks the citations of every row, and the number of ticked rows.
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
    let code_spans = shown_by.split('`').skip(1).step_by(2);
    let is_identifier = |span: &&str| span.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    Some(Row {
        line,
        id,
        is_ticked: served.contains(TICK),
        cited: code_spans.clone().filter_map(path).collect(),
        tests: code_spans.filter(is_identifier).collect(),
    })
}

/// Returns the path that a citation refers to, or `None` if it is not a file.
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
    let mut report = |message: String| problems.push(Problem::new(PATH, row.line, message));
    let (mut sources, mut scripts) = (Vec::new(), Vec::new());
    for path in &row.cited {
        match checkout.text(path) {
            Some(text) if path.starts_with("crates/") => sources.push(text),
            Some(text) => scripts.push(text),
            None => report(format!("there is no {path}")),
        }
    }
    for test in &row.tests {
        if !sources.iter().any(|source| defines_test(source, test)) {
            report(format!("no cited file defines the test {test}"));
        }
    }
    let is_scripted = sources.is_empty() && scripts.iter().any(|script| mentions(script, row.id));
    if row.is_ticked && row.tests.is_empty() && !is_scripted {
        report(format!("{} is ticked but names no test", row.id));
    }
    problems
}

/// Returns whether `source` has a function with this name and a test attribute.
fn defines_test(source: &str, name: &str) -> bool {
    source.match_indices(&format!(" {name}(")).any(|(at, _)| {
        let mut lines = source[..at].lines().rev().map(str::trim);
        matches!(lines.next(), Some("fn" | "async fn"))
            && lines
                .take_while(|line| line.starts_with("#["))
                .any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
    })
}

/// Returns whether `script` contains the row number `id`, and not just as part of a longer one.
fn mentions(script: &str, id: &str) -> bool {
    script.match_indices(id).any(|(at, _)| {
        !script[..at].ends_with(|c: char| c.is_ascii_alphanumeric())
            && !script[at + id.len()..].starts_with(|c: char| c.is_ascii_digit())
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

    const ROW: &str = "✓ | `almadia-x/a.rs` (`works`); etcd3";
    const SOURCE: &str = "#[test]\nfn works() {}";
    const NO_TEST: &str = "B2.1 is ticked but names no test";

    /// Checks a row that ends with `cells`, in a checkout whose source file and script both have `content`.
    fn found(cells: &str, count: usize, content: &str) -> Vec<String> {
        let text = format!("{count} rows are ticked.\n\n| B2.1 | a | {cells} |\n");
        let checkout = Checkout::of(&[
            (PATH, &text),
            ("crates/almadia-x/a.rs", content),
            ("scripts/a.sh", content),
        ]);
        let problems = check(&checkout).into_iter();
        problems.map(|problem| problem.message).collect()
    }

    #[test]
    fn named_test_must_be_defined_in_cited_file() {
        let missing = ["no cited file defines the test works"];
        assert_eq!(found(ROW, 1, SOURCE), [""; 0]);
        assert_eq!(found(ROW, 1, "  #[tokio::test]\n  async fn works() {}"), [""; 0]);
        for other in [
            "#[test]\nfn works_too() {}\nfn works() {}",
            "#[test]\n// fn works() {}",
        ] {
            assert_eq!(found(ROW, 1, other), missing, "{other}");
        }
        assert_eq!(found("✓ | `works`", 1, SOURCE), missing);
    }

    #[test]
    fn ticked_row_needs_test_or_script_with_its_number() {
        assert_eq!(found("✓ | `scripts/a.sh`", 1, "# B2.1."), [""; 0]);
        assert_eq!(found("✓ | `scripts/a.sh`", 1, "# AB2.1, B2.11"), [NO_TEST]);
        assert_eq!(
            found("✓ | `almadia-x/a.rs`; `scripts/a.sh`", 1, "B2.1"),
            [NO_TEST]
        );
        assert_eq!(found("✓ | etcd3", 1, ""), [NO_TEST]);
        assert_eq!(found("no | ", 0, ""), [""; 0]);
    }

    #[test]
    fn cited_files_must_exist() {
        assert_eq!(
            found("no | `almadia-x/src/gone.rs`; etcdctl `01-gone`", 0, ""),
            [
                "there is no crates/almadia-x/src/gone.rs",
                "there is no scripts/interop/etcdctl/cases/01-gone.case"
            ]
        );
    }

    #[test]
    fn stated_count_must_match_ticked_rows() {
        assert_eq!(found(ROW, 2, SOURCE).len(), 1);
    }
}
