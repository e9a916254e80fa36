//! Shows and changes the history that outlasts compaction: `almadia retention`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use almadia_proto::almadia_v1::retention_client::RetentionClient;
use almadia_proto::almadia_v1::{RetentionGetRequest, RetentionPolicy, RetentionSetRequest, RetentionStatus};
use almadia_proto::message;
use bytes::Bytes;
use serde_json::{Value, json};

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::output::{Report, format_time};
use super::quota::CONFLICTS_MAX;
use super::usage_output::{bytes, explain, name, named};

const ERASED: &str = "erased the retained history; each member now removes its files\n";

/// The subcommands of `almadia retention`. If authentication is enabled, changes require the root role.
#[derive(Clone, Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum RetentionCommand {
    /// Show the policy, how far back undo reaches, and the disk space in use.
    #[command(after_help = "\
The reach and the size are those of the member that responds.

Examples:
  almadia retention status")]
    Status,
    /// Set for how long, and for which keys, deleted and replaced values are kept.
    #[command(after_help = "\
Settings that are not given keep their values. The retained values, including Secrets, stay on every member's disk.

Examples:
  almadia retention set --duration 24h
  almadia retention set --prefix /registry/ --prefix /app/ --erase
  almadia retention set --duration 0 --erase")]
    Set(RetentionSetArguments),
    /// Erase the retained history on all members. Later changes are retained again.
    #[command(after_help = "\
A member that is down erases its copy when it has caught up. To remove the uncompacted history too, run
'almadia compact' and 'almadia defrag --cluster'.

Examples:
  almadia retention erase --yes")]
    #[non_exhaustive]
    Erase {
        /// Confirm that the compacted changes can no longer be undone.
        #[arg(long)]
        yes: bool,
    },
}

/// The arguments of `almadia retention set`.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("setting").required(true).multiple(true))]
pub struct RetentionSetArguments {
    /// How long changes are retained, at most 30 days; 0 retains nothing.
    #[arg(long, group = "setting", value_name = "TIME", value_parser = duration_ms)]
    duration: Option<u64>,
    /// A prefix to retain; "" for all keys. Can be repeated, and replaces the present list.
    #[arg(long, group = "setting")]
    prefix: Vec<OsString>,
    /// A prefix not to retain; "" for none. Can be repeated, and replaces the present list.
    #[arg(long, group = "setting", value_name = "PREFIX")]
    exclude_prefix: Vec<OsString>,
    /// The share of a member's spare disk space that the history may use, from 1 to 75.
    #[arg(long, group = "setting", value_name = "PERCENT", value_parser = percent)]
    disk_percent: Option<u32>,
    /// Erase the retained history. Required to change the prefixes, or to stop retaining.
    #[arg(long)]
    erase: bool,
    /// Confirm a duration that is shorter than the retained history, whose older part is then removed.
    #[arg(long)]
    yes: bool,
}

/// Parses the duration of a policy.
#[doc(hidden)]
pub fn duration_ms(text: &str) -> Result<u64, &'static str> {
    let duration_ms = match text.trim() {
        "0" => Some(0),
        text => super::parse::age_ms(text)
            .filter(|ms| *ms >= 1000 && text.starts_with(|first: char| first.is_ascii_digit())),
    };
    super::parse::age_ambiguity(text).map_or(
        duration_ms.ok_or("expected 0, or a duration of at least 1s such as 90m, 24h or 7d"),
        Err,
    )
}

fn percent(text: &str) -> Result<u32, &'static str> {
    let number = super::parse::whole(text.trim().trim_end_matches('%').trim())?;
    Ok(number.try_into().unwrap_or(u32::MAX))
}

impl RetentionSetArguments {
    /// Rejects likely mistakes, which would otherwise be noticed only when an undo fails.
    fn check(&self, status: &RetentionStatus) -> Result<(), CommandError> {
        let mut prefixes = self
            .prefix
            .iter()
            .chain(&self.exclude_prefix)
            .map(|prefix| prefix.as_bytes());
        if let Some(prefix) = prefixes.find(|prefix| prefix.contains(&b',') || prefix.contains(&b'*')) {
            return Err(CommandError::usage(format!(
                "a prefix is neither a list nor a pattern: end '{}' before its comma or asterisk, and repeat the flag for each prefix",
                name(prefix)
            )));
        }
        let reach_ms = match &status.policy {
            Some(policy) if status.retained_revision > 0 => policy
                .duration_ms
                .min(status.now_ms.saturating_sub(status.retained_time_ms)),
            _ => 0,
        };
        match self.duration {
            Some(duration_ms @ 1..) if duration_ms < reach_ms && !self.yes && !self.erase => {
                Err(CommandError::usage(format!(
                    "undo reaches back {}, and this duration removes all but {}; confirm it with --yes",
                    span(reach_ms),
                    span(duration_ms)
                )))
            }
            _ => Ok(()),
        }
    }

