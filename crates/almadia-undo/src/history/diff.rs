//! Computes line diffs of values, escaped for terminal output.

use almadia_client::output::{escaped, without_controls};

/// Unchanged lines shown around a change.
const CONTEXT_LINES: usize = 3;
/// Maximum size of the LCS table. Larger changes are shown as a full removal followed by a full addition.
const TABLE_CELLS_MAX: usize = 1 << 20;
/// Maximum number of bytes shown of a binary value. JSON output is not truncated.
const BINARY_BYTES_MAX: usize = 256;
/// JSON lines longer than this are pretty-printed before diffing, so that the diff shows the changed field.
const JSON_LINE_BYTES_MAX: usize = 100;

/// Formats bytes as a single line, escaping control characters and bidirectional text marks.
pub(crate) fn printable(bytes: &[u8]) -> String {
    without_controls(&escaped(bytes))
}

/// The lines of the diff, each beginning with `-`, `+` or a space. `None` is a missing key.
pub(crate) fn diff(old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<String> {
    if old == new {
        return vec!["  (the value is unchanged)".to_owned()];
    }
    if [old, new].into_iter().flatten().any(is_binary) {
        return binary_diff(old, new);
    }
    let indented = old.and_then(indent_json).zip(new.and_then(indent_json));
    match indented.filter(|(old, new)| old != new) {
        Some((old, new)) => line_diff(&lines(Some(&old)), &lines(Some(&new)), printable),
        None => line_diff(&lines(old), &lines(new), printable),
    }
}

/// Diffs two strings that are already escaped for terminal output.
pub(super) fn printable_diff(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.lines().map(str::as_bytes)));
    line_diff(&old, &new, |line| String::from_utf8_lossy(line).into_owned())
}

fn is_binary(value: &[u8]) -> bool {
    value.contains(&0) || str::from_utf8(value).is_err()
}

fn indent_json(value: &[u8]) -> Option<Vec<u8>> {
    if value.len() <= JSON_LINE_BYTES_MAX || value.trim_ascii_end().contains(&b'\n') {
        return None;
    }
    serde_json::to_vec_pretty(&serde_json::from_slice::<serde_json::Value>(value).ok()?).ok()
}

fn lines(value: Option<&[u8]>) -> Vec<&[u8]> {
    value.map_or_else(Vec::new, |value| value.split(|byte| *byte == b'\n').collect())
}

/// Returns the lengths of the non-overlapping common prefix and suffix.
fn common_ends<T: PartialEq>(old: &[T], new: &[T]) -> (usize, usize) {
    let head = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let ends = old[head..].iter().rev().zip(new[head..].iter().rev());
    (head, ends.take_while(|(old, new)| old == new).count())
}

