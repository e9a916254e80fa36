//! Sends requests to the API server through kubectl, and classifies its errors.
//!
//! kubectl reports a failure only as text. Any text that is not known to be a verdict on the object is no verdict.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::history::diff::printable;

/// The shortest timeout of a request, which is as long as an admission webhook may take.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// A longer message is cut.
const MESSAGE_CHARS_MAX: usize = 400;
/// What the API server says if the store, a KMS or a webhook is slow or down.
const OUTAGES: [&str; 9] = [
    "timeout",
    "timed out",
    "deadline",
    "canceled",
    "unavailable",
    "exhausted",
    "connection",
    "etcdserver:",
    "webhook",
];

/// The API server of a kubeconfig.
pub(super) struct Kubectl {
    kubeconfig: PathBuf,
    timeout: Duration,
}

/// The cause of a failure, and kubectl's message.
pub(super) type ApiResult = Result<Value, (ApiFailure, String)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiFailure {
    NotFound,
    Conflict,
    /// Validation or admission rejects the object.
    Rejected,
    /// The API server has failed, and names no outage as the cause.
    Internal,
    /// The API server is unreachable or slow, or the user lacks a permission.
    NoVerdict,
}

impl Kubectl {
    /// Returns `None` without a kubeconfig.
    pub fn new(kubeconfig: Option<&Path>, timeout: Duration) -> Option<Self> {
        Some(Self {
            kubeconfig: kubeconfig?.to_owned(),
            timeout: timeout.max(TIMEOUT_MIN),
        })
    }

    /// Reads an object or a list.
    pub async fn get(&self, path: &str) -> ApiResult {
        self.run(&["get", "--raw", path], String::new()).await
    }

    /// Submits an update that the API server does not store.
    pub async fn dry_run(&self, path: &str, object: &Value) -> ApiResult {
        let path = format!("{path}?dryRun=All&fieldValidation=Ignore");
        self.run(
            &["replace", "--validate=false", "--raw", &path, "-f", "-"],
            object.to_string(),
        )
        .await
    }

    async fn run(&self, words: &[&str], input: String) -> ApiResult {
        let mut command = Command::new("kubectl");
        command.args(words).arg("--kubeconfig").arg(&self.kubeconfig);
        command.arg(format!("--request-timeout={}s", self.timeout.as_secs()));
        let output = tokio::task::spawn_blocking(move || communicate(command, &input)).await;
        match output.unwrap_or_else(|error| Err(error.into())) {
            Err(error) => Err((
                ApiFailure::NoVerdict,
                format!("cannot run kubectl from PATH: {error}"),
            )),
            Ok(output) if output.status.success() => serde_json::from_slice(&output.stdout)
                .map_err(|_| (ApiFailure::NoVerdict, "the response is not JSON".to_owned())),
            Ok(output) => {
                let text = String::from_utf8_lossy(&output.stderr);
                let text =
                    Vec::from_iter(text.lines().filter(|line| !line.starts_with("Warning:"))).join(" ");
                let shown = String::from_iter(text.chars().take(MESSAGE_CHARS_MAX));
                Err((classify(&text), printable(shown.as_bytes())))
            }
        }
    }
}

fn communicate(mut command: Command, input: &str) -> io::Result<Output> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    // If kubectl exits without reading, its message says why.
    let _ = child
        .stdin
        .take()
        .map(|mut stdin| stdin.write_all(input.as_bytes()));
    child.wait_with_output()
}

fn classify(text: &str) -> ApiFailure {
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    // A name such as webhook-certificate, in quotes or in a key, is no sign of an outage.
    let prose = Vec::from_iter(text.split(' ').filter(|word| !word.contains(['/', '"'])))
        .join(" ")
        .to_lowercase();
    if has(&["forbidden: User ", "attempting to grant", "(Unauthorized)"]) {
        ApiFailure::NoVerdict
    } else if has(&[
        "\" is invalid",
        "\" is forbidden: ",
        "denied the request",
        "denied request",
    ]) {
        ApiFailure::Rejected
    } else if has(&["(NotFound)"]) {
        ApiFailure::NotFound
    } else if has(&["(Conflict)"]) {
        ApiFailure::Conflict
    } else if has(&[
        "Internal error occurred",
        "(StorageReadError)",
        "Error from server: ",
    ]) && !OUTAGES.iter().any(|phrase| prose.contains(phrase))
    {
        ApiFailure::Internal
    } else {
        ApiFailure::NoVerdict
    }
}

#[cfg(test)]
mod tests {
    use super::ApiFailure::*;

    #[test]
    fn outage_or_missing_permission_is_no_verdict() {
        for (text, expected) in [
            (
                r#" (Forbidden): pods "a" is forbidden: User "b" cannot update"#,
                NoVerdict,
            ),
            (
                r#" (Forbidden): roles "a" is forbidden: user "b" is attempting to grant"#,
                NoVerdict,
            ),
            (r#" (Forbidden): pods "a" is forbidden: exceeded quota"#, Rejected),
            (r#": admission webhook "a" denied the request: no"#, Rejected),
            (": etcdserver: leader changed", NoVerdict),
            (": conversion webhook for a.io/v1 failed", NoVerdict),
            (
                " (InternalError): Internal error occurred: code = Unavailable",
                NoVerdict,
            ),
            (
                " (InternalError): Internal error occurred: code = DeadlineExceeded",
                NoVerdict,
            ),
            (
                r#" (InternalError): an error on the server ("Bad Gateway")"#,
                NoVerdict,
            ),
            (
                " (InternalError): Internal error occurred: invalid padding",
                Internal,
            ),
            (": corrupt object, Key: /registry/secrets/a/webhook", Internal),
        ] {
            assert_eq!(
                super::classify(&format!("Error from server{text}")),
                expected,
                "{text}"
            );
        }
    }
}
