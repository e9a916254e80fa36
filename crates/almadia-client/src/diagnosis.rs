//! Adds findings to `status` and `health`, from the facts that those commands have.
//!
//! Here all findings are warnings: they never change the exit code.

use std::time::Duration;

use almadia_diagnosis::{Finding, Severity, failure_tolerance};
use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::almadia_v1::{ClusterFacts, ClusterResponse, MemberFacts, MemberHealthRequest};
use almadia_proto::etcdserverpb::Member;
use almadia_proto::message;
use serde_json::json;

use crate::broadcast::{self, EndpointResponse};
use crate::cluster::Cluster;
use crate::members::client_addresses;
use crate::output::Report;

/// The kinds of findings that the commands' tables already show, or that need the facts of all members.
const OMITTED: [&str; 6] = [
    "disk_stalled",
    "endpoint_unreachable",
    "member_down",
    "member_waits",
    "no_quorum",
    "unhealthy",
];

/// Completes what a command has learned with the health of each endpoint that has responded, as far as it arrives
/// within `limit`. etcd and earlier releases report no health.
pub(crate) async fn gather<T>(
    cluster: &Cluster,
    asked: &[EndpointResponse<T>],
    members: &[Member],
    leader_view: Option<ClusterResponse>,
    limit: Duration,
) -> ClusterFacts {
    let healths = broadcast::ask(
        broadcast::responders(asked),
        limit,
        cluster.login(),
        |channel| async move {
            MemberHealthClient::new(channel)
                .get(MemberHealthRequest::default())
                .await
        },
    );
    let mut healths = healths.await.into_iter();
    let endpoints = asked.iter().map(|asked| {
        let health = asked
            .answer
            .as_ref()
            .ok()
            .and_then(|_| healths.next()?.answer.ok());
        let is_at_endpoint = |member: &&Member| match health.as_ref().map_or(0, |health| health.member_id) {
            0 => client_addresses(std::slice::from_ref(member), cluster.security())
                .iter()
                .any(|address| address.authority == asked.address.authority),
            id => id == member.id,
        };
        message!(MemberFacts {
            endpoint: asked.address.authority.clone(),
            member: members.iter().find(is_at_endpoint).cloned(),
            error: asked.error().unwrap_or_default().to_owned(),
            error_cause: asked
                .answer
                .as_ref()
                .err()
                .map_or(0, |failure| failure.cause.into()),
            health,
        })
    });
    message!(ClusterFacts {
        members: endpoints.collect(),
        leader_view
    })
}

/// Appends the findings to the report.
pub(crate) fn add(report: &mut Report, facts: &ClusterFacts) {
    let mut findings = almadia_diagnosis::findings(facts);
    findings.retain(|finding| finding.severity != Severity::Note && !OMITTED.contains(&finding.kind));
    for finding in &findings {
        report
            .text
            .extend(format!("warning: {}\n", line(finding)).bytes());
    }
    report.json["failure_tolerance"] = json!(failure_tolerance(facts));
    report.json["warnings"] = findings
        .iter()
        .map(
            |finding| json!({ "kind": finding.kind, "endpoint": finding.endpoint, "message": line(finding) }),
        )
        .collect();
}

fn line(
    Finding {
        message,
        advice,
        commands,
        ..
    }: &Finding,
) -> String {
    match commands.is_empty() {
        true => format!("{message}; {advice}"),
        false => format!("{message}; {advice}: run '{}'", commands.join("', and then '")),
    }
}
