//! Calls etcd's Downgrade API: `almadia downgrade`.

use almadia_proto::etcdserverpb::DowngradeRequest;
use almadia_proto::etcdserverpb::downgrade_request::DowngradeAction;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::output::Report;

/// The subcommands of `almadia downgrade`.
#[derive(Clone, Debug, clap::Subcommand)]
#[command(after_help = "\
These commands implement etcd's Downgrade API for tools that call it. VERSION is an etcd version, not an Almadia
release. You do not need them to roll Almadia back to an earlier release.

Examples:
  almadia downgrade validate 3.6")]
pub enum DowngradeCommand {
    /// Check whether a downgrade to VERSION would be accepted.
    #[command(after_help = "Examples:\n  almadia downgrade validate 3.6")]
    Validate(TargetVersion),
    /// Record VERSION as the cluster's downgrade target.
    #[command(after_help = "Examples:\n  almadia downgrade enable 3.6")]
    Enable(TargetVersion),
    /// Clear the downgrade target.
    #[command(after_help = "Examples:\n  almadia downgrade cancel")]
    Cancel,
}

/// The version to go back to.
#[derive(Clone, Debug, clap::Args)]
pub struct TargetVersion {
    /// Target etcd version as MAJOR.MINOR, one minor version below the cluster version (for example, 3.6).
    #[arg(id = "target_version", value_name = "VERSION")]
    pub version: String,
}

/// Runs the command.
pub async fn run(command: &DowngradeCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    // `done` is a JSON value that scripts may compare.
    let (action, version, done) = match command {
        DowngradeCommand::Validate(target) => (DowngradeAction::Validate, &*target.version, "possible"),
        DowngradeCommand::Enable(target) => (DowngradeAction::Enable, &*target.version, "begun"),
        DowngradeCommand::Cancel => (DowngradeAction::Cancel, "", "given up"),
    };
    let message = DowngradeRequest {
        action: action.into(),
        version: version.to_owned(),
    };
    let repeat = match action {
        DowngradeAction::Validate => RetryPolicy::Freely,
        _ => RetryPolicy::OnlyIfNotCarriedOut,
    };
    let answer = cluster
        .ask(repeat, message, MaintenanceClient::downgrade)
        .await?
        .into_inner();
    let target = if version.is_empty() {
        String::new()
    } else {
        format!(" to {version}")
    };
    let outcome = match action {
        DowngradeAction::Validate => "is possible",
        DowngradeAction::Enable => "enabled",
        DowngradeAction::Cancel => "canceled",
    };
    Ok(Report::new(
        format!(
            "downgrade{target} {outcome}; cluster version is {}\n",
            answer.version
        ),
        json!({ "downgrade": done, "target": version, "cluster_version": answer.version }),
    )
    .answering(PrintableResponse::Done {
        text: format!(
            "Downgrade {} success, cluster version {}\n",
            action.as_str_name().to_lowercase(),
            answer.version
        ),
        header: answer.header,
        version: answer.version,
    }))
}
