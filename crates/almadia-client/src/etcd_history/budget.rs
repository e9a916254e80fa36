//! Decides whether etcd can replay a part of its history without harm.
//!
//! For every 1,000 revisions that etcd sends to a watcher that is behind, it decodes all later revisions of all keys,
//! and blocks writes meanwhile (`syncWatchers` in its `mvcc` package). No call reports their size beforehand.

use almadia_proto::almadia_v1::ClusterRequest;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::internal::ServerError;
use prost::Message;
use tonic::Code;

use super::{RevisionWatch, current_header, read_at, status};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::key_range::{KeyRange, prefix_range};

/// The revisions that etcd sends in one pass.
pub(super) const REPLAY_REVISIONS_MAX: i64 = 1000;
/// The size of a replay. etcd's memory grows by about five times as much.
const REPLAY_BYTES_MAX: usize = 8 << 20;
/// The revisions of unknown size that one watch may add to those already measured.
const UNMEASURED_REVISIONS_MAX: i64 = 50;

/// The variable with the number of revisions that etcd may replay regardless of the budget.
const OVERRIDE_VARIABLE: &str = "ALMADIA_ETCD_REPLAY_MAX";

/// A part of the history that exceeds the budget.
pub(super) struct LongHistory {
    pub revision_count: i64,
    /// The size of a snapshot, or 0 if it is unknown.
    pub database_bytes: u64,
    /// Whether the whole database is within the budget's size, so that a replay is tolerable as a last resort.
    pub is_small: bool,
}

/// Tells etcd from any release of Almadia.
pub async fn is_etcd(cluster: &Cluster) -> Result<bool, CommandError> {
    match cluster
        .ask(
            RetryPolicy::Freely,
            ClusterRequest::default(),
            AdminClient::cluster,
        )
        .await
    {
        Err(CommandError::Refused { code, .. }) => Ok(code == Code::Unimplemented),
        outcome => outcome.map(|_| false),
    }
}

/// Returns `None` if a watch may start at the revision `first`.
pub(super) async fn assess(
    cluster: &Cluster,
    keys: &KeyRange,
    first: i64,
) -> Result<Option<LongHistory>, CommandError> {
    let head = match read_at(cluster, keys.key.clone(), first).await {
        // etcd replays nothing from a compacted or a future revision.
        Err(error) if error.is_refused(Code::OutOfRange) => return Ok(None),
        header => header?.revision,
    };
    let revision_count = head.saturating_sub(first);
    if revision_count <= UNMEASURED_REVISIONS_MAX.max(chosen_revisions_max()?) || !is_etcd(cluster).await? {
        return Ok(None);
    }
    let status = status(cluster).await?;
    let is_small = status
        .as_ref()
        .is_some_and(|status| status.db_size_in_use <= REPLAY_BYTES_MAX as i64);
    let is_short =
        revision_count <= REPLAY_REVISIONS_MAX && (is_small || is_replay_small(cluster, first).await?);
    Ok((!is_short).then(|| LongHistory {
        revision_count,
        database_bytes: status.map_or(0, |status| status.db_size.unsigned_abs()),
        is_small,
    }))
}

impl LongHistory {
    /// The error for a history that cannot be read from a snapshot either.
    pub(super) fn refusal(&self, cause: CommandError) -> CommandError {
        let cause = match cause {
            // etcd 3.5 denies a snapshot with the code Unknown.
            CommandError::Refused { message, .. } if ServerError::PermissionDenied.matches(&message) => {
                "it requires the root role".to_owned()
            }
            cause => cause.to_string(),
        };
        CommandError::failed(format!(
            "replaying the last {} revisions could stall etcd's writes, and no snapshot can be read instead: {cause}. To \
             replay them anyway, set {OVERRIDE_VARIABLE}={}",
            self.revision_count,
            self.revision_count.saturating_mul(2)
        ))
    }
}

/// Measures the history from `first` on, with watches that each begin a step earlier.
async fn is_replay_small(cluster: &Cluster, first: i64) -> Result<bool, CommandError> {
    let mut start = current_header(cluster).await?.revision - UNMEASURED_REVISIONS_MAX;
    while start > first {
        let mut watch = match RevisionWatch::open(cluster, &prefix_range(b""), start, false).await {
            // This user can neither measure the history nor read a snapshot, so the number of revisions decides.
            Err(error) if error.is_refused(Code::PermissionDenied) => break,
            watch => watch?,
        };
        // A busy etcd may add a second pass while it is measured.
        let (head, mut bytes) = (watch.head, 0);
        while watch.reached < head
            && let Ok(revisions) = watch.next_past().await?
        {
            bytes += revisions.iter().map(Message::encoded_len).sum::<usize>();
            if bytes > REPLAY_BYTES_MAX || head - first > 2 * REPLAY_REVISIONS_MAX {
                return Ok(false);
            }
        }
        start -= UNMEASURED_REVISIONS_MAX;
    }
    Ok(true)
}

fn chosen_revisions_max() -> Result<i64, CommandError> {
    let value = std::env::var_os(OVERRIDE_VARIABLE).unwrap_or_default();
    match value.to_string_lossy().trim() {
        "" => Ok(0),
        text => text.replace([',', '_'], "").parse().map_err(|_| {
            CommandError::usage(format!(
                "{OVERRIDE_VARIABLE} must be a number of revisions, such as 50000"
            ))
        }),
    }
}
