//! Copies keys to another cluster and keeps them in sync: `almadia make-mirror`.
//!
//! Each revision is applied to the destination in one transaction, in order. Leases are not copied. No other client may
//! write the mirrored keys on the destination.

use std::cell::Cell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use crate::file_argument::named_path;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::request_op::Request;
use almadia_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcd_history::current_header;
use super::etcd_history::reader::HistoryReader;
use super::global::{GlobalOptions, Output};
use super::interrupt::Interrupt;
use super::key_range::{KeyRange, prefix_range};
use super::login::{Login, LoginArguments};
use super::output::{Report, print_on};
use super::range_pager::RangePager;
use super::tls::TlsArguments;
use super::watch;
use crate::quota_guard::{QuotaGuard, WriteSize};

/// Size at which a transaction is split, to stay below the request limit of 1.5 MiB.
const TRANSACTION_BYTES_MAX: usize = 1024 * 1024;
/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) mod command;

pub use crate::released::make_mirror::run;

/// The arguments of `almadia make-mirror`.
#[derive(Clone, clap::Args)]
#[command(after_help = "\
Copies the existing keys to the destination cluster, then mirrors every change. The number of mirrored changes is
printed every 30 seconds. Leases are not copied: a key with a lease is deleted in the destination when it is deleted
in the source.

Examples:
  almadia make-mirror --endpoints old:2379 new:2379           also from etcd to Almadia
  almadia make-mirror --prefix app/ --dest-prefix copy/ other:2379")]
pub struct MakeMirrorArguments {
    /// Client URLs of the destination cluster.
    #[arg(value_name = "URL,…", value_delimiter = ',', required = true)]
    pub destination: Vec<String>,
    /// Mirror only keys with this prefix.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    pub prefix: OsString,
    /// Skip the initial copy and mirror the changes starting at this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub rev: i64,
    /// Replace --prefix with this prefix in the destination.
    #[arg(long, value_name = "TEXT")]
    pub dest_prefix: Option<OsString>,
    /// Remove --prefix from the keys in the destination.
    #[arg(long, conflicts_with = "dest_prefix")]
    pub no_dest_prefix: bool,
    /// Maximum number of operations per transaction in the destination.
    #[arg(long, default_value_t = 128, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_txn_ops: u32,
    /// CA bundle for verifying the destination cluster.
    #[arg(long, value_name = "FILE", value_parser = named_path())]
    pub dest_cacert: Option<PathBuf>,
    /// Client certificate for the destination cluster.
    #[arg(long, value_name = "FILE", value_parser = named_path())]
    pub dest_cert: Option<PathBuf>,
    /// Private key of --dest-cert.
    #[arg(long, value_name = "FILE", value_parser = named_path())]
    pub dest_key: Option<PathBuf>,
    /// Use plain HTTP for destination endpoints without a scheme.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::parse::boolean)]
    pub dest_insecure_transport: Option<bool>,
    /// User name for the destination cluster.
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    pub dest_user: Option<String>,
    /// Password for the destination cluster.
    #[arg(long, value_name = "PASSWORD")]
    pub dest_password: Option<String>,
}

/// Implemented manually to keep the password out of logs.
impl std::fmt::Debug for MakeMirrorArguments {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("MakeMirrorArguments")
            .field("destination", &self.destination)
            .finish_non_exhaustive()
    }
}

/// Writes to the destination cluster.
struct MirrorWriter {
    cluster: Cluster,
    quota: QuotaGuard,
    prefix: Bytes,
    copied_prefix: Bytes,
    operations_max: usize,
    /// The number of copied changes.
    count: u64,
}

async fn mirror(
    arguments: &MakeMirrorArguments,
    mut copy: MirrorWriter,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let range = prefix_range(arguments.prefix.as_bytes());
    let mut reader = match arguments.rev {
        0 => copy.take_all(&range, cluster).await?,
        revision => HistoryReader::open(cluster, &range, revision.max(1)).await?,
    };
    let (mut interrupt, mut reports) = (Interrupt::new()?, tokio::time::interval(REPORT_INTERVAL));
    let count = Cell::new(copy.count);
    let mut copying = pin!(async {
        loop {
            let next = reader.next_resuming(cluster).await?;
            for revision in next.map_err(|compacted| watch::overtaken(reader.reached() + 1, compacted))? {
                let pairs = revision.changes.iter().filter_map(|change| change.kv.as_ref());
                copy.write(pairs.map(|pair| copy.change(pair)).collect()).await?;
                count.set(copy.count);
            }
        }
    });
    loop {
        tokio::select! {
            failed = &mut copying => return failed,
            _ = reports.tick() => show(output, count.get())?,
            _ = interrupt.wait() => return Ok(Report::printed()),
        }
    }
}

