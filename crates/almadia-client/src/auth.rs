//! Enables and disables authentication: `almadia auth`.

use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
};
use almadia_proto::internal::ServerError;
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::output::Report;

/// The name of the superuser and of its role.
const ROOT: &str = "root";

/// The subcommands of `almadia auth`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum AuthCommand {
    /// Enable authentication. The user root must exist, and is granted the root role.
    #[command(after_help = "\
Examples:
  almadia user add root && almadia auth enable")]
    Enable,
    /// Disable authentication, which gives every client full access.
    #[command(after_help = "Examples:\n  almadia auth disable --user root")]
    Disable,
    /// Show whether authentication is enabled.
    #[command(after_help = "Examples:\n  almadia auth status --user root")]
    Status,
}

/// Runs the command.
pub async fn run(command: &AuthCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        AuthCommand::Enable => {
            match enable(cluster).await {
                Err(CommandError::Refused { message, .. }) if ServerError::NoRootRole.matches(&message) => {
                    grant_root(cluster).await?;
                    enable(cluster).await?;
                }
                outcome => outcome?,
            }
            let text = "authentication is enabled; log in with --user\n";
            Ok(Report::new(text, json!({ "enabled": true }))
                .answering(PrintableResponse::Text("Authentication Enabled\n".to_owned())))
        }
        AuthCommand::Disable => {
            cluster
                .ask(
                    RetryPolicy::Freely,
                    AuthDisableRequest {},
                    AuthClient::auth_disable,
                )
                .await?;
            let text = "authentication is disabled\n";
            Ok(Report::new(text, json!({ "enabled": false }))
                .answering(PrintableResponse::Text("Authentication Disabled\n".to_owned())))
        }
        AuthCommand::Status => status(cluster).await,
    }
}

async fn enable(cluster: &Cluster) -> Result<(), CommandError> {
    let enabled = cluster.ask(RetryPolicy::Freely, AuthEnableRequest {}, AuthClient::auth_enable);
    enabled.await.map(|_| ())
}

/// Grants the root role to the root user, as etcdctl does when the role is missing.
async fn grant_root(cluster: &Cluster) -> Result<(), CommandError> {
    let added = cluster.ask(
        RetryPolicy::Freely,
        AuthRoleAddRequest {
            name: ROOT.to_owned(),
        },
        AuthClient::role_add,
    );
    match added.await {
        Err(CommandError::Refused { message, .. }) if ServerError::RoleExists.matches(&message) => {}
        outcome => drop(outcome?),
    }
    let granted = cluster.ask(
        RetryPolicy::Freely,
        AuthUserGrantRoleRequest {
            user: ROOT.to_owned(),
            role: ROOT.to_owned(),
        },
        AuthClient::user_grant_role,
    );
    granted.await.map(|_| ())
}

async fn status(cluster: &Cluster) -> Result<Report, CommandError> {
    let answer = cluster
        .ask(RetryPolicy::Freely, AuthStatusRequest {}, AuthClient::auth_status)
        .await?
        .into_inner();
    let (is_on, revision) = (answer.enabled, answer.auth_revision);
    Ok(Report::new(
        format!(
            "authentication is {} (auth revision {revision})\n",
            if is_on { "enabled" } else { "disabled" }
        ),
        json!({ "enabled": is_on, "auth_revision": revision }),
    )
    .answering(PrintableResponse::AuthStatus(answer)))
}
