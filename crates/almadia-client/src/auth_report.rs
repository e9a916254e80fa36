//! Builds the reports that the `user` and `role` commands share.

use almadia_proto::etcdserverpb::ResponseHeader;
use serde_json::Value;

use super::etcdctl::PrintableResponse;
use super::output::{Report, without_controls};

/// Builds the report for a successful change. `words` is etcdctl's message.
pub fn done(text: &str, json: Value, words: String, header: Option<ResponseHeader>) -> Report {
    Report::new(without_controls(text) + "\n", json)
        .answering(PrintableResponse::done(format!("{words}\n"), header))
}

/// A list of users or roles for etcdctl's formats.
pub fn named(field: &'static str, names: &[String], header: Option<ResponseHeader>) -> PrintableResponse {
    PrintableResponse::Names {
        text: names.iter().map(|name| format!("{name}\n")).collect(),
        field,
        header,
        names: names.to_vec(),
    }
}

/// Builds a report with one name per line.
pub fn names(names: &[String], json: Value) -> Report {
    let text: String = names.iter().map(|name| without_controls(name) + "\n").collect();
    Report::new(text, json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_takes_one_printable_line() {
        let (name, shown) = ("ci\x1b[8m\nadmin", b"ci\\u{1b}[8m\\nadmin\n");
        assert_eq!(names(&[name.into()], Value::Null).text, shown);
        assert_eq!(done(name, Value::Null, String::new(), None).text, shown);
    }
}
