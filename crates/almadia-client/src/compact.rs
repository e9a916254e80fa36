//! Drops old revisions: `almadia compact`.

use almadia_proto::etcdserverpb::CompactionRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::output::Report;

/// The arguments of `almadia compact`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Discards the history before REVISION. Afterwards, reads and watches at earlier revisions fail. The latest value of
each key is always kept.

Examples:
  almadia compact 1200
  almadia compact 1200 --physical             wait until the history is removed from disk")]
pub struct CompactArguments {
    /// Oldest revision to keep.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub revision: i64,
    /// Wait until the compacted revisions have been removed from disk.
    #[arg(long)]
    pub physical: bool,
}

/// Runs the command.
pub async fn run(arguments: &CompactArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = CompactionRequest {
        revision: arguments.revision,
        physical: arguments.physical,
    };
    cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, KvClient::compact)
        .await?;
    let revision = arguments.revision;
    Ok(Report::new(
        format!("compacted up to revision {revision}\n"),
        json!({ "compacted": revision }),
    )
    .answering(PrintableResponse::Text(format!(
        "compacted revision {revision}\n"
    ))))
}
