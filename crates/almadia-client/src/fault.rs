//! Isolates, heals and kills members for fault injection: `almadia fault`.
//!
//! Requests go directly to each member, because a member that is isolated from its peers still serves clients.

pub(crate) mod request;

use std::time::Duration;

use almadia_proto::almadia_v1::{FaultsResponse, IsolateRequest};
use almadia_proto::etcdserverpb::Member;
use serde_json::{Value, json};

use super::broadcast::EndpointResponse;
use super::cluster::Cluster;
use super::error::{CommandError, EXIT_FAILED};
use super::global::duration;
use super::members;
use super::output::{Report, table};

pub use crate::released::fan_out::fault::{ask, explained};

#[doc(hidden)]
pub use self::FaultInjection as Exercise;

/// The subcommands of `almadia fault`.
#[derive(Clone, Debug, clap::Subcommand)]
#[command(after_help = "\
The members must run with --enable-fault-injection. Specify a member by its name, its ordinal (1 for almadia-1), its
ID or its client address.

Examples:
  almadia fault status
  almadia fault isolate almadia-1             from all peers; clients can still connect
  almadia fault isolate 1 --from 0 --for 30s  from member 0 only, for 30 seconds
  almadia fault heal                          all members
  almadia fault crash almadia-1               like kill -9")]
pub enum FaultCommand {
    /// Cut members off from their peers, as in a network partition. Their processes keep running.
    Isolate(IsolateArguments),
    /// Reconnect isolated members to their peers.
    Heal(HealArguments),
    /// Show which members have fault injection enabled, and which are isolated.
    #[command(after_help = "Example:\n  almadia fault status -o json")]
    Status,
    /// Kill the processes of members, as kill -9 does.
    Crash(CrashArguments),
}

/// The members to isolate.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia fault isolate almadia-1             until it is healed or restarted
  almadia fault isolate 1 --from 0 --for 30s  from member 0 only, for 30 seconds")]
pub struct IsolateArguments {
    /// Names, ordinals, IDs or client addresses of the members.
    #[arg(required = true, value_name = "MEMBER")]
    pub members: Vec<String>,
    /// Isolate the members only from these peers [default: all peers].
    #[arg(long, value_name = "MEMBER,…", value_delimiter = ',')]
    pub from: Vec<String>,
    /// End the isolation after this time [default: when the member is healed or restarted].
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    pub heal_after: Option<Duration>,
}

/// The members to heal.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia fault heal             all members
  almadia fault heal almadia-1")]
pub struct HealArguments {
    /// Names, ordinals, IDs or client addresses of the members [default: all members].
    #[arg(value_name = "MEMBER")]
    pub members: Vec<String>,
}

/// The members to kill.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
The process exits immediately, as with kill -9. Its supervisor is responsible for restarting it.

Examples:
  almadia fault crash almadia-1
  almadia fault crash $(almadia status --cluster -o json | jq -r '.members[] | select(.leader) | .name')")]
pub struct CrashArguments {
    /// Names, ordinals, IDs or client addresses of the members.
    #[arg(required = true, value_name = "MEMBER")]
    pub members: Vec<String>,
}

/// A fault injection request to one member.
#[derive(Clone, Debug)]
pub enum FaultInjection {
    /// Isolate the member.
    Isolate(IsolateRequest),
    /// End the isolation.
    Heal,
    /// Return the member's fault injection status.
    Status,
    /// Kill the member's process.
    Crash,
}

/// Runs the command.
pub async fn run(command: &FaultCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    let all = members::list(cluster, false).await?;
    let ids = |words: &[String]| -> Result<Vec<u64>, CommandError> {
        words.iter().map(|word| Ok(find(&all, word)?.id)).collect()
    };
    let (chosen, exercise) = match command {
        FaultCommand::Isolate(arguments) => {
            let heal_after_ms = arguments.heal_after.map_or(0, |time| time.as_millis() as u64);
            let peers = ids(&arguments.from)?;
            let message = IsolateRequest { peers, heal_after_ms };
            (ids(&arguments.members)?, FaultInjection::Isolate(message))
        }
        FaultCommand::Heal(arguments) => (ids(&arguments.members)?, FaultInjection::Heal),
        FaultCommand::Status => (Vec::new(), FaultInjection::Status),
        FaultCommand::Crash(arguments) => (ids(&arguments.members)?, FaultInjection::Crash),
    };
    let chosen: Vec<&Member> = all
        .iter()
        .filter(|member| chosen.is_empty() || chosen.contains(&member.id))
        .collect();
    let mut addresses = Vec::with_capacity(chosen.len());
    for member in &chosen {
        let address = members::client_addresses(std::slice::from_ref(*member), cluster.security());
        addresses.push(address.into_iter().next().ok_or_else(|| {
            CommandError::failed(format!(
                "member {:x} has no client URL because it has not started yet",
                member.id
            ))
        })?);
    }
    let asked = request::inject_fault(addresses, exercise, cluster).await;
    Ok(render(&chosen, &asked, &all))
}

