//! Fits the table of `almadia status` into a terminal.

use crate::text::{table, without_controls};

/// The columns that are left out until the table fits, in this order.
const OPTIONAL_COLUMNS: [&str; 7] = [
    "ORDINAL",
    "VERSION",
    "APPLIED",
    "IN USE",
    "ID",
    "COMMITTED",
    "SIZE",
];

/// Returns the width of standard output, or `None` for a pipe or a file, whose reader may depend on the columns.
pub(crate) fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    (size.ws_col > 0).then_some(size.ws_col.into())
}

/// Formats the table. If it exceeds `width`, the errors in its last column move below it.
pub(crate) fn fitted(mut header: Vec<&str>, mut rows: Vec<Vec<String>>, width: Option<usize>) -> String {
    let fits =
        |text: String| width.is_none_or(|width| text.lines().all(|line| line.chars().count() <= width));
    let mut errors = String::new();
    if !fits(table(&header, &rows)) {
        header.pop();
        for row in &mut rows {
            if let Some(error) = row.pop().filter(|error| !error.is_empty()) {
                errors += &(without_controls(&format!("{}: {error}", row[0])) + "\n");
            }
        }
    }
    for name in OPTIONAL_COLUMNS {
        if !fits(table(&header, &rows))
            && let Some(at) = header.iter().position(|column| *column == name)
        {
            header.remove(at);
            rows.iter_mut().for_each(|row| drop(row.remove(at)));
        }
    }
    table(&header, &rows) + &errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn narrow_terminal_loses_columns_but_no_error() {
        let at = |width| {
            let row = ["h:1", "0", "ab", "full"].map(str::to_owned);
            fitted(
                vec!["ENDPOINT", "ORDINAL", "ID", "ERRORS"],
                vec![row.into()],
                width,
            )
        };
        assert_eq!(at(Some(29)), at(None));
        assert_eq!(at(Some(12)), "ENDPOINT  ID\nh:1       ab\nh:1: full\n");
    }
}