    fn merge_into(&self, mut policy: RetentionPolicy) -> RetentionPolicy {
        for (given, list) in [
            (&self.prefix, &mut policy.prefixes),
            (&self.exclude_prefix, &mut policy.exclude_prefixes),
        ] {
            if !given.is_empty() {
                *list = given
                    .iter()
                    .map(|prefix| Bytes::copy_from_slice(prefix.as_bytes()))
                    .collect();
            }
        }
        policy.exclude_prefixes.retain(|prefix| !prefix.is_empty());
        policy.duration_ms = self.duration.unwrap_or(policy.duration_ms);
        policy.disk_percent = self.disk_percent.unwrap_or(policy.disk_percent);
        policy
    }
}

/// Runs the command.
pub async fn run(command: &RetentionCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    let status = execute(command, cluster)
        .await
        .map_err(|error| explain(error, "retention"))?;
    let text = match command {
        RetentionCommand::Status => {
            describe_policy(&status) + &describe_reach(&status) + "\n" + &describe_size(&status)
        }
        RetentionCommand::Set(arguments) if arguments.erase => describe_policy(&status) + ERASED,
        RetentionCommand::Set(_) => describe_policy(&status),
        RetentionCommand::Erase { .. } => ERASED.to_owned(),
    };
    Ok(Report::new(text + &describe_omissions(&status), to_json(&status)))
}

async fn execute(command: &RetentionCommand, cluster: &Cluster) -> Result<RetentionStatus, CommandError> {
    match command {
        RetentionCommand::Status => status(cluster).await,
        RetentionCommand::Set(arguments) => merge(cluster, arguments).await,
        RetentionCommand::Erase { yes: true } => {
            set(cluster, message!(RetentionSetRequest { erase: true })).await
        }
        RetentionCommand::Erase { yes: false } => Err(CommandError::usage(
            "after an erasure, compacted changes can no longer be undone; confirm it with --yes",
        )),
    }
}

/// Changes the given settings, and starts over if another client has changed the policy meanwhile.
async fn merge(
    cluster: &Cluster,
    arguments: &RetentionSetArguments,
) -> Result<RetentionStatus, CommandError> {
    let mut status = status(cluster).await?;
    for _ in 0..CONFLICTS_MAX {
        arguments.check(&status)?;
        let request = message!(RetentionSetRequest {
            policy: Some(arguments.merge_into(status.policy.clone().unwrap_or_default())),
            erase: arguments.erase,
            expected: status.policy,
        });
        status = set(cluster, request).await?;
        if !status.conflict {
            return Ok(status);
        }
    }
    Err(CommandError::failed(
        "other clients keep changing the policy; try again",
    ))
}

async fn set(cluster: &Cluster, request: RetentionSetRequest) -> Result<RetentionStatus, CommandError> {
    let response = cluster.ask(RetryPolicy::OnlyIfNotCarriedOut, request, RetentionClient::set);
    Ok(response.await?.into_inner())
}

/// Returns the current policy, and the extent of one member's history.
pub async fn status(cluster: &Cluster) -> Result<RetentionStatus, CommandError> {
    let response = cluster.ask(
        RetryPolicy::Freely,
        RetentionGetRequest::default(),
        RetentionClient::get,
    );
    Ok(response.await?.into_inner())
}

/// Adds the reach of undo to the report of `almadia status`, from the member that has the least.
pub(crate) fn add_reach(report: &mut Report, status: Option<RetentionStatus>) {
    if let Some(status) = status {
        report.text.extend((describe_reach(&status) + "\n").bytes());
        report.json["retention"] = to_json(&status);
    }
}

/// Returns the status of the member that has the least history.
pub(crate) fn shortest_reach(statuses: impl Iterator<Item = RetentionStatus>) -> Option<RetentionStatus> {
    statuses.max_by_key(|status| match status.retained_revision {
        0 => status.oldest_revision,
        revision => revision,
    })
}

/// Lists prefixes for a message.
pub fn describe_prefixes(prefixes: &[Bytes]) -> String {
    Vec::from_iter(prefixes.iter().map(|prefix| name(prefix))).join(", ")
}

