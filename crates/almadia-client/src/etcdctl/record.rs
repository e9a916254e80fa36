//! Prints the single-row results of `etcdutl` in each output format.

use serde_json::Value;

use super::{Kind, PrintableResponse, go, table};
use crate::error::CommandError;

/// One column of a result row.
pub(crate) struct Column {
    /// The column's name in the table, JSON and fields formats.
    names: [&'static str; 3],
    /// The value for the JSON and fields formats.
    value: Value,
    /// The text for the simple and table formats.
    text: String,
}

impl Column {
    /// Creates a column whose value is displayed identically in all formats.
    pub(crate) fn new(names: [&'static str; 3], value: impl Into<Value>) -> Self {
        let value = value.into();
        let text = plain(&value);
        Self { names, value, text }
    }

    /// Creates a column for a hash, displayed in hexadecimal.
    pub(crate) fn hexadecimal(names: [&'static str; 3], hash: u32) -> Self {
        let text = format!("{hash:x}");
        Self {
            text,
            ..Self::new(names, hash)
        }
    }

    /// Creates a column for a size, displayed with a unit.
    pub(crate) fn size(names: [&'static str; 3], bytes: u64) -> Self {
        let text = go::size(bytes.cast_signed());
        Self {
            text,
            ..Self::new(names, bytes)
        }
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Formats a result.
pub(crate) fn render(kind: Kind, columns: &[Column]) -> Result<PrintableResponse, CommandError> {
    let each = |format: &dyn Fn(&Column) -> String| columns.iter().map(format).collect::<Vec<_>>();
    let row = each(&|column| column.text.clone());
    Ok(PrintableResponse::Text(match kind {
        Kind::Simple => format!("{}\n", row.join(", ")),
        Kind::Table => table::draw(&each(&|column| column.names[0].to_owned()).join(","), vec![row]),
        Kind::Json => {
            let members = each(&|column| format!("\"{}\":{}", column.names[1], column.value));
            format!("{{{}}}\n", members.join(","))
        }
        Kind::Fields => {
            each(&|column| format!("\"{}\" : {}\n", column.names[2], plain(&column.value))).concat()
        }
        Kind::Protobuf => {
            return Err(CommandError::usage(
                "this command does not support the output format protobuf; use a different --write-out",
            ));
        }
    }))
}