/// Shows the bytes between the common prefix and suffix.
fn binary_diff(old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<String> {
    let (head, tail) = common_ends(old.unwrap_or_default(), new.unwrap_or_default());
    let side = |(sign, value): (char, Option<&[u8]>)| {
        let changed = &value?[head..value?.len() - tail];
        let shown = &changed[..changed.len().min(BINARY_BYTES_MAX)];
        let more = if shown.len() < changed.len() { "…" } else { "" };
        Some(format!(
            "{sign} (binary, {} bytes at offset {head}) {}{more}",
            changed.len(),
            printable(shown)
        ))
    };
    [('-', old), ('+', new)].into_iter().filter_map(side).collect()
}

fn line_diff(old: &[&[u8]], new: &[&[u8]], show: fn(&[u8]) -> String) -> Vec<String> {
    let (head, tail) = common_ends(old, new);
    let mut script: Vec<(char, &[u8])> = old[..head].iter().map(|line| (' ', *line)).collect();
    script.extend(edit_script(
        &old[head..old.len() - tail],
        &new[head..new.len() - tail],
    ));
    script.extend(old[old.len() - tail..].iter().map(|line| (' ', *line)));
    let is_shown = |at: usize| {
        let around = at.saturating_sub(CONTEXT_LINES)..script.len().min(at + CONTEXT_LINES + 1);
        script[around].iter().any(|(sign, _)| *sign != ' ')
    };
    let mut shown = Vec::new();
    for (at, (sign, line)) in script.iter().enumerate() {
        if is_shown(at) {
            shown.push(format!("{sign} {}", show(line)));
        } else if at == 0 || is_shown(at - 1) {
            shown.push("  …".to_owned());
        }
    }
    shown
}

/// The shortest sequence of removals and additions, from the longest common subsequence.
fn edit_script<'a>(old: &[&'a [u8]], new: &[&'a [u8]]) -> Vec<(char, &'a [u8])> {
    let mut script = Vec::new();
    let (mut row, mut column, width) = (0, 0, new.len() + 1);
    if (old.len() + 1).saturating_mul(width) <= TABLE_CELLS_MAX {
        let mut common = vec![0_u32; (old.len() + 1) * width];
        for (row, column) in (0..old.len())
            .rev()
            .flat_map(|row| (0..new.len()).rev().map(move |column| (row, column)))
        {
            let cell = row * width + column;
            common[cell] = match old[row] == new[column] {
                true => common[cell + width + 1] + 1,
                false => common[cell + width].max(common[cell + 1]),
            };
        }
        while row < old.len() && column < new.len() {
            let cell = row * width + column;
            let (sign, line) = match old[row] == new[column] {
                true => (' ', old[row]),
                false if common[cell + width] >= common[cell + 1] => ('-', old[row]),
                false => ('+', new[column]),
            };
            script.push((sign, line));
            row += usize::from(sign != '+');
            column += usize::from(sign != '-');
        }
    }
    script.extend(old[row..].iter().map(|line| ('-', *line)));
    script.extend(new[column..].iter().map(|line| ('+', *line)));
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(old: Option<&str>, new: Option<&str>) -> String {
        diff(old.map(str::as_bytes), new.map(str::as_bytes)).join("|")
    }

    #[test]
    fn text_is_compared_by_line() {
        assert_eq!(text(None, Some("a\nb")), "+ a|+ b");
        assert_eq!(text(Some("a"), None), "- a");
        assert_eq!(text(None, Some("")), "+ ");
        assert_eq!(text(Some("a"), Some("a")), "  (the value is unchanged)");
        assert_eq!(text(Some("a"), Some("a\n")), "  a|+ ");
        assert_eq!(
            text(Some("a\nb\nc\nd"), Some("x\nb\nd\ny")),
            "- a|+ x|  b|- c|  d|+ y"
        );
        assert_eq!(
            text(Some("1\n2\n3\n4\n5\n6"), Some("1\n2\n3\n4\n5\nsix")),
            "  …|  3|  4|  5|- 6|+ six"
        );
    }

    #[test]
    fn long_json_line_is_compared_by_field() {
        let document = |replicas: &str| format!(r#"{{"name":"{}","replicas":{replicas}}}"#, "n".repeat(100));
        let shown = text(Some(&document("1")), Some(&document("2")));
        assert!(
            shown.contains(r#"|-   "replicas": 1|+   "replicas": 2|"#),
            "{shown}"
        );
        // A change of formatting alone must not disappear.
        assert!(text(Some(&document("1")), Some(&document(" 1"))).starts_with("- {"));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(text(None, Some("\x1b[2J\r\u{202e}")), r"+ \u{1b}[2J\r\u{202e}");
        assert_eq!(
            diff(Some(b"k8s\0\x01z"), Some(b"k8s\0\xff\nz")),
            [
                r"- (binary, 1 bytes at offset 4) \u{1}",
                r"+ (binary, 2 bytes at offset 4) \xff\n"
            ]
        );
        assert!(diff(None, Some(&[0xff; 100_000]))[0].len() < 2000);
    }

    #[test]
    fn large_diff_falls_back_to_full_replacement() {
        let numbers =
            |step: usize| Vec::from_iter((1..=2000).map(|number| (number * step).to_string())).join("\n");
        assert_eq!(
            diff(Some(numbers(1).as_bytes()), Some(numbers(2).as_bytes())).len(),
            4000
        );
    }
}
