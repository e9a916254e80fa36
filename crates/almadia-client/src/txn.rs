//! Runs several operations in one conditional transaction: `almadia txn`.

use std::io::{BufRead, IsTerminal};
use std::path::PathBuf;

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{ResponseOp, TxnRequest, TxnResponse};
use almadia_snapshot::internal::open_input;
use serde_json::{Value, json};

use super::cluster::{Cluster, RetryPolicy};
use super::dialect::Dialect;
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::output::{Report, pair_json, pair_line, print, tell, tell_line};
use super::position::Position;
use super::{del, get, txn_script};

/// The arguments of `almadia txn`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
A transaction has three parts, separated by blank lines: the comparisons, the operations to run if all comparisons
are true, and the operations to run otherwise. A comparison tests the value, version, create, mod or lease of a key.
The operations are put, get and del, with the same arguments as on the command line. The command prints SUCCESS or
FAILURE, followed by the responses, and exits with code 0 in both cases.

Examples:
  almadia txn <<'END'
  mod(\"color\") = \"7\"

  put color \"dark blue\"

  get color
  END
  almadia txn --file change.txn")]
pub struct TxnArguments {
    /// Read the transaction from this file [default: - for standard input].
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Prompt for each part. The third blank line ends the input.
    #[arg(short, long)]
    pub interactive: bool,
}

/// etcdctl's exit code for an invalid script.
const ETCDCTL_INVALID_INPUT: u8 = 3;

/// Prompts for the three sections of a script. A blank line ends each section.
const PARTS: [&str; 3] = [
    "compares:",
    "success requests (get, put, del):",
    "failure requests (get, put, del):",
];

/// Runs the command.
pub async fn run(arguments: &TxnArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = match script(arguments).and_then(|script| txn_script::parse(&script)) {
        Err(error) if Dialect::of_program() == Dialect::Etcd => {
            tell_line(&error.as_etcdctl().0);
            let exit_code = ETCDCTL_INVALID_INPUT;
            return Ok(Report {
                exit_code,
                ..Report::printed()
            });
        }
        message => message?,
    };
    let repeat = if writes(&message) {
        RetryPolicy::OnlyIfNotCarriedOut
    } else {
        RetryPolicy::Freely
    };
    let answer = cluster.ask(repeat, message, KvClient::txn).await?;
    let position = Position::read(answer.metadata(), answer.get_ref().header.as_ref());
    let report = render(answer.get_ref(), &position);
    Ok(report.answering(PrintableResponse::Txn(answer.into_inner())))
}

fn script(arguments: &TxnArguments) -> Result<String, CommandError> {
    if let Some(file) = &arguments.file {
        return open_input(file)
            .and_then(std::io::read_to_string)
            .map_err(|error| CommandError::usage(format!("cannot read {}: {error}", file.display())));
    }
    let is_asked = arguments.interactive || std::io::stdin().is_terminal();
    let dialect = Dialect::of_program();
    let prompt = |part: &str| match dialect {
        // etcdctl prompts on standard output. A failure shows again when the result is printed.
        Dialect::Etcd if arguments.interactive => drop(print(format!("{part}\n").as_bytes())),
        _ if is_asked => tell(part),
        _ => {}
    };
    // A file is read to its end, to report errors anywhere in it; typed input ends with the third part.
    let stops_early = is_asked || dialect == Dialect::Etcd;
    let (script, is_complete) = read_parts(std::io::stdin().lock(), stops_early, prompt)
        .map_err(|error| CommandError::usage(format!("cannot read the transaction: {error}")))?;
    if dialect == Dialect::Etcd && !is_complete {
        return Err(CommandError::usage(
            "EOF: the input ended before the blank line that ends the transaction's third part; nothing was sent",
        ));
    }
    Ok(script)
}

/// Reads a script and reports whether each section ended with a blank line, which is the only way to detect truncated
/// input.
fn read_parts(
    mut input: impl BufRead,
    stops_early: bool,
    prompt: impl Fn(&str),
) -> std::io::Result<(String, bool)> {
    let (mut script, mut ended) = (String::new(), 0);
    prompt(PARTS[0]);
    while !(stops_early && ended == PARTS.len()) {
        let start = script.len();
        if input.read_line(&mut script)? == 0 {
            break;
        }
        if script.ends_with('\n') && script[start..].trim().is_empty() {
            ended += 1;
            PARTS.get(ended).into_iter().for_each(|part| prompt(part));
        }
    }
    Ok((script, ended >= PARTS.len()))
}

fn writes(message: &TxnRequest) -> bool {
    use almadia_proto::etcdserverpb::request_op::Request;
    let mut operations = message.success.iter().chain(&message.failure);
    operations.any(|operation| !matches!(operation.request, Some(Request::RequestRange(_)) | None))
}

fn render(answer: &TxnResponse, position: &Position) -> Report {
    let verdict = if answer.succeeded { "SUCCESS" } else { "FAILURE" };
    let mut text = format!("{verdict}\n");
    for operation in &answer.responses {
        text.push('\n');
        text.push_str(&operation_text(operation));
    }
    let responses: Vec<Value> = answer.responses.iter().map(operation_json).collect();
    let json = json!({
        "succeeded": answer.succeeded,
        "revision": answer.header.as_ref().map_or(0, |header| header.revision),
        "position": position.json(),
        "responses": responses,
    });
    Report::new(text, json)
}

fn operation_text(operation: &ResponseOp) -> String {
    match &operation.response {
        Some(Response::ResponsePut(put)) => {
            let prev = put
                .prev_kv
                .as_ref()
                .map(|prev| format!("before: {}", pair_line(prev, true)));
            format!("OK\n{}", prev.unwrap_or_default())
        }
        Some(Response::ResponseRange(range)) if range.kvs.is_empty() && range.count > 0 => {
            format!("{}\n", range.count)
        }
        Some(Response::ResponseRange(range)) => get::lines(range, true),
        Some(Response::ResponseDeleteRange(deleted)) => {
            format!("{}\n{}", deleted.deleted, del::lines(deleted))
        }
        Some(Response::ResponseTxn(_)) | None => String::new(),
    }
}

fn operation_json(operation: &ResponseOp) -> Value {
    match &operation.response {
        Some(Response::ResponsePut(put)) => {
            json!({ "put": { "prev": put.prev_kv.as_ref().map(|prev| pair_json(prev, true)) } })
        }
        Some(Response::ResponseRange(range)) => json!({ "get": get::json(range, true) }),
        Some(Response::ResponseDeleteRange(deleted)) => json!({ "del": del::json(deleted) }),
        Some(Response::ResponseTxn(_)) | None => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse};
    use almadia_proto::mvccpb::KeyValue;

    #[test]
    fn formats_txn_response() {
        let pair = KeyValue {
            key: "a".into(),
            value: "1".into(),
            ..KeyValue::default()
        };
        let responses = [
            Response::ResponsePut(PutResponse {
                header: None,
                prev_kv: Some(pair.clone()),
            }),
            Response::ResponseRange(RangeResponse {
                kvs: vec![pair],
                count: 1,
                ..Default::default()
            }),
            Response::ResponseDeleteRange(DeleteRangeResponse {
                deleted: 3,
                ..Default::default()
            }),
        ];
        let responses = responses
            .map(|response| ResponseOp {
                response: Some(response),
            })
            .to_vec();
        let answer = TxnResponse {
            header: None,
            succeeded: true,
            responses,
        };
        let report = render(&answer, &Position::default());
        let text = String::from_utf8(report.text).expect("UTF-8");
        assert_eq!(text, "SUCCESS\n\nOK\nbefore: a\t1\n\na\t1\n\n3\n");
        assert_eq!(report.json["responses"][1]["get"]["kvs"][0]["value"], "1");
    }

    /// The script is truncated at every byte offset.
    #[test]
    fn truncated_script_is_detected() {
        let read = |text: &str, stops_early| read_parts(text.as_bytes(), stops_early, |_| {}).expect("text");
        for script in ["mod(\"a\") = \"0\"\n\nput a 5000\n\nget a\n \n", "\r\n\r\n\r\n"] {
            for len in 0..=script.len() {
                assert_eq!(read(&script[..len], true).1, len == script.len(), "{len}");
            }
        }
        assert_eq!(read("\n\n\nmore", true).0, "\n\n\n");
        assert_eq!(read("\n\n\nmore", false).0, "\n\n\nmore");
    }

    #[test]
    fn read_only_txn_is_retryable() {
        assert!(!writes(&txn_script::parse("\nget a\n\nget b\n").expect("valid")));
        assert!(writes(&txn_script::parse("\nget a\n\ndel b\n").expect("valid")));
    }
}
