//! Formats the findings of `almadia doctor`.

use almadia_diagnosis::{Finding, Severity, StopVerdict};
use almadia_proto::almadia_v1::ClusterFacts;
use serde_json::{Value, json};

use crate::output::{Report, format_time};

pub(super) fn report(
    facts: &ClusterFacts,
    findings: &[Finding],
    is_healthy: bool,
    verdict: Option<&StopVerdict>,
) -> Report {
    let time = format_time(facts.time_ms);
    let mut json = json!({
        "time": time,
        "healthy": is_healthy,
        "findings": Value::from_iter(findings.iter().map(Finding::to_json)),
    });
    let mut text = String::new();
    if let Some(verdict) = verdict {
        text += &format!("{}\n\n", verdict.message);
        json["can_stop"] = json!({ "safe": verdict.is_safe, "message": verdict.message });
    }
    text.extend(findings.iter().map(paragraph));
    if facts.bundle_version > 0 {
        text += &format!("note: the bundle was written at {time}\n");
    }
    if is_healthy && verdict.is_none() {
        text += match almadia_diagnosis::internal::has_served(facts) {
            true => "no problems found\n",
            false => "no problem is known, but not every voter was seen to serve a request\n",
        };
    }
    Report::new(text.trim_end().to_owned() + "\n", json)
}

fn paragraph(finding: &Finding) -> String {
    let mut text = format!("{}: {}", finding.severity.name(), finding.message);
    if finding.severity != Severity::Note {
        text += &format!(" [{}]\n", finding.kind);
    }
    if !finding.advice.is_empty() {
        text += &format!("  next: {}\n", finding.advice);
    }
    text.extend(finding.commands.iter().map(|command| format!("    {command}\n")));
    text + "\n"
}
