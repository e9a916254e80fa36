//! Moves data from etcd or kine into an empty cluster, preserving revisions: `almadia migrate`.
//!
//! The command is stateless, and resumes from the target's revision. See `docs/internals/migration.md` for the design.

pub(crate) mod command;
mod comparison;
mod copy;
mod cut_over;
mod kine;
mod mirror;
mod source;
mod target;
pub mod verify;

pub use crate::released::migrate::{MigrateArguments, run};

use std::time::Duration;

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use almadia_store::Alarm;
use bytes::Bytes;
use serde_json::json;

use self::mirror::Mirror;
use self::source::MigrationSource;
use self::target::MigrationTarget;
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::interrupt::Interrupt;
use crate::output::{Report, tell};

/// The longest tolerated outage and the per-member timeout, once both clusters have responded.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const ATTEMPT_MAX: Duration = Duration::from_secs(15);

/// Delay before retrying with a new snapshot.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The lowest key, which as a range end means unbounded.
const UNBOUNDED: Bytes = Bytes::from_static(b"\0");

/// Why an attempt has ended without a cut-over.
enum MigrationError {
    /// The attempt must be retried with a newer snapshot, for the given reason.
    Outdated(String),
    Interrupted,
    Failed(CommandError),
}

impl From<CommandError> for MigrationError {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

/// Rewrites the error for the source, because the default advice refers to the target's flags.
fn unreachable_source(error: CommandError) -> CommandError {
    match error {
        CommandError::Unreachable { endpoints, reason } => CommandError::failed(format!(
            "cannot reach etcd or kine at {endpoints}: {}; check --from and --from-cacert",
            reason.replace(" --cacert", " --from-cacert")
        )),
        error => error,
    }
}

async fn from_etcd(
    cuts_over: bool,
    source: MigrationSource,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    if cuts_over && source.is_unused().await? && current_header(cluster).await?.cluster_id != source.id() {
        return Err(CommandError::failed(
            "the cluster at --from is empty: it has never had a key, and has no leases or users; nothing was \
             changed. Check --from, and that etcd was started with the right --data-dir",
        ));
    }
    // Listed before this importer begins: each belongs to an importer that can no longer finish afterwards.
    let mut alarms = source.cut_over_alarms().await?;
    let mut target = MigrationTarget::begin(cluster, source.id()).await?;
    alarms.retain(|alarm| target.owns(*alarm));
    if target.is_finished() && alarms.is_empty() {
        return Err(CommandError::failed(
            "the cut-over to this cluster has already completed, but etcd accepts writes again, so their data \
             may differ; migrate into a new, empty cluster",
        ));
    }
    if target.is_finished() {
        return finished(&target, None).await;
    }
    let migrated = resume(cuts_over, &source, &mut target, alarms).await;
    migrated.inspect_err(|error| target.explain_reopening(error))
}

/// Clears the `alarms` of earlier importers, and repeats attempts until one cuts over, fails or is interrupted.
async fn resume(
    cuts_over: bool,
    source: &MigrationSource,
    target: &mut MigrationTarget,
    alarms: Vec<Alarm>,
) -> Result<Report, CommandError> {
    for alarm in alarms {
        source.allow_writes(alarm).await?;
        tell("almadia: an earlier cut-over did not finish; etcd accepts writes again");
    }
    // Only an Almadia cluster serves this request.
    if crate::quota::list(source.cluster())
        .await
        .is_ok_and(|quotas| !quotas.is_empty())
    {
        tell(
            "almadia: the source has quotas, which are not copied; set them on the new cluster after the cut-over",
        );
    }
    let mut interrupt = Interrupt::new()?;
    loop {
        match attempt(source, target, cuts_over, &mut interrupt).await {
            Ok(pause) => return finished(target, Some(pause)).await,
            Err(MigrationError::Failed(error)) => return Err(error),
            Err(MigrationError::Outdated(reason)) => {
                tell(format_args!("almadia: {reason}; resuming from a newer snapshot"))
            }
            Err(MigrationError::Interrupted) => {
                let revision = target.revision();
                let text = format!(
                    "stopped at revision {revision}; etcd is still serving. Run the command again to resume"
                );
                return match cuts_over {
                    true => Err(CommandError::failed(text)),
                    false => Ok(Report::new(
                        text + "\n",
                        json!({ "cut_over": false, "revision": revision }),
                    )),
                };
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Makes one migration attempt, and returns the duration of the write pause.
async fn attempt(
    source: &MigrationSource,
    target: &mut MigrationTarget,
    cuts_over: bool,
    interrupt: &mut Interrupt,
) -> Result<Duration, MigrationError> {
    let (auth, changes) = interruptible(interrupt, copy::copy_snapshot(source, target)).await?;
    let mut mirror = Mirror::new(source, target, changes);
    if !cuts_over {
        match interruptible(interrupt, mirror.follow()).await? {}
    }
    cut_over::cut_over(mirror, &auth, interrupt).await
}

async fn interruptible<T>(
    interrupt: &mut Interrupt,
    work: impl Future<Output = Result<T, MigrationError>>,
) -> Result<T, MigrationError> {
    tokio::select! {
        done = work => done,
        _ = interrupt.wait() => Err(MigrationError::Interrupted),
    }
}

async fn finished(target: &MigrationTarget, pause: Option<Duration>) -> Result<Report, CommandError> {
    let (revision, keys) = (target.revision(), target.count().await?);
    let urls = target.urls();
    let outcome = match pause {
        Some(pause) => format!(
            "cut over at revision {revision}: {keys} keys, identical in both clusters; writes paused for {:.2} s",
            pause.as_secs_f64()
        ),
        None => format!(
            "the cut-over has already completed; the cluster is at revision {revision} with {keys} keys"
        ),
    };
    let text = format!(
        "{outcome}\npoint every client at {} now (kube-apiserver: --etcd-servers), and stop etcd:\netcd \
         rejects writes with a CORRUPT alarm, but still serves reads and renews leases\n",
        urls.join(",")
    );
    let pause_seconds = pause.map(|pause| pause.as_secs_f64());
    Ok(Report::new(
        text,
        json!({ "cut_over": true, "revision": revision, "keys": keys, "pause_seconds": pause_seconds, "endpoints": urls }),
    ))
}

fn patient(cluster: &Cluster) -> Cluster {
    cluster.again().reporting_outages().with_attempt_max(
        ATTEMPT_MAX.max(cluster.timeout()),
        OUTAGE_MAX.max(cluster.timeout()),
    )
}

fn between(key: Bytes, range_end: Bytes) -> RangeRequest {
    RangeRequest {
        key,
        range_end,
        ..RangeRequest::default()
    }
}

async fn range(cluster: &Cluster, request: RangeRequest) -> Result<RangeResponse, CommandError> {
    Ok(cluster
        .ask(RetryPolicy::Freely, request, KvClient::range)
        .await?
        .into_inner())
}

/// Returns the header of a linearizable read. The responding member has applied all changes up to its revision.
async fn current_header(cluster: &Cluster) -> Result<ResponseHeader, CommandError> {
    let request = RangeRequest {
        count_only: true,
        ..between(UNBOUNDED, Bytes::new())
    };
    Ok(range(cluster, request).await?.header.unwrap_or_default())
}
