//! Writes a plan to the cluster in guarded transactions.
//!
//! Each key has a nested transaction with its own guard, so a conflict does not stop the other keys. A guarded write
//! cannot be applied twice, which makes it safe to repeat a request whose outcome is unknown.

use std::time::{Duration, Instant};

use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::internal::{QuotaGuard, WriteSize};
use almadia_client::login::Connection;
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::request_op::Request;
use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use almadia_proto::internal::{ServerError, status_cause};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;
use futures_util::future::join_all;

use super::spool::Spool;
use super::step::{ExpiredLeasePolicy, UndoAction, UndoStep};
use crate::history::diff::printable;
use crate::source::pager::is_rejected;

/// The limits of a batch, below the server's defaults of 128 operations and 1.5 MiB. A transaction that the server
/// rejects as too large is halved.
const BATCH_STEPS_MAX: usize = 120;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Delay between stages, so that controllers observe one stage's objects before the next is written.
const STAGE_PAUSE: Duration = Duration::from_millis(100);
/// Retry timeout for a request, long enough to outlast an election.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// Retry interval for rate-limited requests, and the maximum wait before the undo aborts.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(200);
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(300);

/// Returns a client that retries for long enough to survive an election.
pub(super) fn patient(cluster: &Cluster) -> Cluster {
    let timeout = cluster.timeout();
    cluster.again().with_attempt_max(timeout, timeout.max(RETRY_FOR))
}

