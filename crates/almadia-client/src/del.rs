//! Deletes keys: `almadia del`.

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse};
use serde_json::{Value, json};

use super::cluster::{Cluster, RetryPolicy};
use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::key_range::KeyArguments;
use super::output::{Report, pair_json, pair_line};
use super::position::Position;

/// The arguments of `almadia del`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Prints the number of deleted keys.

Examples:
  almadia del color
  almadia del --prefix app/ --prev            also print the deleted keys and values
  almadia del a c                             keys from a up to, but not including, c
  almadia del --prefix \"\" --all               all keys in the store")]
pub struct DelArguments {
    /// The keys.
    #[command(flatten)]
    pub keys: KeyArguments,
    /// Print the deleted keys and values.
    #[arg(long, visible_alias = "prev-kv")]
    pub prev: bool,
    /// Confirm that you want to delete all keys in the store.
    #[arg(long)]
    pub all: bool,
    /// Confirm a range deletion (accepted for compatibility with etcdctl).
    #[arg(long, hide = true)]
    pub range: bool,
}

impl DelArguments {
    /// Builds the request. Deleting all keys requires an explicit flag.
    pub fn to_request(&self) -> Result<DeleteRangeRequest, CommandError> {
        let names_nothing = self.keys.key.is_none() && !self.keys.prefix && !self.keys.from_key;
        let keys = if self.all && names_nothing {
            KeyArguments {
                prefix: true,
                ..self.keys.clone()
            }
        } else {
            self.keys.clone()
        };
        let range = keys.range()?;
        if range.is_everything() && !self.all && !is_called_etcdctl() {
            return Err(CommandError::usage(
                "this command would delete all keys in the store; add --all to confirm",
            ));
        }
        if self.all && !range.is_everything() {
            return Err(CommandError::usage(
                "--all deletes all keys and cannot be combined with a key; remove either --all or the key",
            ));
        }
        Ok(DeleteRangeRequest {
            key: range.key,
            range_end: range.end,
            prev_kv: self.prev,
        })
    }
}

/// Runs the command.
pub async fn run(arguments: &DelArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = arguments.to_request()?;
    let answer = cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, KvClient::delete_range)
        .await?;
    let position = Position::read(answer.metadata(), answer.get_ref().header.as_ref());
    let report = render(answer.get_ref(), &position);
    Ok(report.answering(PrintableResponse::Del(answer.into_inner())))
}

fn render(answer: &DeleteRangeResponse, position: &Position) -> Report {
    let mut json = json(answer);
    json["position"] = position.json();
    Report::new(format!("{}\n{}", answer.deleted, lines(answer)), json)
}

/// Formats the deleted key-value pairs, one per line.
pub fn lines(answer: &DeleteRangeResponse) -> String {
    answer.prev_kvs.iter().map(|pair| pair_line(pair, true)).collect()
}

/// Formats the response as JSON.
pub fn json(answer: &DeleteRangeResponse) -> Value {
    let prev: Vec<Value> = answer.prev_kvs.iter().map(|pair| pair_json(pair, true)).collect();
    json!({
        "revision": answer.header.as_ref().map_or(0, |header| header.revision),
        "deleted": answer.deleted,
        "prev": prev,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        del: DelArguments,
    }

    fn request(words: &[&str]) -> Result<DeleteRangeRequest, CommandError> {
        let words = std::iter::once(&"del").chain(words);
        Line::try_parse_from(words)
            .unwrap_or_else(|error| panic!("{error}"))
            .del
            .to_request()
    }

    /// A mistyped command must never delete all keys.
    #[test]
    fn deleting_all_keys_requires_flag() {
        for words in [&["--prefix", ""][..], &["", "--from-key"], &["--prefix"], &[]] {
            assert!(matches!(request(words), Err(CommandError::Usage(_))), "{words:?}");
        }
        for words in [
            &["--prefix", "", "--all"][..],
            &["--all"],
            &["--from-key", "", "--all"],
        ] {
            let request = request(words).expect("asked for");
            assert_eq!(
                (&request.key[..], &request.range_end[..]),
                (&b"\0"[..], &b"\0"[..])
            );
        }
        assert!(request(&["a", "--all"]).is_err());
        assert_eq!(&request(&["a", "--prefix"]).expect("valid").range_end[..], b"b");
    }

    #[test]
    fn formats_deleted_keys() {
        let answer = DeleteRangeResponse {
            deleted: 2,
            ..DeleteRangeResponse::default()
        };
        assert_eq!(render(&answer, &Position::default()).text, b"2\n");
        assert_eq!(render(&answer, &Position::default()).json["deleted"], 2);
    }
}
