//! Lists the members of the cluster: `almadia members`.

use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use serde_json::{Value, json};

use super::cluster::{Cluster, RetryPolicy, patient_request, request};
use super::error::CommandError;
use super::etcdctl::{MembersResponse, PrintableResponse};
use super::get::Consistency;
use super::global::{Address, address};
use super::output::{Report, table};
use super::tls::Security;

/// The arguments of `almadia members`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia members
  almadia members -o json --endpoints almadia-0.almadia-peers:2379")]
pub struct MembersArguments {
    /// Use one member's local list, which works without a leader but may be stale.
    #[arg(long)]
    pub serializable: bool,
    /// Read consistency: linearizable (l) or serializable (s).
    #[arg(long, value_enum, default_value = "l", hide = true)]
    pub consistency: Consistency,
}

/// Runs the command.
pub async fn run(arguments: &MembersArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let is_serializable = arguments.serializable || arguments.consistency == Consistency::S;
    let answer = ask(cluster, !is_serializable).await?;
    Ok(
        render(&answer.members).answering(PrintableResponse::Members(MembersResponse {
            header: answer.header,
            members: answer.members,
            ..MembersResponse::default()
        })),
    )
}

/// The members, sorted by name.
pub async fn list(cluster: &Cluster, linearizable: bool) -> Result<Vec<Member>, CommandError> {
    Ok(ask(cluster, linearizable).await?.members)
}

async fn ask(cluster: &Cluster, linearizable: bool) -> Result<MemberListResponse, CommandError> {
    let answer = cluster
        .call(RetryPolicy::Freely, |channel| {
            let message = MemberListRequest { linearizable };
            let message = if linearizable {
                request(message)
            } else {
                patient_request(message)
            };
            async move { ClusterClient::new(channel).member_list(message).await }
        })
        .await?;
    let mut answer = answer.into_inner();
    answer
        .members
        .sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    Ok(answer)
}

/// One client address of each member that has one.
pub fn client_addresses(members: &[Member], security: &Security) -> Vec<Address> {
    members
        .iter()
        .filter_map(|member| address(member.client_ur_ls.first()?, security).ok())
        .collect()
}

/// Returns true if the member has started. Unstarted members have no name.
pub fn is_started(member: &Member) -> bool {
    !member.name.is_empty()
}

fn render(members: &[Member]) -> Report {
    let rows: Vec<Vec<String>> = members.iter().map(row).collect();
    let json: Vec<Value> = members.iter().map(member_json).collect();
    let text = table(
        &[
            "ID",
            "NAME",
            "STATE",
            "ROLE",
            "PEER ADDRESSES",
            "CLIENT ADDRESSES",
        ],
        &rows,
    );
    Report::new(text, json!({ "members": json }))
}

fn row(member: &Member) -> Vec<String> {
    vec![
        format!("{:x}", member.id),
        member.name.clone(),
        if is_started(member) {
            "started"
        } else {
            "unstarted"
        }
        .to_owned(),
        if member.is_learner { "learner" } else { "voter" }.to_owned(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
    ]
}

/// Formats a member as JSON.
pub fn member_json(member: &Member) -> Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "started": is_started(member),
        "learner": member.is_learner,
        "peer_urls": member.peer_ur_ls,
        "client_urls": member.client_ur_ls,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_member_list() {
        let member = |id, name: &str, client: &[&str]| Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec!["http://p:2380".to_owned()],
            client_ur_ls: client.iter().map(|url| (*url).to_owned()).collect(),
            is_learner: name.is_empty(),
        };
        let members = [member(0xab, "almadia-0", &["http://c:2379"]), member(2, "", &[])];
        let text = String::from_utf8(render(&members).text).expect("UTF-8");
        let expected = "\
ID  NAME       STATE      ROLE     PEER ADDRESSES  CLIENT ADDRESSES
ab  almadia-0  started    voter    http://p:2380   http://c:2379
2              unstarted  learner  http://p:2380
";
        assert_eq!(text, expected);
        assert_eq!(render(&members).json["members"][0]["id"], "ab");
        assert_eq!(client_addresses(&members, &Security::default()).len(), 1);
    }
}
