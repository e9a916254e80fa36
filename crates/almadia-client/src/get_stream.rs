//! Prints keys as they arrive, using little memory: `almadia get --stream`.
//!
//! The command uses RangeStream (etcd 3.7, Almadia), or falls back to paginated reads at a fixed revision. It never
//! prints a key twice: if a stream fails, it reports that the output is incomplete.

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RangeRequest, RangeResponse};
use bytes::Bytes;
use tonic::Code;

use super::cluster::{Cluster, RetryPolicy, Service};
use super::error::CommandError;
use super::error_class::without_origin;
use super::get_request::{self, GetArguments};
use super::global::Output;
use super::output::{Report, StdoutState, pair_json, pair_line, print_on};

/// Keys per page, for servers without RangeStream.
const PAGE_KEYS: i64 = 1000;

/// Runs the command.
pub async fn run(
    arguments: &GetArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let message = arguments.to_request()?;
    let with_value = !arguments.keys_only;
    let mut printer = RangePrinter {
        output,
        with_value,
        printed: 0,
    };
    match stream(&message, &mut printer, cluster).await {
        Err(error) if error.is_refused(Code::Unimplemented) => pages(message, &mut printer, cluster).await?,
        outcome => outcome?,
    }
    Ok(Report::printed())
}

struct RangePrinter {
    output: Output,
    with_value: bool,
    printed: i64,
}

impl RangePrinter {
    fn print(&mut self, answer: &RangeResponse) -> Result<StdoutState, CommandError> {
        for pair in &answer.kvs {
            let json = pair_json(pair, self.with_value);
            if print_on(self.output, &pair_line(pair, self.with_value), &json)? == StdoutState::Gone {
                return Ok(StdoutState::Gone);
            }
            self.printed += 1;
        }
        Ok(StdoutState::There)
    }
}

async fn stream(
    message: &RangeRequest,
    printer: &mut RangePrinter,
    cluster: &Cluster,
) -> Result<(), CommandError> {
    let call = |channel| async move {
        KvClient::on(channel)
            .range_stream(get_request::ask(message))
            .await
    };
    let mut pieces = cluster.call(RetryPolicy::Freely, call).await?.into_inner();
    loop {
        let piece = match tokio::time::timeout(cluster.timeout(), pieces.message()).await {
            Ok(Ok(Some(piece))) => piece.range_response.unwrap_or_default(),
            Ok(Ok(None)) => return Ok(()),
            // Nothing was printed yet: treat it like an error at the start.
            Ok(Err(status)) if printer.printed == 0 && status.code() == Code::Unimplemented => {
                return Err(CommandError::Refused {
                    code: status.code(),
                    message: String::new(),
                });
            }
            Ok(Err(status)) => return Err(broken(printer, without_origin(status.message()))),
            Err(_) => return Err(broken(printer, "timed out waiting for more data")),
        };
        if printer.print(&piece)? == StdoutState::Gone {
            return Ok(());
        }
    }
}

fn broken(printer: &RangePrinter, why: &str) -> CommandError {
    CommandError::failed(format!(
        "the stream failed after {} keys: {why}; the output is incomplete, so run the command again",
        printer.printed
    ))
}

/// Paginates at the revision of the first page. Sorting by anything other than key requires a single request.
async fn pages(
    mut message: RangeRequest,
    printer: &mut RangePrinter,
    cluster: &Cluster,
) -> Result<(), CommandError> {
    let limit = message.limit;
    let is_paged = message.sort_order == 0 && !message.range_end.is_empty();
    loop {
        if is_paged {
            let left = if limit == 0 {
                PAGE_KEYS
            } else {
                limit - printer.printed
            };
            message.limit = left.min(PAGE_KEYS);
        }
        let answer = get_request::range(&message, cluster).await?;
        let Some(last) = answer.kvs.last().map(|pair| pair.key.clone()) else {
            return Ok(());
        };
        if printer.print(&answer)? == StdoutState::Gone {
            return Ok(());
        }
        if !is_paged || !answer.more || printer.printed == limit {
            return Ok(());
        }
        message.key = after(&last);
        if message.revision == 0 {
            message.revision = answer.header.as_ref().map_or(0, |header| header.revision);
        }
    }
}

/// Returns the smallest key greater than the given one.
fn after(key: &[u8]) -> Bytes {
    let mut next = key.to_vec();
    next.push(0);
    next.into()
}
