//! Grants, renews, shows and revokes leases: `almadia lease`.

use almadia_proto::etcdserverpb::lease_client::LeaseClient;
use almadia_proto::etcdserverpb::{
    LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use serde_json::{Map, Value, json};

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::global::{Output, duration};
use super::interrupt::Interrupt;
use super::lease_keeper;
use super::output::{Report, escaped, insert_bytes, print_answer, print_on, tell};
use super::put::lease_id;

/// The subcommands of `almadia lease`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum LeaseCommand {
    /// Create a lease and print its ID.
    Grant(GrantArguments),
    /// Revoke leases and delete the keys attached to them.
    Revoke(RevokeArguments),
    /// Keep a lease alive until the command is interrupted.
    KeepAlive(KeepAliveArguments),
    /// Show the remaining TTL of a lease and, optionally, its keys.
    #[command(visible_alias = "timetolive")]
    Ttl(TtlArguments),
    /// List all leases in order of expiry.
    List(ListArguments),
}

/// The arguments of `almadia lease grant`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia lease grant 60                      a TTL of one minute; prints only the ID
  almadia lease grant 2h --id 5b
  id=$(almadia lease grant 60) && almadia put job/7 me --lease $id")]
pub struct GrantArguments {
    /// Time to live: a number of seconds, or a duration such as 90s, 5m or 2h.
    #[arg(value_name = "TTL", value_parser = lifetime)]
    pub ttl: i64,
    /// Lease ID in hexadecimal [default: chosen by the cluster].
    #[arg(long, value_name = "ID", value_parser = lease_id)]
    pub id: Option<i64>,
}

/// The leases to revoke.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia lease revoke 694d8f1c2a3b4c")]
pub struct RevokeArguments {
    /// Lease IDs in hexadecimal.
    #[arg(value_name = "ID", required = true, value_parser = lease_id)]
    pub ids: Vec<i64>,
}

/// The lease to renew.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Renews the lease three times per TTL and prints each renewal. Ctrl-C exits with code 0, and the lease then expires
after its TTL. Exits with code 4 if the lease does not exist or has expired.

Examples:
  almadia lease keep-alive 694d8f1c2a3b4c
  almadia lease keep-alive 694d8f1c2a3b4c --once")]
pub struct KeepAliveArguments {
    /// Lease ID in hexadecimal.
    #[arg(value_name = "ID", value_parser = lease_id)]
    pub id: i64,
    /// Renew the lease once and exit.
    #[arg(long)]
    pub once: bool,
}

/// The lease to show.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Exits with code 4 if the lease does not exist or has expired.

Examples:
  almadia lease ttl 694d8f1c2a3b4c
  almadia lease ttl 694d8f1c2a3b4c --keys")]
pub struct TtlArguments {
    /// Lease ID in hexadecimal.
    #[arg(value_name = "ID", value_parser = lease_id)]
    pub id: i64,
    /// Also list the keys attached to the lease.
    #[arg(long)]
    pub keys: bool,
}

/// The list has no arguments.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia lease list
  almadia lease list | xargs -n1 almadia lease ttl")]
pub struct ListArguments {}

/// Parses a TTL, rounding up to whole seconds.
pub fn lifetime(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<i64>() {
        return Ok(seconds);
    }
    let lifetime = duration(text)?;
    Ok(lifetime.as_secs_f64().ceil() as i64)
}

/// Runs the command.
pub async fn run(command: &LeaseCommand, output: Output, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        LeaseCommand::Grant(arguments) => grant(arguments, cluster).await,
        LeaseCommand::Revoke(arguments) => revoke(arguments, cluster).await,
        LeaseCommand::KeepAlive(arguments) => keep_alive(arguments, output, cluster).await,
        LeaseCommand::Ttl(arguments) => ttl(arguments, output, cluster).await,
        LeaseCommand::List(_) => list(cluster).await,
    }
}

async fn grant(arguments: &GrantArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let granted = lease_keeper::grant(cluster, arguments.ttl, arguments.id.unwrap_or_default()).await?;
    if granted.ttl != arguments.ttl {
        tell(format_args!(
            "almadia: the TTL was raised to {} seconds, the minimum that this cluster allows",
            granted.ttl
        ));
    }
    Ok(Report::new(
        format!("{:x}\n", granted.id),
        json!({ "id": format!("{:x}", granted.id), "ttl": granted.ttl }),
    )
    .answering(PrintableResponse::Grant(granted)))
}