fn show(output: Output, count: u64) -> Result<(), CommandError> {
    print_on(output, &format!("{count}\n"), &json!({ "copied": count })).map(drop)
}

impl MirrorWriter {
    fn new(arguments: &MakeMirrorArguments, global: &GlobalOptions) -> Result<Self, CommandError> {
        let there = GlobalOptions {
            endpoints: arguments.destination.clone(),
            tls: TlsArguments {
                cacert: arguments.dest_cacert.clone(),
                cert: arguments.dest_cert.clone(),
                key: arguments.dest_key.clone(),
                insecure_transport: arguments.dest_insecure_transport,
                ..TlsArguments::default()
            },
            ..global.clone()
        };
        let login = LoginArguments {
            user: arguments.dest_user.clone(),
            password: arguments.dest_password.clone(),
        };
        let prefix = Bytes::copy_from_slice(arguments.prefix.as_bytes());
        let copied_prefix = match &arguments.dest_prefix {
            _ if arguments.no_dest_prefix => Bytes::new(),
            Some(other) => Bytes::copy_from_slice(other.as_bytes()),
            None => prefix.clone(),
        };
        Ok(Self {
            cluster: Cluster::new(&there)?.with_login(Login::new(&login)?),
            quota: QuotaGuard::default(),
            prefix,
            copied_prefix,
            operations_max: usize::try_from(arguments.max_txn_ops).unwrap_or(usize::MAX),
            count: 0,
        })
    }

    /// Copies all current keys, and returns the changes that follow.
    async fn take_all(&mut self, range: &KeyRange, cluster: &Cluster) -> Result<HistoryReader, CommandError> {
        let revision = current_header(cluster).await?.revision;
        let later = HistoryReader::open_at_head(cluster, range, revision + 1).await?;
        let mut pager = RangePager::new(cluster, range, revision, false);
        while let page @ [_, ..] = &pager.next_page().await?[..] {
            self.write(page.iter().map(|pair| self.put(pair)).collect())
                .await?;
        }
        Ok(later)
    }

    fn key(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.copied_prefix[..], rest].concat().into()
    }

    fn put(&self, pair: &KeyValue) -> Request {
        Request::RequestPut(PutRequest {
            key: self.key(&pair.key),
            value: pair.value.clone(),
            ..PutRequest::default()
        })
    }

    fn change(&self, pair: &KeyValue) -> Request {
        if pair.version == 0 {
            Request::RequestDeleteRange(DeleteRangeRequest {
                key: self.key(&pair.key),
                ..DeleteRangeRequest::default()
            })
        } else {
            self.put(pair)
        }
    }

    /// Writes the changes in as few transactions as the request limits allow.
    async fn write(&mut self, operations: Vec<Request>) -> Result<(), CommandError> {
        let mut next = Vec::new();
        let mut bytes = 0;
        for operation in operations {
            let len = match &operation {
                Request::RequestPut(put) => put.key.len() + put.value.len(),
                _ => 0,
            };
            if next.len() == self.operations_max || !next.is_empty() && bytes + len > TRANSACTION_BYTES_MAX {
                self.commit(std::mem::take(&mut next)).await?;
                bytes = 0;
            }
            bytes += len;
            next.push(RequestOp {
                request: Some(operation),
            });
        }
        self.commit(next).await
    }

    async fn commit(&mut self, success: Vec<RequestOp>) -> Result<(), CommandError> {
        if success.is_empty() {
            return Ok(());
        }
        let mut size = WriteSize::default();
        for operation in &success {
            if let Some(Request::RequestPut(put)) = &operation.request {
                size += WriteSize::new(put.key.len() + put.value.len(), 0);
            }
        }
        self.quota.admit(size).await?;
        let count = success.len() as u64;
        let message = TxnRequest {
            success,
            ..TxnRequest::default()
        };
        // Never sent twice: a late old value would replace a newer one.
        self.cluster
            .ask(RetryPolicy::OnlyIfNotCarriedOut, message, KvClient::txn)
            .await?;
        self.count += count;
        Ok(())
    }
}
