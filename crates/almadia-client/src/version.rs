//! Prints the binary version and the etcd API version: `almadia version`.

use serde_json::json;

use super::etcdctl::PrintableResponse;
use super::output::Report;

/// Runs the command.
pub fn run() -> Report {
    report("etcdctl")
}

/// Builds the version report. In etcd's output formats, the versions are labeled with `program`.
pub(crate) fn report(program: &str) -> Report {
    let (own, api) = (env!("CARGO_PKG_VERSION"), almadia_proto::API_VERSION);
    let short = api.rsplit_once('.').map_or(api, |(short, _)| short);
    Report::new(
        format!("almadia version: {own}\nAPI version: {short}\n"),
        json!({ "version": own, "api_version": short }),
    )
    .answering(PrintableResponse::Text(format!(
        "{program} version: {api}\nAPI version: {short}\n"
    )))
}
