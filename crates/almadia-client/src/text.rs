//! Formats bytes, sizes, tables and alarm types as text, for every output format.

use almadia_proto::etcdserverpb::AlarmType;
use base64::prelude::{BASE64_STANDARD, Engine};

pub(crate) use almadia_diagnosis::text::ago;
use almadia_diagnosis::text::is_control;
pub use almadia_diagnosis::text::without_controls;

/// Formats bytes as one line, escaping tabs, newlines, backslashes and anything that is not printable UTF-8.
pub fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\t' => text.push_str("\\t"),
                '\r' => text.push_str("\\r"),
                c if is_control(c) => text.push_str(&format!("\\u{{{:x}}}", u32::from(c))),
                c => text.push(c),
            }
        }
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// Escapes everything in finished output that a terminal would interpret, except tabs and line ends. JSON stays valid.
pub(crate) fn for_terminal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().replace("\r\n", "\n").chars() {
            if is_control(letter) && !matches!(letter, '\n' | '\t') {
                text.push_str(&format!("\\u{:04x}", u32::from(letter)));
            } else {
                text.push(letter);
            }
        }
        text.push_str(&escaped(chunk.invalid()));
    }
    text
}

/// Formats a table with each column padded to its widest cell, without trailing whitespace.
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let printable = |row: &Vec<String>| row.iter().map(|cell| without_controls(cell)).collect();
    let rows: &[Vec<String>] = &rows.iter().map(printable).collect::<Vec<_>>();
    let widths = column_widths(header, rows);
    let line = |cells: &[&str]| {
        let padded: Vec<String> = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}", width = *width))
            .collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let mut text = line(header);
    for row in rows {
        text.push_str(&line(&row.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    text
}

/// The number of characters in the widest cell of each column.
pub fn column_widths(header: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    let mut widths: Vec<usize> = header.iter().map(|cell| cell.chars().count()).collect();
    for row in rows {
        assert_eq!(row.len(), header.len(), "a row has a cell for each column");
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    widths
}

/// Encodes bytes as padded base64 (RFC 4648, section 4).
pub fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Returns etcd's name for an alarm type.
pub fn alarm_name(alarm: i32) -> &'static str {
    AlarmType::try_from(alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_table_cells_have_no_control_characters() {
        let (name, shown) = ("é\x1b[8m\n\u{202e}\u{200f}", r"é\u{1b}[8m\n\u{202e}\u{200f}");
        assert_eq!(escaped(name.as_bytes()), shown);
        assert_eq!(table(&["NAME"], &[vec![name.into()]]), format!("NAME\n{shown}\n"));
    }

    #[test]
    fn terminal_output_keeps_its_layout_and_valid_json() {
        assert_eq!(
            for_terminal(b"a\tb\r\n\x1b[8m\r\x9b\n"),
            "a\tb\n\\u001b[8m\\u000d\\x9b\n"
        );
        let json = serde_json::json!("\u{9b}\u{202e}\x7f");
        let shown = for_terminal(json.to_string().as_bytes());
        assert!(shown.is_ascii());
        assert_eq!(shown.parse::<serde_json::Value>().unwrap(), json);
    }
}
