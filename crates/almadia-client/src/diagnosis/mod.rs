//! Gathers facts about a cluster, and reports the findings that [`rules`] derives from them.
//!
//! Findings are warnings: they never change the exit code of a command.

pub(crate) mod rules;

use std::time::Duration;

use almadia_proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_proto::almadia_v1::{ClusterResponse, MemberHealthRequest};
use almadia_proto::etcdserverpb::Member;
use serde_json::json;

use self::rules::{ClusterFacts, EndpointFacts};
use crate::cluster::Cluster;
use crate::fan_out::{self, EndpointResponse};
use crate::members::client_addresses;
use crate::output::{Report, without_controls};

/// Completes what a command has learned with the health of each endpoint that has responded, as far as it arrives
/// within `limit`. etcd and earlier releases report no health.
pub(crate) async fn gather<T>(
    cluster: &Cluster,
    asked: &[EndpointResponse<T>],
    members: &[Member],
    leader_view: Option<ClusterResponse>,
    limit: Duration,
) -> ClusterFacts {
    let healths = fan_out::ask(
        fan_out::responders(asked),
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
        EndpointFacts {
            endpoint: asked.address.authority.clone(),
            member: members.iter().find(is_at_endpoint).cloned(),
            error: asked.answer.as_ref().err().cloned(),
            health,
        }
    });
    ClusterFacts {
        endpoints: endpoints.collect(),
        leader_view,
    }
}

/// Appends the findings to the report.
pub(crate) fn add(report: &mut Report, facts: &ClusterFacts) {
    let findings = rules::findings(facts);
    for finding in &findings {
        report
            .text
            .extend(format!("warning: {}\n", without_controls(&finding.message)).bytes());
    }
    report.json["failure_tolerance"] = json!(facts.leader_view.as_ref().and_then(rules::failure_tolerance));
    report.json["warnings"] = findings
        .iter()
        .map(|finding| json!({ "kind": finding.kind, "endpoint": finding.endpoint, "message": finding.message }))
        .collect();
}
