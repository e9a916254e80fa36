//! Reads a YAML or JSON file as editors and shells save it.

use std::path::Path;

use serde::Deserialize;
use yaml_serde::{Deserializer, Value};

use crate::file_argument::read_input;

/// Larger files are rejected.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads the only document in a file. The error never quotes the file, which may contain keys.
pub fn read_document(path: &Path) -> Result<Value, String> {
    parse(&read_input(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?)
}

/// The items of a list; none for any other value.
pub fn list_items(list: &Value) -> &[Value] {
    list.as_sequence().map_or(&[], Vec::as_slice)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, as Windows editors write it.
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    let wide = |bytes: &[u8], number: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let numbers: Vec<u16> = pairs.iter().copied().map(number).collect();
        String::from_utf16(&numbers).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    text.ok_or_else(|| "the file is not valid UTF-8; save it as UTF-8".to_owned())
}

fn parse(content: &[u8]) -> Result<Value, String> {
    let text = decode_text(content)?;
    // YAML does not allow tabs everywhere that JSON does.
    if let Ok(json) = serde_json::from_str(&text) {
        return Ok(json);
    }
    let invalid = |error: yaml_serde::Error| {
        let place = error.location().map(|at| format!(" at line {}", at.line()));
        format!("it is not valid YAML or JSON{}", place.unwrap_or_default())
    };
    let mut found = None;
    for document in Deserializer::from_str(&text) {
        let mut value = Value::deserialize(document).map_err(invalid)?;
        value.apply_merge().map_err(invalid)?;
        if !value.is_null() && found.replace(value).is_some() {
            return Err("it has several YAML documents; keep one".to_owned());
        }
    }
    found.ok_or_else(|| "it is empty".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_agree_and_errors_quote_nothing() {
        let wide = Vec::from_iter("\u{feff}a: b".encode_utf16().flat_map(u16::to_le_bytes));
        let texts = [
            "\u{feff}---\r\na: b # c\r\n---\r\n",
            "\t{\n\t\"a\":\t\"b\"}",
            "<<: {a: b}",
        ];
        for content in texts.map(str::as_bytes).into_iter().chain([&wide[..]]) {
            assert_eq!(parse(content).unwrap()["a"], "b");
        }
        for (text, cause) in [
            ("# a", "empty"),
            ("a\n---\nb", "several"),
            ("a: b\nc: !!int hidden", "line 2"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(cause) && !error.contains("hidden"), "{error}");
        }
    }
}
