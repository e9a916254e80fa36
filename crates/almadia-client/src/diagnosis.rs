//! Adds findings to `status` and `health`, from the facts that those commands have.
//!
//! Here all findings are warnings: they never change the exit code.

use almadia_diagnosis::{Finding, Severity, failure_tolerance};
use almadia_proto::almadia_v1::ClusterFacts;
use serde_json::json;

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
