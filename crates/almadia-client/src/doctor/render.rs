//! Formats the findings of `almadia doctor`.

use almadia_diagnosis::{Finding, Severity, StopVerdict};
use almadia_proto::almadia_v1::ClusterFacts;
use serde_json::{Value, json};

use crate::output::{Report, format_time, shell_word};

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
        text += "no problems found\n";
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

/// Returns the options of a command line that a suggested command needs to reach the same cluster, without passwords.
pub(super) fn connection_options(mut words: impl Iterator<Item = String>) -> String {
    let mut options = String::new();
    while let Some(word) = words.next() {
        let (flag, attached) = word
            .split_once('=')
            .map_or((&*word, None), |(flag, value)| (flag, Some(value)));
        let mut value = || {
            attached
                .map(str::to_owned)
                .or_else(|| words.next())
                .unwrap_or_default()
        };
        let value = match flag {
            "--endpoints" => Vec::from_iter(value().split(',').map(crate::login::without_user)).join(","),
            "--cacert" | "--cert" | "--key" | "--discovery-srv" | "--discovery-srv-name" => value(),
            "--user" => value().split(':').next().unwrap_or_default().to_owned(),
            "--insecure-skip-tls-verify" | "--insecure-transport" => attached.unwrap_or("true").to_owned(),
            _ => continue,
        };
        options += &format!(" {flag}={}", shell_word(value.as_bytes()));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_repeat_connection_options_but_no_password() {
        let line = "almadia --endpoints a:1,b:2 doctor --user=root:pw --password pw --key-names --cacert $ca -o json";
        let options = connection_options(line.split(' ').map(str::to_owned));
        assert_eq!(options, " --endpoints=a:1,b:2 --user=root --cacert='$ca'");
    }
}