fn describe_policy(status: &RetentionStatus) -> String {
    let policy = status.policy.clone().unwrap_or_default();
    let or_none = |prefixes: &[Bytes]| match prefixes {
        [] => "none".to_owned(),
        _ => describe_prefixes(prefixes),
    };
    let duration = match policy.duration_ms {
        0 => "0 (nothing is retained; 'almadia retention set --duration 24h' enables it)".to_owned(),
        duration_ms => span(duration_ms),
    };
    format!(
        "duration: {duration}\nprefixes: {}\nexcluded: {}\ndisk share: {} % of the spare space\n",
        or_none(&policy.prefixes),
        or_none(&policy.exclude_prefixes),
        policy.disk_percent
    )
}

fn describe_omissions(status: &RetentionStatus) -> String {
    let mut text = String::new();
    if status.is_incomplete {
        text += "incomplete: another member may have earlier history\n";
    }
    if !status.unretained_prefixes.is_empty() {
        text += &format!(
            "not retained: the Kubernetes objects under {}\n",
            describe_prefixes(&status.unretained_prefixes)
        );
    }
    text
}

fn describe_size(status: &RetentionStatus) -> String {
    match status.limit_bytes {
        0 => format!("size: {}\n", bytes(status.used_bytes)),
        limit => format!("size: {} of at most {}\n", bytes(status.used_bytes), bytes(limit)),
    }
}

/// Says how far back undo reaches, in one line for each kind of keys.
fn describe_reach(status: &RetentionStatus) -> String {
    let point = |revision: i64, time_ms: u64| match time_ms {
        0 => format!("undo reaches back to revision {revision}"),
        _ => format!(
            "undo reaches back to {} ({} ago)",
            format_time(time_ms),
            span(status.now_ms.saturating_sub(time_ms))
        ),
    };
    let all = point(status.oldest_revision, status.oldest_time_ms);
    match &status.policy {
        Some(policy) if status.retained_revision > 0 && !policy.prefixes.is_empty() => {
            let retained = point(status.retained_revision, status.retained_time_ms);
            format!(
                "{retained} under {}\n{all} for other keys",
                describe_prefixes(&policy.prefixes)
            )
        }
        Some(policy) if policy.duration_ms == 0 => format!("{all}; compacted changes are not retained"),
        _ => all,
    }
}

/// Formats a duration as `--duration` accepts it: `1h30m`.
fn span(duration_ms: u64) -> String {
    let seconds = duration_ms / 1000;
    let parts = [
        (seconds / 3600, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    let parts = parts
        .iter()
        .filter(|(count, unit)| *count > 0 || seconds == 0 && *unit == "s");
    parts.map(|(count, unit)| count.to_string() + unit).collect()
}

fn to_json(status: &RetentionStatus) -> Value {
    let policy = status.policy.clone().unwrap_or_default();
    let list = |prefixes: &[Bytes]| {
        Value::from_iter(prefixes.iter().map(|prefix| named("prefix", prefix, json!({}))))
    };
    let time = |time_ms: u64| (time_ms > 0).then(|| format_time(time_ms));
    json!({
        "duration_ms": policy.duration_ms,
        "prefixes": list(&policy.prefixes),
        "exclude_prefixes": list(&policy.exclude_prefixes),
        "disk_percent": policy.disk_percent,
        "retained_revision": (status.retained_revision > 0).then_some(status.retained_revision),
        "retained_time": time(status.retained_time_ms),
        "oldest_revision": status.oldest_revision,
        "oldest_time": time(status.oldest_time_ms),
        "used_bytes": status.used_bytes,
        "limit_bytes": status.limit_bytes,
        "is_incomplete": status.is_incomplete,
        "unretained_prefixes": list(&status.unretained_prefixes),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        set: RetentionSetArguments,
    }

    #[test]
    fn likely_mistakes_are_rejected() {
        let status = message!(RetentionStatus {
            policy: Some(message!(RetentionPolicy {
                duration_ms: 86_400_000
            })),
            retained_revision: 5,
            now_ms: 3_600_000,
        });
        let is_accepted = |line: &str| {
            let parsed = CommandLine::try_parse_from(["set"].into_iter().chain(line.split(' ')));
            parsed.is_ok_and(|line| line.set.check(&status).is_ok())
        };
        for line in [
            "--duration 2h",
            "--duration 30D",
            "--duration 30m --yes",
            "--disk-percent 10%",
        ] {
            assert!(is_accepted(line), "{line}");
        }
        for line in [
            "--duration 30m",
            "--duration 1M --yes",
            "--duration 24",
            "--prefix /a/,/b/",
            "--exclude-prefix /a/*",
            "--erase",
        ] {
            assert!(!is_accepted(line), "{line}");
        }
    }
}
