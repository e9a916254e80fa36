//! Formats the names, sizes and errors that `du`, `top` and `quota` share.

use serde_json::{Map, Value};
use tonic::Code;

use super::error::CommandError;
use super::output::{escaped, insert_bytes, size};

/// Formats a key or prefix as one printable line. The empty prefix is shown in command-line syntax.
pub(crate) fn name(bytes: &[u8]) -> String {
    match bytes {
        [] => "\"\"".to_owned(),
        _ => escaped(bytes),
    }
}

/// Formats a size for display.
pub(crate) fn bytes(count: u64) -> String {
    size(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Adds a key or prefix to the JSON object `fields` under `field`, base64-encoded if it is not UTF-8.
pub(crate) fn named(field: &str, name: &[u8], fields: Value) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, field, name);
    if let Value::Object(fields) = fields {
        object.extend(fields);
    }
    Value::Object(object)
}

/// Returns a clearer error if the server does not implement the service that `command` needs.
pub(crate) fn explain(error: CommandError, command: &str) -> CommandError {
    match error {
        CommandError::Refused {
            code: Code::Unimplemented,
            ..
        } => CommandError::failed(format!(
            "the server does not support 'almadia {command}': it is etcd or an older release of Almadia"
        )),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_printable() {
        assert_eq!(name(b"\x1b[2J\n\xff\xe2\x80\xae"), r"\u{1b}[2J\n\xff\u{202e}");
        let object = named("prefix", b"\xff", json!({ "keys": 1 }));
        assert_eq!(object, json!({ "prefix_base64": "/w==", "keys": 1 }));
    }
}
