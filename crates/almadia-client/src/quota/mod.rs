//! Sets, lists and deletes the quotas of prefixes: `almadia quota`.

mod file;
mod limits;
mod render;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::file_argument::read_input;
use almadia_proto::almadia_v1::quotas_client::QuotasClient;
use almadia_proto::almadia_v1::{
    Quota, QuotaDeleteRequest, QuotaListRequest, QuotaSetRequest, QuotaSetResponse, QuotaStatus,
};
use almadia_proto::internal::QUOTA_PREFIX;
use almadia_proto::message;
use almadia_proto::quota_preset;
use bytes::Bytes;
use tonic::Code;
use tonic::metadata::MetadataValue;

use super::cluster::{Cluster, RetryPolicy, Service, request};
use super::error::CommandError;
use super::kubernetes::prefixes::{choose_prefix, find_prefixes};
use super::output::Report;
use super::usage_output::explain;
use limits::QuotaLimitArguments;

/// Maximum size of a quota file. Larger files are rejected.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Number of times that another client may change a setting first, before a command fails.
pub(crate) const CONFLICTS_MAX: usize = 1000;

/// Maximum length of a prefix in the metadata. No quota has a longer one.
const PREFIX_BYTES_MAX: usize = 1024;

/// Retry interval of `quota apply` while the cluster version is too low.
const VERSION_PAUSE: Duration = Duration::from_millis(250);

/// The subcommands of `almadia quota`. If authentication is enabled, they require the root role.
#[derive(Clone, Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum QuotaCommand {
    /// Set limits or a priority for the keys that begin with a prefix.
    #[command(after_help = "\
Limits that are not given keep their values. A write must fit into every quota whose prefix its key begins with. A limit
may be below the present usage: nothing is deleted, but the prefix cannot grow.

Examples:
  almadia quota set /tenants/a/ --bytes 1GiB --keys 100000
  almadia quota set /tenants/a/logs/ --priority low --writes-per-second 200
  almadia quota set /tenants/a/ --keys none")]
    Set(QuotaSetArguments),
    /// List the quotas and their usage.
    #[command(after_help = "\
Examples:
  almadia quota list -o json")]
    List,
    /// Delete the quota of a prefix. Its keys and the quotas of longer prefixes stay.
    #[command(after_help = "\
Examples:
  almadia quota delete /tenants/a/")]
    #[non_exhaustive]
    Delete {
        /// The prefix, exactly as it was set.
        prefix: OsString,
    },
    /// Set the recommended priorities and limits for an application.
    #[command(after_help = "\
The kubernetes preset gives high priority to leases, nodes and the API server's compaction, and gives events low priority
and a limit of 512 MiB. It keeps the limits and priorities that are already set.

Examples:
  almadia quota preset kubernetes
  almadia quota preset kubernetes --prefix /clusters/a")]
    #[non_exhaustive]
    Preset {
        /// The application.
        #[arg(value_parser = ["kubernetes"])]
        name: String,
        /// The API server's --etcd-prefix; `auto` finds it from the stored keys, and is /registry in an empty store.
        #[arg(long, default_value = "auto")]
        prefix: String,
    },
    /// Set the quotas that a YAML or JSON file declares.
    #[command(after_help = "\
The file is a list. Each item has a prefix and any of bytes, keys, priority and writesPerSecond, and replaces the quota
of its prefix. The item {preset: kubernetes} stands for the quotas of that preset.

Examples:
  almadia quota apply quotas.yaml --prune
  echo '[{prefix: /a/, bytes: 1GiB}, {preset: kubernetes}]' | almadia quota apply -")]
    #[non_exhaustive]
    Apply {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Delete the quotas that the file does not declare.
        #[arg(long)]
        prune: bool,
    },
}

/// The arguments of `almadia quota set`.
#[derive(Clone, Debug, clap::Args)]
pub struct QuotaSetArguments {
    /// The prefix; "" for all keys. End it with its separator: /a also covers /ab.
    prefix: OsString,
    #[command(flatten)]
    limits: QuotaLimitArguments,
}

/// Runs the command.
pub async fn run(command: &QuotaCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    execute(command, cluster)
        .await
        .map_err(|error| explain(error, "quota"))
}

async fn execute(command: &QuotaCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    let bytes = |prefix: &OsString| Bytes::copy_from_slice(prefix.as_bytes());
    match command {
        QuotaCommand::Set(QuotaSetArguments { prefix, limits }) => {
            let status = merge(cluster, bytes(prefix), |quota| limits.merge_into(quota)).await?;
            Ok(render::quotas(&[status]))
        }
        QuotaCommand::List => Ok(render::quotas(&Vec::from_iter(
            list(cluster).await?.into_values(),
        ))),
        QuotaCommand::Delete { prefix } => {
            delete(cluster, bytes(prefix)).await?;
            Ok(render::deleted(prefix.as_bytes()))
        }
        QuotaCommand::Preset { prefix, .. } => {
            let prefix = match &**prefix {
                "auto" => choose_prefix(find_prefixes(cluster).await?, "--prefix")?,
                given => given.to_owned(),
            };
            let mut statuses = Vec::new();
            for preset in quota_preset::kubernetes(&prefix) {
                let limits = QuotaLimitArguments::of(&preset);
                statuses.push(merge(cluster, preset.prefix, |quota| limits.fill_in(quota)).await?);
            }
            Ok(render::quotas(&statuses))
        }
        QuotaCommand::Apply { file, prune } => apply(cluster, read_file(file)?, *prune).await,
    }
}

