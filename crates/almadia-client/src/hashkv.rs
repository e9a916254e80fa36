//! Compares members by a hash over their history: `almadia hashkv`.

use std::collections::BTreeSet;

use almadia_proto::almadia_v1::ClusterRequest;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{HashKvRequest, HashKvResponse};
use serde_json::{Value, json};
use tonic::Code;

use super::broadcast::{self, EndpointResponse};
use super::cluster::{Cluster, patient_request};
use super::error::{CommandError, EXIT_FAILED, EXIT_OK};
use super::etcdctl::PrintableResponse;
use super::fan_out::{self, FanOutArguments};
use super::global::{Address, Output};
use super::output::{Report, table};

/// The arguments of `almadia hashkv`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Members with the same history have the same hash. Two hashes are compared only if they cover the same revisions, so
specify --rev if clients are writing. Exits with code 1 if two hashes differ or a member does not respond. The
hashes of etcd and Almadia cannot be compared, which also gives code 1; use 'almadia migrate --verify'.

Examples:
  almadia hashkv --cluster
  almadia hashkv --cluster --rev 1200")]
pub struct HashKvArguments {
    /// The members.
    #[command(flatten)]
    pub each: FanOutArguments,
    /// Hash the history up to this revision [default: the latest].
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true, value_parser = clap::value_parser!(i64).range(0..))]
    pub rev: i64,
}

/// Runs the command.
pub async fn run(
    arguments: &HashKvArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let revision = arguments.rev;
    let addresses = fan_out::addresses(&arguments.each, cluster).await?;
    let asked = broadcast::ask_as(cluster, addresses, move |channel| async move {
        MaintenanceClient::new(channel)
            .hash_kv(patient_request(HashKvRequest { revision }))
            .await
    })
    .await;
    broadcast::somebody_unless_etcdctl(&asked)?;
    let answer = PrintableResponse::Hashes(asked.iter().filter_map(EndpointResponse::shown).collect());
    let is_compared = !matches!(output, Output::Etcdctl(_)) && asked.len() > 1;
    let etcd = if is_compared {
        etcd_endpoints(&asked, cluster).await
    } else {
        Vec::new()
    };
    let mut report = render(&asked, revision, &etcd).answering(answer);
    let complaints = asked.iter().filter_map(|asked| asked.complaint("hash"));
    report.complaints.extend(complaints);
    // etcdctl leaves the comparison to its users.
    if matches!(output, Output::Etcdctl(_)) && report.complaints.is_empty() {
        report.exit_code = EXIT_OK;
    }
    report
        .complaints
        .extend(asked.iter().rev().find_map(EndpointResponse::error_as_etcdctl));
    Ok(report)
}

/// Returns the endpoints that run etcd, whose hash function differs. The members of one cluster run the same program.
async fn etcd_endpoints(asked: &[EndpointResponse<HashKvResponse>], cluster: &Cluster) -> Vec<Address> {
    let clusters = asked
        .iter()
        .filter_map(|asked| Some(asked.answer.as_ref().ok()?.header.as_ref()?.cluster_id));
    if BTreeSet::from_iter(clusters).len() < 2 {
        return Vec::new();
    }
    let probed = broadcast::ask_as(cluster, broadcast::responders(asked), |channel| async move {
        AdminClient::new(channel).cluster(ClusterRequest {}).await
    });
    let etcd = probed.await.into_iter().filter(
        |probed| matches!(&probed.answer, Err(failure) if failure.refusal == Some(Code::Unimplemented)),
    );
    etcd.map(|probed| probed.address).collect()
}

/// Returns the last revision that a hash covers. It is inferred for members before 3.6, which do not report it.
fn reaches(answer: &HashKvResponse, asked_for: i64) -> i64 {
    let current = answer.header.as_ref().map_or(0, |header| header.revision);
    [answer.hash_revision, asked_for, current]
        .into_iter()
        .find(|revision| *revision > 0)
        .unwrap_or_default()
}

