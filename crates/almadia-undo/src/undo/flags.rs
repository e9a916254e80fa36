//! Formats the flags with which a printed command reaches the same cluster and history.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use almadia_client::global::GlobalOptions;
use almadia_client::login::{Login, without_user};

use super::shell_word;
use crate::source::SourceArguments;

const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:2379";

/// The endpoints, the certificate files and the user's name, but never a password or a token.
pub(crate) fn connection(global: &GlobalOptions, login: Option<&Login>) -> Vec<String> {
    let tls = &global.tls;
    let endpoints = Vec::from_iter(global.endpoints.iter().map(|url| without_user(url))).join(",");
    let mut flags =
        Vec::from_iter((endpoints != DEFAULT_ENDPOINT).then(|| with_value("--endpoints", endpoints)));
    for (flag, path) in [
        ("--cacert", &tls.cacert),
        ("--cert", &tls.cert),
        ("--key", &tls.key),
    ] {
        flags.extend(path.iter().map(|path| with_value(flag, path)));
    }
    flags.extend(
        tls.insecure_skip_tls_verify
            .map(|value| format!("--insecure-skip-tls-verify={value}")),
    );
    flags.extend(
        tls.insecure_transport
            .map(|value| format!("--insecure-transport={value}")),
    );
    flags.extend(
        login
            .and_then(almadia_client::internal::user_name)
            .map(|user| with_value("--user", user)),
    );
    flags
}

pub(crate) fn source(source: &SourceArguments, timeline: Option<u32>) -> Vec<String> {
    let from = source.from.iter().map(|from| with_value("--from", from));
    from.chain(timeline.map(|number| format!("--timeline {number}")))
        .collect()
}

pub(crate) fn identities(source: &SourceArguments) -> impl Iterator<Item = String> {
    source
        .identity
        .files()
        .iter()
        .map(|path| with_value("--identity", path))
}

pub(crate) fn with_value(flag: &str, value: impl AsRef<Path>) -> String {
    format!("{flag} {}", shell_word(value.as_ref().as_os_str().as_bytes()))
}
