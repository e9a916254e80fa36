//! Adds, updates, promotes and removes members: `almadia member`.
//!
//! Commands accept a member's name or ID. They never start or stop a member, but print instructions for doing so.

use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, ResponseHeader,
};
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::{MembersResponse, PrintableResponse, quoted};
use super::member_start;
use super::members::{self, MembersArguments, list, member_json};
use super::output::Report;

/// The subcommands of `almadia member`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum MemberCommand {
    /// Add a member to the cluster and print the command that starts it.
    Add(MemberAddArguments),
    /// Permanently remove a member from the cluster.
    #[command(after_help = "\
Member IDs are never reused. To bring the member back, add it again and start it with an empty data directory.

Examples:
  almadia member remove almadia-3
  almadia member remove 8bac61c7d461607d")]
    Remove(MemberName),
    /// Update the peer URLs of a member.
    #[command(after_help = "\
Examples:
  almadia member update almadia-2 --peer-urls http://10.0.0.9:2380")]
    Update(MemberUpdateArguments),
    /// Promote a learner that has caught up to a voting member.
    #[command(after_help = "Examples:\n  almadia member promote almadia-3")]
    Promote(MemberName),
    /// List the members of the cluster (same as 'almadia members').
    List(MembersArguments),
}

/// The arguments of `almadia member add`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Add one member at a time, and start it before you add the next. The safest way to grow a cluster is to add a
learner, which replicates the log but does not count toward the quorum until it is promoted.

Examples:
  almadia member add almadia-3 --peer-urls http://10.0.0.4:2380 --learner
  almadia member add almadia-3 --peer-urls http://10.0.0.4:2380")]
pub struct MemberAddArguments {
    /// Name of the new member; it must be started with the same --name.
    pub name: String,
    /// Peer URLs of the member.
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub peer_urls: Vec<String>,
    /// Add the member as a non-voting learner.
    #[arg(long)]
    pub learner: bool,
}

/// Which member.
#[derive(Clone, Debug, clap::Args)]
pub struct MemberName {
    /// Name or hexadecimal ID of the member.
    pub member: String,
}

/// A member and its new addresses.
#[derive(Clone, Debug, clap::Args)]
pub struct MemberUpdateArguments {
    /// Name or hexadecimal ID of the member.
    pub member: String,
    /// Peer URLs of the member.
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub peer_urls: Vec<String>,
}

/// Runs the command.
pub async fn run(command: &MemberCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        MemberCommand::Add(arguments) => add(arguments, cluster).await,
        MemberCommand::Remove(arguments) => remove(&arguments.member, cluster).await,
        MemberCommand::Update(arguments) => update(arguments, cluster).await,
        MemberCommand::Promote(arguments) => promote(&arguments.member, cluster).await,
        MemberCommand::List(arguments) => members::run(arguments, cluster).await,
    }
}

/// Finds a member by its name or hexadecimal ID.
pub fn find<'a>(members: &'a [Member], wanted: &str) -> Result<&'a Member, CommandError> {
    let named: Vec<&Member> = members.iter().filter(|member| member.name == wanted).collect();
    let id = u64::from_str_radix(wanted.trim_start_matches("0x"), 16).ok();
    match (&named[..], members.iter().find(|member| Some(member.id) == id)) {
        ([member], _) => Ok(*member),
        ([], Some(member)) => Ok(member),
        ([], None) => Err(CommandError::usage(format!(
            "member '{wanted}' not found; to list the members, run 'almadia members'"
        ))),
        _ => Err(CommandError::usage(format!(
            "more than one member is named '{wanted}'; use the member ID shown by 'almadia members'"
        ))),
    }
}

async fn find_now(cluster: &Cluster, wanted: &str) -> Result<Member, CommandError> {
    find(&list(cluster, false).await?, wanted).cloned()
}