fn render(asked: &[EndpointResponse<HashKvResponse>], asked_for: i64, etcd: &[Address]) -> Report {
    let row = |asked: &EndpointResponse<HashKvResponse>| {
        let mut row = vec![asked.address.authority.clone()];
        match &asked.answer {
            Ok(answer) => row.extend([
                format!("{:08x}", answer.hash),
                reaches(answer, asked_for).to_string(),
                answer.compact_revision.to_string(),
                String::new(),
            ]),
            Err(reason) => row.extend([String::new(), String::new(), String::new(), reason.to_string()]),
        }
        row
    };
    let json = |asked: &EndpointResponse<HashKvResponse>| match &asked.answer {
        Ok(answer) => json!({
            "endpoint": asked.address.authority,
            "hash": answer.hash,
            "revision": reaches(answer, asked_for),
            "compact_revision": answer.compact_revision,
        }),
        Err(reason) => json!({ "endpoint": asked.address.authority, "error": reason.message }),
    };
    let rows: Vec<Vec<String>> = asked.iter().map(row).collect();
    let members: Vec<Value> = asked.iter().map(json).collect();
    let (is_different, is_comparable) = compare(asked, asked_for, etcd);
    let is_mixed = (1..broadcast::responders(asked).len()).contains(&etcd.len());
    let mut text = table(&["ENDPOINT", "HASH", "REVISION", "COMPACTED", "ERROR"], &rows);
    if is_different {
        text.push_str("DIFFERENT\n");
    } else if is_mixed {
        text.push_str(
            "NOT COMPARABLE: etcd and Almadia compute different hashes; use 'almadia migrate --verify'\n",
        );
    } else if is_comparable {
        text.push_str("SAME\n");
    }
    let mut report = Report::new(
        text,
        json!({ "members": members, "different": is_different, "comparable": is_comparable }),
    );
    if is_different || is_mixed || asked.iter().any(|asked| asked.answer.is_err()) {
        report.exit_code = EXIT_FAILED;
    }
    report
}

/// Whether two hashes over the same history differ, and whether all (at least two) cover the same history.
fn compare(asked: &[EndpointResponse<HashKvResponse>], asked_for: i64, etcd: &[Address]) -> (bool, bool) {
    let scoped = |asked: &EndpointResponse<HashKvResponse>| {
        let answer = asked.answer.as_ref().ok()?;
        Some((
            (
                reaches(answer, asked_for),
                answer.compact_revision,
                etcd.contains(&asked.address),
            ),
            answer.hash,
        ))
    };
    let answers: Vec<_> = asked.iter().filter_map(scoped).collect();
    let ranges: BTreeSet<_> = answers.iter().map(|(range, _)| range).collect();
    let hashes: BTreeSet<_> = answers.iter().collect();
    (
        hashes.len() > ranges.len(),
        answers.len() > 1 && ranges.len() == 1,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::address;
    use std::time::Duration;

    fn verdict(answers: &[(u32, i64, i64)]) -> (String, u8) {
        let asked: Vec<_> = answers
            .iter()
            .map(|(hash, hash_revision, compact_revision)| EndpointResponse {
                address: address("h:1", &crate::tls::Security::default()).expect("valid"),
                answer: Ok(HashKvResponse {
                    hash: *hash,
                    hash_revision: *hash_revision,
                    compact_revision: *compact_revision,
                    ..Default::default()
                }),
                took: Duration::ZERO,
            })
            .collect();
        let report = render(&asked, 0, &[]);
        let text = String::from_utf8(report.text).expect("UTF-8");
        let last = text.lines().last().unwrap_or_default().to_owned();
        (last, report.exit_code)
    }

    #[test]
    fn only_hashes_of_same_history_are_compared() {
        assert_eq!(verdict(&[(7, 9, 2), (7, 9, 2)]), ("SAME".to_owned(), 0));
        assert_eq!(verdict(&[(7, 9, 2), (8, 9, 2)]), ("DIFFERENT".to_owned(), 1));
        assert_eq!(verdict(&[(7, 9, 2), (8, 9, 3)]).1, 0);
        assert_eq!(verdict(&[(7, 9, 2), (8, 10, 2), (6, 9, 2)]).0, "DIFFERENT");
        assert!(verdict(&[(7, 9, 2)]).0.starts_with("h:1"));
    }
}
