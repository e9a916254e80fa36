//! Prints responses as text, as JSON or in etcdctl's formats.
//!
//! Other modules only format; printing happens here. Binary keys are escaped in text and base64-encoded in JSON.

use std::io::{IsTerminal, Write};
use std::sync::LazyLock;

use serde_json::{Map, Value};

use almadia_proto::mvccpb::KeyValue;

use super::error::{CommandError, EXIT_OK};
use super::etcdctl::{self, PrintableResponse};
use super::global::Output;
use super::text::for_terminal;
pub use super::text::{base64, column_widths, escaped, table, without_controls};
pub use almadia_metrics::format_size as size;

pub use almadia_diagnosis::text::shell_word;

#[doc(hidden)]
pub use self::StdoutState as Reader;

/// The result of a finished command.
#[derive(Debug, PartialEq)]
pub struct Report {
    /// The human-readable output.
    pub text: Vec<u8>,
    /// The JSON output.
    pub json: Value,
    /// The response for etcdctl's formats, if etcdctl has an equivalent.
    pub answer: Option<Box<PrintableResponse>>,
    /// etcdctl's messages on standard error.
    pub complaints: Vec<String>,
    /// Exit code.
    pub exit_code: u8,
}

impl Report {
    /// Creates a successful report.
    pub fn new(text: impl Into<Vec<u8>>, json: Value) -> Self {
        Self {
            text: text.into(),
            json,
            answer: None,
            complaints: Vec::new(),
            exit_code: EXIT_OK,
        }
    }

    /// Sets the response for etcdctl's formats.
    #[must_use]
    pub fn answering(self, answer: PrintableResponse) -> Self {
        Self {
            answer: Some(Box::new(answer)),
            ..self
        }
    }

    /// Creates an empty report for a command that has already printed its output.
    pub fn printed() -> Self {
        Self::new("", Value::Null)
    }

    /// Prints the report. A closed pipe (`| head`) is not an error.
    pub fn print(&self, output: Output) -> Result<(), CommandError> {
        let print = |bytes: &[u8]| print_data(bytes).map(drop);
        match output {
            Output::Text => print(&self.text),
            Output::Json if self.json.is_null() => Ok(()),
            Output::Json => print(format!("{}\n", self.json).as_bytes()),
            Output::Etcdctl(form) => {
                let printed = etcdctl::render(form, self.answer.as_deref(), &self.text, &self.json);
                let printed = printed.and_then(|bytes| print(&bytes));
                self.complaints.iter().for_each(|line| tell_line(line));
                printed
            }
        }
    }
}

/// Whether standard output is still being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdoutState {
    /// The pipe appears to be open.
    There,
    /// The pipe was closed (`| head`), so the command can stop.
    Gone,
}

/// Writes to standard output without escaping. A closed pipe is not an error.
pub fn print(bytes: &[u8]) -> Result<(), CommandError> {
    print_now(bytes).map(|_| ())
}

/// Prints one message of a stream immediately, as text or as a line of JSON.
pub fn print_on(output: Output, text: &str, json: &Value) -> Result<StdoutState, CommandError> {
    match output {
        Output::Text => print_data(text.as_bytes()),
        Output::Json => print_data(format!("{json}\n").as_bytes()),
        Output::Etcdctl(form) => print_data(&etcdctl::render(form, None, text.as_bytes(), json)?),
    }
}

/// Prints one response of a stream immediately, in etcdctl's format.
pub fn print_answer(
    form: etcdctl::EtcdctlFormat,
    answer: &PrintableResponse,
) -> Result<StdoutState, CommandError> {
    print_data(&etcdctl::render(form, Some(answer), b"", &Value::Null)?)
}

/// Prints a message on standard error. Ignores failures: there is no other place to report them.
pub fn tell(text: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "{}", for_terminal(text.to_string().as_bytes()));
}

/// Prints an error on standard error, as one line.
pub fn tell_line(text: &str) {
    tell(without_controls(text));
}