/// Finds a member by its name, ordinal, ID or client address.
pub fn find<'a>(members: &'a [Member], word: &str) -> Result<&'a Member, CommandError> {
    let has_address = |member: &&Member| {
        let bare = |url: &str| {
            let url = url.trim_start_matches("http://").trim_start_matches("https://");
            url.trim_end_matches('/').to_owned()
        };
        member.client_ur_ls.iter().any(|url| bare(url) == bare(word))
    };
    let ordinal: Option<u64> = word.parse().ok();
    let has_ordinal = |member: &&Member| ordinal.is_some() && ordinal_of(&member.name) == ordinal;
    let named = members.iter().find(|member| member.name == word);
    named
        .or_else(|| members.iter().find(has_ordinal))
        .or_else(|| members.iter().find(has_address))
        .map_or_else(|| super::member::find(members, word), Ok)
}

/// The ordinal in a pod's name: 1 for `almadia-1`.
pub fn ordinal_of(name: &str) -> Option<u64> {
    let (_, ordinal) = name.rsplit_once('-')?;
    ordinal.parse().ok()
}

fn render(chosen: &[&Member], asked: &[EndpointResponse<FaultsResponse>], all: &[Member]) -> Report {
    let name_of = |id: &u64| {
        let member = all.iter().find(|member| member.id == *id);
        member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
    };
    let mut rows = Vec::new();
    let mut values: Vec<Value> = Vec::new();
    for (member, asked) in chosen.iter().zip(asked) {
        let (enabled, cut) = match &asked.answer {
            Ok(answer) if answer.isolated => (Some(answer.enabled), "all".to_owned()),
            Ok(answer) => {
                let names: Vec<String> = answer.cut_from.iter().map(name_of).collect();
                (Some(answer.enabled), names.join(","))
            }
            Err(_) => (None, String::new()),
        };
        let error = asked.error();
        let yes = |yes: bool| if yes { "yes" } else { "no" };
        rows.push(vec![
            member.name.clone(),
            enabled.map(yes).unwrap_or_default().to_owned(),
            cut.clone(),
            error.unwrap_or_default().to_owned(),
        ]);
        values.push(json!({
            "name": member.name,
            "id": format!("{:x}", member.id),
            "enabled": enabled,
            "cut_off_from": cut,
            "error": error,
        }));
    }
    let text = table(&["MEMBER", "ALLOWED", "CUT OFF FROM", "ERROR"], &rows);
    let mut report = Report::new(text, json!({ "members": values }));
    if asked.iter().any(|asked| asked.answer.is_err()) {
        report.exit_code = EXIT_FAILED;
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            client_ur_ls: vec![format!("http://{name}:2379")],
            ..Member::default()
        }
    }

    #[test]
    fn finds_member_by_name_ordinal_id_or_address() {
        let members = [
            member(0xab, "almadia-0"),
            member(1, "almadia-1"),
            member(0xcd, "x"),
        ];
        for (word, id) in [
            ("almadia-1", 1),
            ("0", 0xab),
            ("1", 1),
            ("cd", 0xcd),
            ("almadia-0:2379", 0xab),
            ("http://x:2379/", 0xcd),
        ] {
            assert_eq!(find(&members, word).expect(word).id, id, "{word}");
        }
        let complaint = find(&members, "7").expect_err("no such member").to_string();
        assert!(complaint.contains("member '7' not found"), "{complaint}");
    }

    #[test]
    fn formats_fault_status() {
        let members = [member(0xa, "almadia-0"), member(0xb, "almadia-1")];
        let asked = |answer| EndpointResponse {
            address: crate::global::address("h:1", &Default::default()).expect("valid"),
            answer,
            took: Duration::ZERO,
        };
        let cut = FaultsResponse {
            enabled: true,
            cut_from: vec![0xb],
            ..FaultsResponse::default()
        };
        let mut answers = [
            asked(Ok(cut)),
            asked(Err((&tonic::Status::unimplemented("")).into())),
        ];
        request::explain_unsupported(&mut answers);
        let report = render(&members.iter().collect::<Vec<_>>(), &answers, &members);
        let expected = "\
MEMBER     ALLOWED  CUT OFF FROM  ERROR
almadia-0  yes      almadia-1
almadia-1                         this server does not support fault injection: it is not Almadia, or it is an older release
";
        assert_eq!(String::from_utf8(report.text).expect("UTF-8"), expected);
        assert_eq!(report.exit_code, EXIT_FAILED);
    }
}
