//! Frees unused disk space of members: `almadia defrag`.

use std::time::Duration;

use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{DefragmentRequest, DefragmentResponse};
use serde_json::{Value, json};

use super::broadcast::{self, EndpointResponse};
use super::cluster::{Cluster, patient_request};
use super::error::{CommandError, EXIT_FAILED};
use super::etcdctl::{PrintableResponse, duration};
use super::fan_out::{self, FanOutArguments};
use super::output::Report;

/// The arguments of `almadia defrag`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Returns when the disk space of all compacted revisions has been released. Members are defragmented one at a time,
because an etcd member blocks requests while it defragments. Almadia members keep serving, and release most of this
space automatically. Exits with code 1 if any member fails.

Examples:
  almadia defrag --cluster --timeout 1m")]
pub struct DefragArguments {
    /// The members.
    #[command(flatten)]
    pub each: FanOutArguments,
}

/// Runs the command.
pub async fn run(arguments: &DefragArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let mut asked = Vec::new();
    for address in fan_out::addresses(&arguments.each, cluster).await? {
        let one = broadcast::ask_as(cluster, vec![address], |channel| async move {
            MaintenanceClient::new(channel)
                .defragment(patient_request(DefragmentRequest {}))
                .await
        });
        asked.extend(one.await);
    }
    broadcast::somebody_unless_etcdctl(&asked)?;
    Ok(render(&asked))
}

fn render(asked: &[EndpointResponse<DefragmentResponse>]) -> Report {
    let line = |asked: &EndpointResponse<DefragmentResponse>| {
        let endpoint = &asked.address.authority;
        match &asked.answer {
            Ok(_) => format!("{endpoint}: defragmented in {}\n", took(asked.took)),
            Err(reason) => format!("{endpoint}: failed to defragment: {reason}\n"),
        }
    };
    let json = |asked: &EndpointResponse<DefragmentResponse>| {
        json!({
            "endpoint": asked.address.authority,
            "error": asked.error(),
            "took_ms": asked.took.as_secs_f64() * 1000.0,
        })
    };
    let members: Vec<Value> = asked.iter().map(json).collect();
    let text: String = asked.iter().map(line).collect();
    let words = |asked: &EndpointResponse<DefragmentResponse>| {
        let (endpoint, took) = (&asked.address.given, duration(asked.took));
        match &asked.answer {
            Ok(_) => format!("Finished defragmenting etcd member[{endpoint}]. took {took}"),
            Err(reason) => format!("Failed to defragment etcd member[{endpoint}]. took {took}. ({reason})"),
        }
    };
    let (finished, failed): (Vec<_>, Vec<_>) = asked.iter().partition(|asked| asked.answer.is_ok());
    let finished = finished.into_iter().map(|asked| words(asked) + "\n").collect();
    let mut report =
        Report::new(text, json!({ "members": members })).answering(PrintableResponse::Text(finished));
    report.complaints.extend(failed.into_iter().map(words));
    if !report.complaints.is_empty() {
        report.exit_code = EXIT_FAILED;
    }
    report
}

/// Formats a short duration for display.
pub fn took(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::address;
    use crate::request_failure::RequestFailure;

    #[test]
    fn member_failure_sets_exit_code() {
        let asked = |answer| EndpointResponse {
            address: address("h:1", &crate::tls::Security::default()).expect("valid"),
            answer,
            took: Duration::from_micros(1500),
        };
        let report = render(&[
            asked(Ok(DefragmentResponse::default())),
            asked(Err(RequestFailure::other("broken"))),
        ]);
        assert_eq!(
            report.text,
            b"h:1: defragmented in 1.5 ms\nh:1: failed to defragment: broken\n"
        );
        assert_eq!(report.exit_code, EXIT_FAILED);
    }
}