/// Checks that the user is permitted to make every planned write, without writing anything.
pub(super) async fn check_permission(
    cluster: &Cluster,
    plan: &mut Spool<UndoStep>,
) -> Result<(), CommandError> {
    let mut batches = StepBatcher::new(plan)?;
    while let Some(mut batch) = batches.read()? {
        batch.retain(UndoStep::is_write);
        let mut pending = vec![&batch[..]];
        while let Some(steps) = pending.pop() {
            let Some(first) = steps.first() else { continue };
            // The cluster checks the permissions of both branches, and this condition never holds.
            let probe = TxnRequest {
                compare: vec![has_revision(&first.key, -1)],
                success: steps.iter().map(|step| write(step, Bytes::new())).collect(),
                failure: Vec::new(),
            };
            match send(cluster, probe).await {
                Ok(_) => {}
                Err(error) if steps.len() > 1 && (is_too_large(&error) || is_denied(&error)) => {
                    let (left, right) = steps.split_at(steps.len() / 2);
                    pending.extend([right, left]);
                }
                Err(error) if is_denied(&error) => {
                    return Err(CommandError::failed(format!(
                        "permission denied: undo needs write permission for {}{}; nothing was written",
                        printable(&first.key),
                        if first.lease == 0 {
                            ""
                        } else {
                            " and the other keys of its lease"
                        }
                    )));
                }
                Err(error) if is_too_large(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Applies the plan, and passes each step's result to `report` with the revision that wrote it, if any.
pub(super) async fn apply(
    cluster: &Cluster,
    quota: &mut QuotaGuard,
    plan: &mut Spool<UndoStep>,
    expired_leases: ExpiredLeasePolicy,
    report: &mut impl FnMut(&UndoStep, Option<i64>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let (mut batches, mut stage, mut pause) = (StepBatcher::new(plan)?, 0, Duration::ZERO);
    while let Some(batch) = batches.read()? {
        if std::mem::replace(&mut stage, batch[0].stage) != batch[0].stage {
            tokio::time::sleep(std::mem::take(&mut pause)).await;
        }
        let (writes, others): (Vec<_>, Vec<_>) = batch.into_iter().partition(UndoStep::is_write);
        others.iter().try_for_each(|step| report(step, None))?;
        pause = writes
            .iter()
            .map(|step| STAGE_PAUSE + Duration::from_millis(step.pause_ms))
            .fold(pause, Duration::max);
        let mut size = WriteSize::default();
        writes.iter().for_each(|step| size += step.size());
        quota.admit(size).await?;
        let groups = writes.chunk_by(|one, next| one.group == next.group);
        let outcomes = join_all(groups.map(|group| apply_group(cluster, group, expired_leases))).await;
        for (step, revision) in outcomes.iter().flat_map(|(results, _)| results) {
            report(step, *revision)?;
        }
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)?;
    }
    Ok(())
}

/// Applies the writes that reserve the addresses of Services. Returns whether their guards held.
pub(super) async fn reserve(cluster: &Cluster, steps: &[UndoStep]) -> Result<bool, CommandError> {
    let mut results = Vec::new();
    if !steps.is_empty()
        && let Err(error) = transact(cluster, steps, &mut results).await
    {
        // Without permission for these keys, the API server's next repair pass reserves the addresses.
        return if is_denied(&error) { Ok(true) } else { Err(error) };
    }
    Ok(results
        .iter()
        .all(|(step, _)| step.action() != UndoAction::Conflict))
}

/// The executed steps, each with the revision that wrote it.
type StepResults = Vec<(UndoStep, Option<i64>)>;

/// Applies the steps in order, in as few transactions as possible. On error, the results are partial.
async fn apply_group(
    cluster: &Cluster,
    steps: &[UndoStep],
    expired_leases: ExpiredLeasePolicy,
) -> (StepResults, Result<(), CommandError>) {
    let (mut pending, mut results) = (vec![steps.to_vec()], Vec::new());
    while let Some(mut steps) = pending.pop() {
        let Err(error) = transact(cluster, &steps, &mut results).await else {
            continue;
        };
        let is_lease_gone =
            is_rejected(&error, ServerError::LeaseNotFound) && steps.iter().any(|step| step.lease != 0);
        if !is_lease_gone && !is_too_large(&error) {
            return (results, Err(error));
        }
        let second_half = steps.split_off(steps.len() / 2);
        if !steps.is_empty() {
            pending.extend([second_half, steps]);
            continue;
        }
        for step in second_half {
            match is_lease_gone {
                true => match step.without_lease(expired_leases) {
                    detached if detached.is_write() => pending.push(vec![detached]),
                    skipped => results.push((skipped, None)),
                },
                false => {
                    let reason = "too large for a guarded write; raise the server's --max-request-bytes";
                    results.push((step.instead(UndoAction::Fail, reason), None));
                }
            }
        }
    }
    (results, Ok(()))
}

/// Applies the steps in one transaction.
pub(super) async fn transact(
    cluster: &Cluster,
    steps: &[UndoStep],
    results: &mut StepResults,
) -> Result<(), CommandError> {
    let guarded = |step: &UndoStep| {
        operation(Request::RequestTxn(TxnRequest {
            compare: vec![has_revision(&step.key, step.guard)],
            success: vec![write(step, step.value.clone())],
            failure: Vec::new(),
        }))
    };
    let response = send(cluster, unconditional(steps.iter().map(guarded))).await?;
    let revision = response.header.as_ref().map(|header| header.revision);
    let mut rejected = Vec::new();
    for (step, response) in steps.iter().zip(&response.responses) {
        match &response.response {
            Some(Response::ResponseTxn(nested)) if nested.succeeded => results.push((step.clone(), revision)),
            _ => rejected.push(step),
        }
    }
    if !rejected.is_empty() {
        let current = read(cluster, rejected.iter().map(|step| &step.key)).await?;
        let settle = |(step, current): (&UndoStep, Option<KeyValue>)| {
            (step.clone().after_failed_guard(current.as_ref()), None)
        };
        results.extend(rejected.into_iter().zip(current).map(settle));
    }
    Ok(())
}

/// Reads several keys in one request.
async fn read(
    cluster: &Cluster,
    keys: impl Iterator<Item = &Bytes>,
) -> Result<Vec<Option<KeyValue>>, CommandError> {
    let get = |key: &Bytes| {
        operation(Request::RequestRange(RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        }))
    };
    let responses = send(cluster, unconditional(keys.map(get))).await?.responses;
    let pairs = responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    });
    Ok(pairs.collect())
}

async fn send(cluster: &Cluster, request: TxnRequest) -> Result<TxnResponse, CommandError> {
    let deadline = Instant::now() + RATE_LIMIT_WAIT_MAX;
    let txn = async |client: &mut KvClient<Connection>, request: tonic::Request<TxnRequest>| match client
        .txn(request)
        .await
    {
        Err(status) if status_cause(&status) == FailureCause::RateLimited && Instant::now() < deadline => {
            Ok(tonic::Response::new(None))
        }
        outcome => Ok(outcome?.map(Some)),
    };
    loop {
        match cluster
            .ask(RetryPolicy::Freely, request.clone(), &txn)
            .await?
            .into_inner()
        {
            Some(response) => return Ok(response),
            None => tokio::time::sleep(RATE_LIMIT_PAUSE).await,
        }
    }
}

fn unconditional(operations: impl Iterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest {
        success: operations.collect(),
        ..TxnRequest::default()
    }
}

fn has_revision(key: &Bytes, mod_revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        range_end: Bytes::new(),
    }
}

fn write(step: &UndoStep, value: Bytes) -> RequestOp {
    let key = step.key.clone();
    operation(match step.action() {
        UndoAction::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        }),
        _ => Request::RequestPut(PutRequest {
            key,
            value,
            lease: step.lease,
            ..PutRequest::default()
        }),
    })
}

fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn is_too_large(error: &CommandError) -> bool {
    is_rejected(error, ServerError::TooLarge) || is_rejected(error, ServerError::TooManyOperations)
}

/// Whether the user lacks a permission.
pub(super) fn is_denied(error: &CommandError) -> bool {
    is_rejected(error, ServerError::PermissionDenied)
}

/// Splits a plan into single-stage batches, at group boundaries where possible.
struct StepBatcher<'a> {
    plan: &'a mut Spool<UndoStep>,
    /// Steps that were read and belong to the next batch.
    held: Vec<UndoStep>,
    /// Whether this is the first pass over the plan, which yields only the steps that free space.
    is_freeing: bool,
}

impl<'a> StepBatcher<'a> {
    fn new(plan: &'a mut Spool<UndoStep>) -> Result<Self, CommandError> {
        plan.seek(0)?;
        Ok(Self {
            plan,
            held: Vec::new(),
            is_freeing: true,
        })
    }

    fn next_step(&mut self) -> Result<Option<UndoStep>, CommandError> {
        loop {
            match self.plan.read()? {
                Some(step) if step.frees_space != self.is_freeing => {}
                None if self.is_freeing => {
                    self.is_freeing = false;
                    self.plan.seek(0)?;
                }
                step => return Ok(step),
            }
        }
    }

    fn read(&mut self) -> Result<Option<Vec<UndoStep>>, CommandError> {
        // A key appears in the guard and in the write.
        let size = |step: &UndoStep| 2 * step.key.len() + step.value.len();
        let mut batch = std::mem::take(&mut self.held);
        let mut bytes: usize = batch.iter().map(size).sum();
        while let Some(step) = self.next_step()? {
            bytes += size(&step);
            let is_full = batch.len() >= BATCH_STEPS_MAX || bytes > BATCH_BYTES_MAX;
            if batch
                .last()
                .is_some_and(|last| is_full || last.stage != step.stage)
            {
                let is_other =
                    |earlier: &UndoStep| (earlier.stage, earlier.group) != (step.stage, step.group);
                let cut = batch
                    .iter()
                    .rposition(is_other)
                    .map_or(batch.len(), |last| last + 1);
                self.held = batch.split_off(cut);
                self.held.push(step);
                break;
            }
            batch.push(step);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::super::spool::SpoolWriter;
    use super::*;

    /// The sizes of the batches for runs of (count, stage, group, value size).
    fn batch_sizes(runs: &[(usize, u32, u64, usize)]) -> Vec<usize> {
        let mut plan = SpoolWriter::new();
        for &(count, stage, group, bytes) in runs {
            let step = UndoStep {
                stage,
                group,
                value: vec![0; bytes].into(),
                ..UndoStep::default()
            };
            for _ in 0..count {
                plan.push(&step).unwrap();
            }
        }
        let mut plan = plan.finish().unwrap();
        let mut batches = StepBatcher::new(&mut plan).unwrap();
        std::iter::from_fn(|| batches.read().unwrap())
            .map(|batch| batch.len())
            .collect()
    }

    #[test]
    fn batches_respect_limits_and_keep_groups_together() {
        assert!(batch_sizes(&[]).is_empty());
        assert_eq!(batch_sizes(&[(250, 0, 0, 1)]), [120, 120, 10]);
        assert_eq!(
            batch_sizes(&[(3, 0, 0, 400_000), (2, 0, 0, 1_500_000)]),
            [2, 1, 1, 1]
        );
        assert_eq!(batch_sizes(&[(2, 0, 1, 1), (3, 1, 2, 1), (1, 1, 3, 1)]), [2, 4]);
        assert_eq!(batch_sizes(&[(100, 0, 1, 1), (30, 0, 2, 1)]), [100, 30]);
    }
}