async fn add(arguments: &MemberAddArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = MemberAddRequest {
        peer_ur_ls: arguments.peer_urls.clone(),
        is_learner: arguments.learner,
    };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            ClusterClient::member_add,
        )
        .await?
        .into_inner();
    let member = answer.member.unwrap_or_default();
    let (command, needs_certificates) = member_start::command(&arguments.name, &member, &answer.members);
    let mut text = format!(
        "member {:x} added as a {}; start it with an empty data directory:\n  {command}\n",
        member.id,
        if arguments.learner { "learner" } else { "voter" },
    );
    if needs_certificates {
        text.push_str(
            "also pass its TLS flags (--peer-cert-file, --cert-file and so on), as on the other members\n",
        );
    }
    if crate::witness_probe::is_configured(cluster).await {
        text.push_str("also pass --witness and its credentials, as on the other members\n");
    }
    let json = json!({
        "member": member_json(&member),
        "initial_cluster": member_start::initial_cluster(&answer.members, &member, &arguments.name),
        "command": command,
    });
    let answer = MembersResponse {
        text: added_words(arguments, &member, &answer.members, answer.header.as_ref()),
        header: answer.header,
        member: Some(member),
        members: answer.members,
    };
    Ok(Report::new(text, json).answering(PrintableResponse::Members(answer)))
}

/// Returns etcdctl's `member add` output, including the new member's environment variables.
fn added_words(
    arguments: &MemberAddArguments,
    member: &Member,
    members: &[Member],
    header: Option<&ResponseHeader>,
) -> String {
    let cluster = header.map_or(0, |header| header.cluster_id);
    let role = if arguments.learner { " as learner" } else { "" };
    let quoted = |text: &str| quoted(text.as_bytes());
    format!(
        "Member {:16x} added{role} to cluster {cluster:16x}\n\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\n\
         ETCD_INITIAL_ADVERTISE_PEER_URLS={}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        member.id,
        quoted(&arguments.name),
        quoted(&member_start::initial_cluster(members, member, &arguments.name)),
        quoted(&arguments.peer_urls.join(",")),
    )
}

async fn remove(wanted: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let member = find_now(cluster, wanted).await?;
    let message = MemberRemoveRequest { id: member.id };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            ClusterClient::member_remove,
        )
        .await?
        .into_inner();
    let report = changed(&member, "removed; its data directory can be deleted");
    Ok(report.answering(changed_answer(
        member.id,
        "removed from",
        answer.header,
        answer.members,
    )))
}

async fn update(arguments: &MemberUpdateArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let mut member = find_now(cluster, &arguments.member).await?;
    member.peer_ur_ls = arguments.peer_urls.clone();
    let message = MemberUpdateRequest {
        id: member.id,
        peer_ur_ls: arguments.peer_urls.clone(),
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, ClusterClient::member_update)
        .await?
        .into_inner();
    let report = changed(
        &member,
        &format!(
            "updated; its peer URLs are now {}",
            arguments.peer_urls.join(", ")
        ),
    );
    Ok(report.answering(changed_answer(
        member.id,
        "updated in",
        answer.header,
        answer.members,
    )))
}

async fn promote(wanted: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let mut member = find_now(cluster, wanted).await?;
    let message = MemberPromoteRequest { id: member.id };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            ClusterClient::member_promote,
        )
        .await?
        .into_inner();
    member.is_learner = false;
    let report = changed(&member, "promoted to a voter");
    Ok(report.answering(changed_answer(
        member.id,
        "promoted in",
        answer.header,
        answer.members,
    )))
}

fn changed_answer(
    id: u64,
    what: &str,
    header: Option<ResponseHeader>,
    members: Vec<Member>,
) -> PrintableResponse {
    let cluster = header.map_or(0, |header| header.cluster_id);
    PrintableResponse::Members(MembersResponse {
        text: format!("Member {id:16x} {what} cluster {cluster:16x}\n"),
        header,
        member: None,
        members,
    })
}

fn changed(member: &Member, what: &str) -> Report {
    Report::new(
        format!("member {:x} {what}\n", member.id),
        json!({ "member": member_json(member) }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![format!("http://{name}:2380")],
            ..Member::default()
        }
    }

    #[test]
    fn finds_member_by_name_or_id() {
        let members = [
            member(0xab, "east"),
            member(0xcd, "ab"),
            member(1, "twin"),
            member(2, "twin"),
        ];
        let id = |wanted| find(&members, wanted).map(|member| member.id).ok();
        assert_eq!(
            (id("east"), id("0xcd"), id("2")),
            (Some(0xab), Some(0xcd), Some(2))
        );
        // A name wins over an ID.
        assert_eq!(id("ab"), Some(0xcd));
        assert_eq!((id("twin"), id("west")), (None, None));
    }
}