async fn revoke(arguments: &RevokeArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let mut text = String::new();
    let mut words = String::new();
    let mut last = LeaseRevokeResponse::default();
    for id in &arguments.ids {
        last = lease_keeper::revoke(cluster, *id).await?;
        text.push_str(&format!("lease {id:x} revoked\n"));
        words.push_str(&format!("lease {id:016x} revoked\n"));
    }
    let ids: Vec<String> = arguments.ids.iter().map(|id| format!("{id:x}")).collect();
    Ok(Report::new(text, json!({ "revoked": ids })).answering(PrintableResponse::done(words, last.header)))
}

async fn keep_alive(
    arguments: &KeepAliveArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let id = arguments.id;
    let show = |answer: LeaseKeepAliveResponse| {
        if let Output::Etcdctl(form) = output {
            return print_answer(form, &PrintableResponse::KeepAlive(answer)).map(|_| ());
        }
        let ttl = answer.ttl;
        let text = format!("lease {id:x} renewed for {ttl} seconds\n");
        print_on(output, &text, &json!({ "id": format!("{id:x}"), "ttl": ttl })).map(|_| ())
    };
    if arguments.once {
        match lease_keeper::renew(cluster, id).await? {
            answer if answer.ttl > 0 => show(answer)?,
            _ => return Err(gone(id)),
        }
        return Ok(Report::printed());
    }
    let mut interrupt = Interrupt::new()?;
    tokio::select! {
        lost = lease_keeper::keep(cluster, id, None, show) => Err(lost),
        _ = interrupt.wait() => Ok(Report::printed()),
    }
}

fn gone(id: i64) -> CommandError {
    CommandError::NotFound(format!(
        "lease {id:x} not found; to list all leases, run 'almadia lease list'"
    ))
}

async fn ttl(arguments: &TtlArguments, output: Output, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = LeaseTimeToLiveRequest {
        id: arguments.id,
        keys: arguments.keys,
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, LeaseClient::lease_time_to_live)
        .await?
        .into_inner();
    // For scripts that read etcdctl's output, an expired lease is a valid result.
    if answer.ttl < 0 && !matches!(output, Output::Etcdctl(_)) {
        return Err(gone(arguments.id));
    }
    Ok(render_ttl(&answer, arguments.keys).answering(PrintableResponse::TimeToLive(answer, arguments.keys)))
}

fn render_ttl(answer: &LeaseTimeToLiveResponse, with_keys: bool) -> Report {
    let mut text = format!("{} of {} seconds left\n", answer.ttl, answer.granted_ttl);
    let mut json = json!({
        "id": format!("{:x}", answer.id),
        "ttl": answer.ttl,
        "granted_ttl": answer.granted_ttl,
    });
    if with_keys {
        let mut keys = answer.keys.clone();
        keys.sort();
        keys.iter().for_each(|key| {
            text.push_str(&escaped(key));
            text.push('\n');
        });
        json["keys"] = keys
            .iter()
            .map(|key| {
                let mut object = Map::new();
                insert_bytes(&mut object, "key", key);
                Value::Object(object)
            })
            .collect();
    }
    Report::new(text, json)
}

async fn list(cluster: &Cluster) -> Result<Report, CommandError> {
    let answer = cluster
        .ask(
            RetryPolicy::Freely,
            LeaseLeasesRequest {},
            LeaseClient::lease_leases,
        )
        .await?
        .into_inner();
    Ok(render_list(&answer).answering(PrintableResponse::Leases(answer)))
}

fn render_list(answer: &LeaseLeasesResponse) -> Report {
    let ids: Vec<String> = answer
        .leases
        .iter()
        .map(|lease| format!("{:x}", lease.id))
        .collect();
    let text: String = ids.iter().map(|id| format!("{id}\n")).collect();
    Report::new(text, json!({ "leases": ids }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ttl() {
        assert_eq!(lifetime("60"), Ok(60));
        assert_eq!(lifetime("-1"), Ok(-1));
        assert_eq!(lifetime("1500ms"), Ok(2));
        assert_eq!(lifetime("2h"), Ok(7200));
        assert!(lifetime("long").is_err());
    }

    #[test]
    fn formats_lease_responses() {
        let answer = LeaseTimeToLiveResponse {
            id: 0x5b,
            ttl: 42,
            granted_ttl: 60,
            keys: vec!["b".into(), b"\xff"[..].into(), "a".into()],
            ..Default::default()
        };
        let report = render_ttl(&answer, true);
        assert_eq!(report.text, b"42 of 60 seconds left\na\nb\n\\xff\n");
        assert_eq!(report.json["keys"][2]["key_base64"], "/w==");
        assert_eq!(render_ttl(&answer, false).text, b"42 of 60 seconds left\n");
    }
}
