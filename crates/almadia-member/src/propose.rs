//! Takes a client's entry through validation, admission and the proposal queue.

use crate::fair_queue::ClientId;
use crate::member::{AppliedCommand, COMMAND_BYTES_MAX, Member};
use crate::request_error::RequestError;
use almadia_command::{Entry, Kind, OperationKind, Txn};
use almadia_store::Refusal;
use std::time::Duration;

/// Maximum time for which an entry is held back for a pending deletion, below etcdctl's timeout. It is then proposed anyway.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(4);

/// Proposes an entry through the leader and waits for its outcome, for `timeout` or else the request timeout. Leader
/// changes are transparent: the entry is applied at most once. Under overload, `client` gets its fair share. The member
/// sets the entry's time.
///
/// # Errors
/// [`RequestError`].
pub async fn propose(
    member: &Member,
    entry: Entry,
    client: ClientId,
    timeout: Option<Duration>,
) -> Result<AppliedCommand, RequestError> {
    if member.inner.quarantine.is_active() {
        return Err(RequestError::Corrupt);
    }
    let (proposals, kind) = (&member.inner.proposals, &entry.command.kind);
    let physical = matches!(kind, Some(Kind::Compact(compact)) if compact.physical);
    let bytes = entry.encode_bytes();
    // In the log, it would stop every follower at this entry.
    if bytes.len() > COMMAND_BYTES_MAX {
        return Err(RequestError::TooLarge);
    }
    // A transaction that is nested so deeply that its bytes cannot be decoded must never enter the log.
    if matches!(kind, Some(Kind::Txn(txn)) if is_nested(txn)) && Entry::decode_bytes(bytes.clone()).is_err() {
        return Err(RequestError::Malformed);
    }
    if member.view().overlaps_pending_deletion(&entry) {
        Box::pin(wait_for_deletion(member, &entry)).await;
    }
    let admission = proposals.admission();
    let count = |error: &RequestError| admission.count_rejection(error);
    let class = admission
        .admit(&entry.command, &member.view())
        .inspect_err(count)?;
    drop(entry);
    let mut applied = proposals
        .try_propose(&bytes, client, class, timeout.unwrap_or(member.request_limit()))
        .await
        .inspect_err(count)?;
    if matches!(applied.outcome.result, Err(Refusal::NoSpace)) {
        admission.count_refusal(&member.view());
    }
    if let Ok(answer) = &mut applied.outcome.result {
        // The command is applied, so an unreadable record must not look like a refusal.
        member
            .view()
            .load_answer(answer)
            .map_err(|_| RequestError::TimedOut)?;
    }
    if physical && applied.outcome.result.is_ok() {
        compaction_done(member).await;
    }
    Ok(applied)
}

fn is_nested(txn: &Txn) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| matches!(operation.kind, Some(OperationKind::Txn(_))))
}

/// Holds back an entry that overlaps a pending deletion, because in the log all other writes would wait with it.
pub(crate) async fn wait_for_deletion(member: &Member, entry: &Entry) {
    let started_at = tokio::time::Instant::now();
    while started_at.elapsed() < DELETION_WAIT_MAX && member.view().overlaps_pending_deletion(entry) {
        tokio::time::sleep(DELETION_WAIT_MAX / 200).await;
    }
}

async fn compaction_done(member: &Member) {
    let poll = Duration::from_millis(5);
    while member.view().compaction_pending() && !member.inner.proposals.is_closed() {
        tokio::time::sleep(poll).await;
    }
}
