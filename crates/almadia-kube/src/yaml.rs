//! Writes YAML that round-trips through kubectl and is safe to print to a terminal.
//!
//! `yaml_serde` does neither: it writes YAML 1.2, whereas kubectl reads YAML 1.1, in which `no` and `1_000` are not
//! strings, and it leaves Unicode bidirectional control characters unescaped.

use serde_json::Value;

/// The words that YAML 1.1 reads as a boolean or as null.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
/// YAML requires the explicit form `? KEY` for keys of more than 1024 characters.
const IMPLICIT_KEY_BYTES_MAX: usize = 1000;

/// Formats a value as kubectl-style YAML with a trailing newline.
pub fn to_yaml(value: &Value) -> String {
    let mut out = String::new();
    write(value, 0, &mut out);
    out
}

/// Writes a value starting on the current line. Subsequent lines are indented by `indent` spaces.
fn write(value: &Value, indent: usize, out: &mut String) {
    let margin = " ".repeat(indent);
    let margins = std::iter::once("").chain(std::iter::repeat(&*margin));
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (start, (name, value)) in margins.zip(fields) {
                match scalar(name) {
                    key if key.len() <= IMPLICIT_KEY_BYTES_MAX => out.extend([start, &key, ":"]),
                    key => out.extend([start, "? ", &key, "\n", &margin, ":"]),
                }
                let (gap, indent) = match value {
                    Value::Object(fields) if !fields.is_empty() => (["\n", &margin, "  "], indent + 2),
                    Value::Array(items) if !items.is_empty() => (["\n", &margin, ""], indent),
                    _ => ([" ", "", ""], indent + 2),
                };
                out.extend(gap);
                write(value, indent, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (start, item) in margins.zip(items) {
                out.extend([start, "- "]);
                write(item, indent + 2, out);
            }
        }
        Value::String(text) if indent > 0 && fits_block(text) => write_block(text, &margin, out),
        Value::String(text) => out.extend([&scalar(text), "\n"]),
        other => out.extend([&other.to_string(), "\n"]),
    }
}

fn fits_block(text: &str) -> bool {
    text.contains('\n')
        && !text.trim().is_empty()
        && text
            .chars()
            .all(|letter| is_printable(letter) || matches!(letter, '\n' | '\t'))
}

/// Writes a string as a block scalar, so that a diff shows the changed lines.
fn write_block(text: &str, margin: &str, out: &mut String) {
    let indentation = if text.starts_with([' ', '\t', '\n']) {
        "2"
    } else {
        ""
    };
    let chomping = match text.len() - text.trim_end_matches('\n').len() {
        0 => "-",
        1 => "",
        _ => "+",
    };
    out.extend(["|", indentation, chomping, "\n"]);
    for line in text.lines() {
        out.extend([if line.is_empty() { "" } else { margin }, line, "\n"]);
    }
}

fn scalar(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(letter.escape_default()),
            _ if is_printable(letter) => quoted.push(letter),
            _ => quoted += &format!("\\u{:04x}", u32::from(letter)),
        }
    }
    quoted + "\""
}

/// Returns true only if the string is safe to write unquoted.
fn is_plain(text: &str) -> bool {
    let is_numeric = |letter: char| letter.is_ascii_hexdigit() || "xXoOtTzZ_+-.,: ".contains(letter);
    let begins_as_text = match text.as_bytes() {
        [b'0'..=b'9', ..] => !text.chars().all(is_numeric) || text.matches('.').count() > 1,
        [b'/' | b'(', ..] => true,
        [b'-', b'-', first, ..] | [first, ..] => first.is_ascii_alphabetic(),
        [] => false,
    };
    begins_as_text
        && text.chars().all(is_printable)
        && !(text.contains(": ") || text.contains(" #") || text.ends_with([':', ' ']))
        && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

fn is_printable(letter: char) -> bool {
    !letter.is_control()
        && !matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_matches_kubectl() {
        let value = serde_json::json!({"a": [{"b": "x\n\nz\n", "c": {}}, [1, null]], "d": {"e": []}});
        assert_eq!(
            to_yaml(&value),
            "a:\n- b: |\n    x\n\n    z\n  c: {}\n- - 1\n  - null\nd:\n  e: []\n"
        );
    }

    #[test]
    fn ambiguous_strings_are_quoted_for_yaml_1_1() {
        for text in [
            "No",
            "on",
            "y",
            "~",
            "",
            "1_000",
            "0x1F",
            "1e3",
            "1:30",
            "2026-03-01",
            ".inf",
            "<<",
            "=",
            "---",
        ] {
            assert_eq!(scalar(text), format!("\"{text}\""));
        }
        for text in ["web:1.2", "100m", "10.0.0.1", "--port=80", "/data"] {
            assert_eq!(scalar(text), text);
        }
        assert_eq!(scalar("a\x1b[2J\u{202e}"), r#""a\u001b[2J\u202e""#);
    }
}
