//! Writes a key: `almadia put`.

use std::ffi::OsString;
use std::io::{IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{PutRequest, PutResponse};
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::output::{Report, pair_json, pair_line};
use super::position::Position;

/// The arguments of `almadia put`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  almadia put color red
  almadia put config - < config.yaml          read the value from standard input
  almadia put color green --prev              also print the previous value
  almadia put lock me --lease 694d8f1c2a3b4c  delete the key when the lease expires
  almadia put lock --ignore-value --lease 5b  change the lease and keep the value")]
pub struct PutArguments {
    /// Key to write.
    pub key: OsString,
    /// Value to write. If it is omitted or '-', the value is read from standard input.
    #[arg(allow_negative_numbers = true)]
    pub value: Option<OsString>,
    /// Print the previous key and value.
    #[arg(long, visible_alias = "prev-kv")]
    pub prev: bool,
    /// Keep the current value. The key must exist.
    #[arg(long, conflicts_with = "value")]
    pub ignore_value: bool,
    /// Attach the key to the lease with this hexadecimal ID.
    #[arg(long, value_name = "ID", value_parser = lease_id)]
    pub lease: Option<i64>,
    /// Keep the current lease. The key must exist.
    #[arg(long, conflicts_with = "lease")]
    pub ignore_lease: bool,
}

impl PutArguments {
    /// Whether the value is read from standard input. etcdctl treats `-` as a literal value.
    pub fn reads_input(&self) -> bool {
        match &self.value {
            Some(value) => value == "-" && !is_called_etcdctl(),
            None => !self.ignore_value,
        }
    }

    /// Builds the request. Reads the value from standard input if needed.
    pub fn to_request(&self) -> Result<PutRequest, CommandError> {
        if self.key.is_empty() {
            return Err(CommandError::usage("the key must not be empty"));
        }
        let value = match &self.value {
            _ if self.reads_input() => self.read_value()?,
            value => value.clone().unwrap_or_default().as_bytes().to_vec(),
        };
        Ok(PutRequest {
            key: self.key.as_bytes().to_vec().into(),
            value: value.into(),
            lease: self.lease.unwrap_or_default(),
            prev_kv: self.prev,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }

    /// Reads the value from standard input. Empty input is accepted only with an explicit `-`.
    fn read_value(&self) -> Result<Vec<u8>, CommandError> {
        let missing =
            || CommandError::usage("the value is missing: pass it as an argument or on standard input");
        let mut input = std::io::stdin();
        if self.value.is_none() && input.is_terminal() {
            return Err(missing());
        }
        let mut value = Vec::new();
        input
            .read_to_end(&mut value)
            .map_err(|error| CommandError::failed(format!("cannot read the value: {error}")))?;
        if self.value.is_none() && value.is_empty() {
            return Err(missing());
        }
        Ok(value)
    }
}

/// Parses a hexadecimal lease ID.
pub fn lease_id(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .map(u64::cast_signed)
        .map_err(|_| "expected a lease ID in hexadecimal".to_owned())
}

/// Runs the command.
pub async fn run(arguments: &PutArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = arguments.to_request()?;
    let answer = cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, KvClient::put)
        .await?;
    let position = Position::read(answer.metadata(), answer.get_ref().header.as_ref());
    let report = render(answer.get_ref(), &position);
    Ok(report.answering(PrintableResponse::Put(answer.into_inner())))
}

fn render(answer: &PutResponse, position: &Position) -> Report {
    let revision = answer.header.as_ref().map_or(0, |header| header.revision);
    let mut text = format!("OK: revision {revision}{}\n", position.text());
    if let Some(prev) = &answer.prev_kv {
        text.push_str("before: ");
        text.push_str(&pair_line(prev, true));
    }
    let prev = answer.prev_kv.as_ref().map(|prev| pair_json(prev, true));
    Report::new(
        text,
        json!({ "revision": revision, "position": position.json(), "prev": prev }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::etcdserverpb::ResponseHeader;
    use almadia_proto::mvccpb::KeyValue;

    #[test]
    fn lease_ids_are_hexadecimal() {
        assert_eq!(lease_id("5b"), Ok(0x5b));
        assert_eq!(lease_id("0x5b"), Ok(0x5b));
        assert_eq!(lease_id("ffffffffffffffff"), Ok(-1));
        assert!(lease_id("xyz").is_err());
    }

    #[test]
    fn formats_put_response() {
        let answer = PutResponse {
            header: Some(ResponseHeader {
                revision: 7,
                ..ResponseHeader::default()
            }),
            prev_kv: Some(KeyValue {
                key: "color".into(),
                value: "red".into(),
                ..KeyValue::default()
            }),
        };
        let position = Position {
            log_index: Some(17),
            term: Some(94),
            ..Position::default()
        };
        let report = render(&answer, &position);
        assert_eq!(
            report.text,
            b"OK: revision 7, log index 17, term 94\nbefore: color\tred\n"
        );
        assert_eq!(report.json["revision"], 7);
        assert_eq!(report.json["prev"]["value"], "red");
    }
}