/// Changes some limits of a quota, and starts over if another client has changed the quota meanwhile.
async fn merge(
    cluster: &Cluster,
    prefix: Bytes,
    change: impl Fn(Quota) -> Quota,
) -> Result<QuotaStatus, CommandError> {
    let mut current = get(cluster, &prefix).await?;
    let unlimited = message!(Quota { prefix });
    for _ in 0..CONFLICTS_MAX {
        let before = current
            .as_ref()
            .and_then(|status| status.quota.as_ref())
            .unwrap_or(&unlimited)
            .clone();
        let quota = change(before.clone());
        // An exceeded quota is written even if it is unchanged, because that grants another allowance.
        current.take_if(|status| quota.bytes.is_some_and(|limit| status.used_bytes > limit));
        let response = set(cluster, quota, current, Some(before)).await?;
        if !response.conflict {
            return Ok(response.status.unwrap_or_default());
        }
        current = response.status;
    }
    Err(CommandError::failed(
        "other clients keep changing the quota; try again",
    ))
}

/// Replaces the declared quotas. It runs right after an installation or upgrade, so it waits for the cluster version.
async fn apply(
    cluster: &Cluster,
    declared: BTreeMap<Bytes, Quota>,
    prune: bool,
) -> Result<Report, CommandError> {
    let deadline = Instant::now() + cluster.timeout();
    loop {
        match apply_once(cluster, &declared, prune).await {
            Err(CommandError::Refused {
                code: Code::FailedPrecondition | Code::Unimplemented,
                ..
            }) if Instant::now() + VERSION_PAUSE < deadline => tokio::time::sleep(VERSION_PAUSE).await,
            applied => return applied,
        }
    }
}

async fn apply_once(
    cluster: &Cluster,
    declared: &BTreeMap<Bytes, Quota>,
    prune: bool,
) -> Result<Report, CommandError> {
    let mut existing = list(cluster).await?;
    let mut statuses = Vec::new();
    for (prefix, quota) in declared {
        statuses.extend(
            set(cluster, quota.clone(), existing.remove(prefix), None)
                .await?
                .status,
        );
    }
    let pruned = Vec::from_iter(existing.into_keys().filter(|_| prune));
    for prefix in &pruned {
        delete(cluster, prefix.clone()).await?;
    }
    Ok(render::applied(&statuses, &pruned))
}

fn read_file(path: &Path) -> Result<BTreeMap<Bytes, Quota>, CommandError> {
    let is_input = path == Path::new("-");
    let source = if is_input {
        "standard input".into()
    } else {
        path.to_string_lossy()
    };
    let invalid = |reason: String| CommandError::usage(format!("cannot read quotas from {source}: {reason}"));
    let content = read_input(path, FILE_BYTES_MAX).map_err(|error| invalid(error.to_string()))?;
    file::parse(&content).map_err(invalid)
}

pub(crate) async fn list(cluster: &Cluster) -> Result<BTreeMap<Bytes, QuotaStatus>, CommandError> {
    let response = cluster.ask(
        RetryPolicy::Freely,
        QuotaListRequest::default(),
        QuotasClient::list,
    );
    let statuses = response.await?.into_inner().quotas.into_iter();
    Ok(statuses
        .filter_map(|status| Some((status.quota.as_ref()?.prefix.clone(), status)))
        .collect())
}

async fn get(cluster: &Cluster, prefix: &[u8]) -> Result<Option<QuotaStatus>, CommandError> {
    let selected = &MetadataValue::from_bytes(&prefix[..prefix.len().min(PREFIX_BYTES_MAX)]);
    let response = cluster.call(RetryPolicy::Freely, |connection| async move {
        let mut request = request(QuotaListRequest::default());
        request.metadata_mut().insert_bin(QUOTA_PREFIX, selected.clone());
        QuotasClient::on(connection).list(request).await
    });
    // Earlier releases return all quotas.
    let mut statuses = response.await?.into_inner().quotas.into_iter();
    Ok(statuses.find(|status| status.quota.as_ref().is_some_and(|quota| quota.prefix == prefix)))
}

/// Sets a quota, unless `current` already contains an identical one.
async fn set(
    cluster: &Cluster,
    quota: Quota,
    current: Option<QuotaStatus>,
    expected: Option<Quota>,
) -> Result<QuotaSetResponse, CommandError> {
    let quota = Some(quota);
    if current.as_ref().is_some_and(|current| current.quota == quota) {
        return Ok(message!(QuotaSetResponse { status: current }));
    }
    let request = message!(QuotaSetRequest { quota, expected });
    let response = cluster.ask(RetryPolicy::OnlyIfNotCarriedOut, request, QuotasClient::set);
    Ok(response.await?.into_inner())
}

async fn delete(cluster: &Cluster, prefix: Bytes) -> Result<(), CommandError> {
    let request = message!(QuotaDeleteRequest { prefix });
    let response = cluster.ask(RetryPolicy::OnlyIfNotCarriedOut, request, QuotasClient::delete);
    response.await.map(drop)
}
