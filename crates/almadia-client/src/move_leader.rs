//! Transfers leadership to another member: `almadia move-leader`.

use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{MoveLeaderRequest, ResponseHeader, StatusResponse};
use serde_json::json;

use super::broadcast::{self, EndpointResponse};
use super::cluster::{Cluster, request};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::global::Address;
use super::member::find;
use super::members;
use super::output::Report;

/// The arguments of `almadia move-leader`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Any endpoint can be used, because the command finds the current leader automatically. It does nothing if MEMBER is
already the leader.

Examples:
  almadia move-leader almadia-2
  almadia move-leader 8bac61c7d461607d")]
pub struct MoveLeaderArguments {
    /// Name or hexadecimal ID of the new leader.
    pub member: String,
}

/// Runs the command.
pub async fn run(arguments: &MoveLeaderArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let members = members::list(cluster, false).await?;
    let target = find(&members, &arguments.member)?;
    let statuses = broadcast::statuses(
        members::client_addresses(&members, cluster.security()),
        cluster.timeout(),
        cluster.login(),
    )
    .await;
    broadcast::somebody(&statuses)?;
    let Some((leader, address)) = statuses.iter().find_map(leads) else {
        return Err(CommandError::failed(
            "cannot transfer leadership: none of the reachable members is the leader; run 'almadia doctor' to find \
             the cause",
        ));
    };
    let target_id = target.id;
    let mut header = None;
    if leader != target_id {
        header = ask(address.clone(), target_id, cluster).await?;
    }
    let name = if target.name.is_empty() {
        &arguments.member
    } else {
        &target.name
    };
    Ok(Report::new(
        format!("{name} is now the leader\n"),
        json!({ "leader": format!("{target_id:x}"), "leader_name": target.name, "before": format!("{leader:x}") }),
    )
    .answering(PrintableResponse::done(
        format!("Leadership transferred from {leader:x} to {target_id:x}\n"),
        header,
    )))
}

/// Returns the responding member's ID and address if it is the leader.
fn leads(asked: &EndpointResponse<StatusResponse>) -> Option<(u64, &Address)> {
    let answer = asked.answer.as_ref().ok()?;
    let id = answer.header.as_ref()?.member_id;
    (answer.leader == id && id != 0).then_some((id, &asked.address))
}

/// Asks the leader to transfer leadership.
pub async fn ask(
    leader: Address,
    target_id: u64,
    cluster: &Cluster,
) -> Result<Option<ResponseHeader>, CommandError> {
    let asked = broadcast::ask_as(cluster, vec![leader], move |channel| async move {
        MaintenanceClient::new(channel)
            .move_leader(request(MoveLeaderRequest { target_id }))
            .await
    })
    .await;
    match asked.into_iter().next().map(|asked| asked.answer) {
        Some(Err(reason)) => Err(CommandError::failed(format!(
            "failed to transfer leadership: {reason}"
        ))),
        Some(Ok(answer)) => Ok(answer.header),
        None => Ok(None),
    }
}