/// Prints text from a cluster. A pipe or a file receives it unchanged.
fn print_data(bytes: &[u8]) -> Result<StdoutState, CommandError> {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());
    match *IS_TERMINAL {
        true => print_now(for_terminal(bytes).as_bytes()),
        false => print_now(bytes),
    }
}

fn print_now(bytes: &[u8]) -> Result<StdoutState, CommandError> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(StdoutState::There),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(StdoutState::Gone),
        Err(error) => Err(CommandError::failed(format!("cannot write the output: {error}"))),
    }
}

/// Prints to standard error without a newline, for progress output that overwrites itself.
pub fn tell_part(text: impl std::fmt::Display) {
    let _ = write!(std::io::stderr(), "{text}");
}

/// Formats a time so that `--to-time` accepts it; 0 is "unknown".
pub fn format_time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().filter(|time_ms| *time_ms > 0);
    time.and_then(chrono::DateTime::from_timestamp_millis)
        .map_or_else(
            || "unknown".to_owned(),
            |time| time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true),
        )
}

/// Adds `name` with the bytes as text, or `name_base64` when they are not UTF-8.
pub fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), base64(bytes).into()),
    };
}

/// Formats a key-value pair as JSON.
pub fn pair_json(pair: &KeyValue, with_value: bool) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", &pair.key);
    if with_value {
        insert_bytes(&mut object, "value", &pair.value);
    }
    object.insert("create_revision".into(), pair.create_revision.into());
    object.insert("mod_revision".into(), pair.mod_revision.into());
    object.insert("version".into(), pair.version.into());
    if pair.lease != 0 {
        object.insert("lease".into(), format!("{:x}", pair.lease).into());
    }
    Value::Object(object)
}

/// Formats a key-value pair as one line of text.
pub fn pair_line(pair: &KeyValue, with_value: bool) -> String {
    if with_value {
        format!("{}\t{}\n", escaped(&pair.key), escaped(&pair.value))
    } else {
        format!("{}\n", escaped(&pair.key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4648, section 10.
    #[test]
    fn base64_matches_rfc_vectors() {
        let cases = [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("foobar", "Zm9vYmFy"),
        ];
        for (plain, encoded) in cases {
            assert_eq!(base64(plain.as_bytes()), encoded);
        }
    }

    #[test]
    fn pair_is_formatted_on_one_line() {
        let pair = KeyValue {
            key: "a\tb".into(),
            value: b"1\n\\\xff\x01\xc3\xa9"[..].into(),
            ..KeyValue::default()
        };
        assert_eq!(pair_line(&pair, true), "a\\tb\t1\\n\\\\\\xff\\u{1}é\n");
        assert_eq!(pair_line(&pair, false), "a\\tb\n");
    }

    #[test]
    fn messages_have_no_control_characters() {
        assert_eq!(
            without_controls("é\\ \"a\"\r\n\x1b[2J\u{9b}\u{202e}"),
            r#"é\ "a"\r\n\u{1b}[2J\u{9b}\u{202e}"#
        );
    }

    #[test]
    fn non_utf8_bytes_are_base64_in_json() {
        let pair = KeyValue {
            key: "k".into(),
            value: b"\xff"[..].into(),
            lease: 0x5b,
            ..KeyValue::default()
        };
        let json = pair_json(&pair, true).to_string();
        assert!(
            json.contains(r#""key":"k""#) && json.contains(r#""value_base64":"/w==""#),
            "{json}"
        );
        assert!(json.contains(r#""lease":"5b""#), "{json}");
    }

    #[test]
    fn formats_tables_and_sizes() {
        let rows = [
            vec!["almadia-0".to_owned(), "1".to_owned()],
            vec!["b".to_owned(), String::new()],
        ];
        assert_eq!(table(&["NAME", "ID"], &rows), "NAME       ID\nalmadia-0  1\nb\n");
        assert_eq!(
            (size(20), size(24_576), size(3 << 30)),
            ("20 B".into(), "24.0 KiB".into(), "3.0 GiB".into())
        );
    }
}
