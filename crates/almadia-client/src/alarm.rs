//! Lists and clears the members' alarms: `almadia alarm`.

use almadia_proto::etcdserverpb::alarm_request::AlarmAction;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, Member};
use serde_json::{Value, json};

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::members;
use super::output::{Report, table};
pub use super::text::alarm_name as name;

/// The subcommands of `almadia alarm`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum AlarmCommand {
    /// List the active alarms.
    #[command(after_help = "\
NOSPACE means that a member has run out of space and the cluster rejects writes. CORRUPT means that a member's data
differs from that of its peers.

Examples:
  almadia alarm list")]
    List,
    /// Clear all alarms. Fix their cause first, or they are raised again.
    #[command(after_help = "\
Examples:
  almadia compact 1200 && almadia defrag --cluster && almadia alarm disarm")]
    Disarm,
}

/// Runs the command.
pub async fn run(command: &AlarmCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    let answer = act(cluster, AlarmAction::Get, &AlarmMember::default()).await?;
    let members = members::list(cluster, false).await.unwrap_or_default();
    let report = match command {
        AlarmCommand::List => {
            let (text, json) = render(&answer.alarms, &members);
            Report::new(or_none(text), json!({ "raised": json }))
        }
        AlarmCommand::Disarm => disarm(cluster, &answer.alarms, &members).await?,
    };
    Ok(report.answering(PrintableResponse::Alarms(answer)))
}

/// Clears the alarms and lists them again, because a member reports its alarm for as long as the cause persists.
async fn disarm(
    cluster: &Cluster,
    alarms: &[AlarmMember],
    members: &[Member],
) -> Result<Report, CommandError> {
    for alarm in alarms {
        act(cluster, AlarmAction::Deactivate, alarm).await?;
    }
    let active = raised(cluster).await?;
    let mut cleared = alarms.to_vec();
    cleared.retain(|alarm| !active.contains(alarm));
    let (cleared, active) = (render(&cleared, members), render(&active, members));
    let sections = [("cleared", cleared.0), ("still active; fix the cause", active.0)];
    let text = sections
        .into_iter()
        .filter_map(|(title, table)| Some(format!("{title}:\n{}", table?)))
        .reduce(|first, second| first + &second);
    Ok(Report::new(
        or_none(text),
        json!({ "cleared": cleared.1, "raised": active.1 }),
    ))
}

/// Fetches the active alarms.
pub async fn raised(cluster: &Cluster) -> Result<Vec<AlarmMember>, CommandError> {
    let answer = act(cluster, AlarmAction::Get, &AlarmMember::default()).await?;
    Ok(answer.alarms)
}

/// Like [`raised`], but omits the alarms that only report the disk of another member. Any member ID
/// requests that; etcd ignores it.
pub(crate) async fn of_responder(cluster: &Cluster) -> Result<Vec<AlarmMember>, CommandError> {
    let member = AlarmMember {
        member_id: u64::MAX,
        ..AlarmMember::default()
    };
    Ok(act(cluster, AlarmAction::Get, &member).await?.alarms)
}

async fn act(
    cluster: &Cluster,
    action: AlarmAction,
    alarm: &AlarmMember,
) -> Result<AlarmResponse, CommandError> {
    let message = AlarmRequest {
        action: action.into(),
        member_id: alarm.member_id,
        alarm: alarm.alarm,
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, MaintenanceClient::alarm)
        .await?;
    Ok(answer.into_inner())
}

fn or_none(text: Option<String>) -> String {
    text.unwrap_or_else(|| "no alarms\n".to_owned())
}

/// Formats the alarms as a table and as JSON. The table is omitted if there are no alarms.
fn render(alarms: &[AlarmMember], members: &[Member]) -> (Option<String>, Vec<Value>) {
    let name_of = |id| {
        let member = members.iter().find(|member| member.id == id);
        member.map(|member| member.name.clone()).unwrap_or_default()
    };
    let rows: Vec<Vec<String>> = alarms
        .iter()
        .map(|alarm| {
            vec![
                name(alarm.alarm).to_owned(),
                format!("{:x}", alarm.member_id),
                name_of(alarm.member_id),
            ]
        })
        .collect();
    let json: Vec<Value> = alarms
        .iter()
        .map(|alarm| {
            json!({
                "alarm": name(alarm.alarm),
                "member_id": format!("{:x}", alarm.member_id),
                "name": name_of(alarm.member_id),
            })
        })
        .collect();
    let text = (!rows.is_empty()).then(|| table(&["ALARM", "MEMBER", "NAME"], &rows));
    (text, json)
}

#[cfg(test)]
mod tests {
    use almadia_proto::etcdserverpb::AlarmType;

    use super::*;

    #[test]
    fn formats_alarms() {
        let alarm = AlarmMember {
            member_id: 0xab,
            alarm: AlarmType::Nospace.into(),
        };
        let member = Member {
            id: 0xab,
            name: "almadia-0".to_owned(),
            ..Member::default()
        };
        let (text, json) = render(&[alarm], &[member]);
        let expected = "ALARM    MEMBER  NAME\nNOSPACE  ab      almadia-0\n";
        assert_eq!(text.as_deref(), Some(expected));
        assert_eq!(json[0]["alarm"], "NOSPACE");
        assert_eq!(render(&[], &[]).0, None);
    }
}
