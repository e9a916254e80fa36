//! Executes transactions: evaluates compares, checks the chosen branches, runs the operations.
//!
//! All compares, including those of nested transactions, are evaluated on the state before the transaction. The chosen
//! branches are validated before the first write. An `TxnExecutor` performs the puts and deletes.

use crate::bounds::KeyBounds;
use crate::outcome::{CommandResponse, OpResult, RangeResult, Refusal, TxnResult};
use crate::read;
use crate::record::{KEY_BYTES_MAX, Record};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{
    Compare, CompareResult, CompareTarget, DeleteRange, LeaseId, Operation, OperationKind, Put, Range,
    Revision, Txn,
};
use std::cmp::Ordering;

/// Maximum transaction nesting depth. etcd's operation limit allows 128, and the request decoder allows about 50.
pub const NESTING_MAX: usize = 128;

/// Returns true if no branch writes at any depth, in which case [`View::read_txn`] can bypass the log.
pub fn is_read_only(txn: &Txn) -> bool {
    let reads = |operation: &Operation| match &operation.kind {
        Some(OperationKind::Put(_) | OperationKind::DeleteRange(_)) => false,
        Some(OperationKind::Txn(nested)) => is_read_only(nested),
        Some(OperationKind::Range(_)) | None => true,
    };
    txn.success.iter().all(reads) && txn.failure.iter().all(reads)
}

/// Executes individual operations.
pub(crate) trait TxnExecutor {
    /// Returns the revision for the next response header.
    fn revision(&self) -> Revision;
    fn range(&self, range: &Range) -> Result<RangeResult, Refusal>;
    fn put(&mut self, put: &Put) -> Result<CommandResponse, Refusal>;
    fn delete(&mut self, delete: &DeleteRange) -> Result<CommandResponse, Refusal>;
}

/// The compare result of each executed transaction, in depth-first order.
#[derive(Debug, Default)]
pub(crate) struct BranchPath {
    taken: Vec<bool>,
}

/// Chooses every branch, and rejects invalid operations in the chosen ones.
pub(crate) fn decide(view: &View, txn: &Txn) -> Result<BranchPath, Refusal> {
    let mut path = BranchPath::default();
    choose(view, txn, 0, &mut path)?;
    visit(txn, &path, &mut check_form)?;
    // The order does not decide whether the transaction is rejected, only with which error: that of the first operation, as in etcd.
    visit(txn, &path, &mut |operation| match operation {
        OperationKind::Put(put) => check_put_in_txn(view, put),
        OperationKind::Range(range) => read::in_transaction(view, range.revision).map(|_| ()),
        OperationKind::DeleteRange(_) | OperationKind::Txn(_) => Ok(()),
    })?;
    Ok(path)
}

fn choose(view: &View, txn: &Txn, depth: usize, path: &mut BranchPath) -> Result<(), Refusal> {
    if depth > NESTING_MAX {
        return Err(Refusal::NestedTooDeeply);
    }
    if txn.compares.iter().any(|compare| compare.key.is_empty()) {
        return Err(Refusal::EmptyKey);
    }
    let holds = txn.compares.iter().try_fold(
        true,
        |all, compare| if all { holds(view, compare) } else { Ok(false) },
    )?;
    path.taken.push(holds);
    for operation in branch(txn, holds) {
        if let Some(OperationKind::Txn(nested)) = &operation.kind {
            choose(view, nested, depth + 1, path)?;
        }
    }
    Ok(())
}

fn branch(txn: &Txn, success: bool) -> &[Operation] {
    if success { &txn.success } else { &txn.failure }
}

/// Calls `see` with every operation of the chosen branches, in the order of execution.
fn visit(
    txn: &Txn,
    path: &BranchPath,
    see: &mut impl FnMut(&OperationKind) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    fn walk(
        txn: &Txn,
        taken: &mut impl Iterator<Item = bool>,
        see: &mut impl FnMut(&OperationKind) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let success = taken
            .next()
            .expect("every transaction on the way has been decided");
        for operation in branch(txn, success) {
            match operation.kind.as_ref().ok_or(Refusal::EmptyOperation)? {
                OperationKind::Txn(nested) => walk(nested, taken, see)?,
                kind => see(kind)?,
            }
        }
        Ok(())
    }
    walk(txn, &mut path.taken.iter().copied(), see)
}

/// Whether any operation of the chosen branches satisfies `wanted`.
pub(crate) fn any(txn: &Txn, path: &BranchPath, wanted: impl Fn(&OperationKind) -> bool) -> bool {
    let mut found = false;
    let seen = visit(txn, path, &mut |operation| {
        found |= wanted(operation);
        Ok(())
    });
    assert!(seen.is_ok(), "the form of the operations has been checked");
    found
}

fn check_form(operation: &OperationKind) -> Result<(), Refusal> {
    match operation {
        OperationKind::Range(range) => read::check(range),
        OperationKind::Put(put) => check_key(&put.key),
        OperationKind::DeleteRange(delete) => check_key(&delete.key),
        OperationKind::Txn(_) => Ok(()),
    }
}

/// Checks that a key can be written.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Refusal> {
    match key.len() {
        0 => Err(Refusal::EmptyKey),
        len if len > KEY_BYTES_MAX => Err(Refusal::KeyTooLong),
        _ => Ok(()),
    }
}

/// Checks that the key exists if the put reuses its value or lease.
pub(crate) fn check_kept(view: &View, put: &Put) -> Result<(), Refusal> {
    let keeps = put.ignore_value || put.ignore_lease;
    if keeps && view.newest(&put.key).is_none() {
        Err(Refusal::KeyNotFound)
    } else {
        Ok(())
    }
}

/// Checks that the put's lease, if any, exists.
pub(crate) fn check_lease(view: &View, put: &Put) -> Result<(), Refusal> {
    if put.lease == 0 || view.leases.contains(LeaseId(put.lease)) {
        Ok(())
    } else {
        Err(Refusal::LeaseNotFound)
    }
}

/// Validates a put in a transaction, checking the lease before the key.
fn check_put_in_txn(view: &View, put: &Put) -> Result<(), Refusal> {
    if !Mutant::TxnIgnoresLease.is_planted() {
        check_lease(view, put)?;
    }
    check_kept(view, put)
}

/// Executes the chosen branches.
///
/// # Errors
/// Only errors that [`decide`] cannot find: a write on a read-only executor, an unreadable value, or a put that keeps
/// the value of a key which the transaction itself has deleted. Some operations may already have been executed.
pub(crate) fn execute(
    txn: &Txn,
    path: &BranchPath,
    executor: &mut impl TxnExecutor,
) -> Result<TxnResult, Refusal> {
    execute_next(txn, &mut path.taken.iter().copied(), executor)
}

fn execute_next(
    txn: &Txn,
    taken: &mut impl Iterator<Item = bool>,
    executor: &mut impl TxnExecutor,
) -> Result<TxnResult, Refusal> {
    let succeeded = taken
        .next()
        .expect("every transaction on the way has been decided");
    let mut responses = Vec::with_capacity(branch(txn, succeeded).len());
    for operation in branch(txn, succeeded) {
        let answer = match operation.kind.as_ref().ok_or(Refusal::EmptyOperation)? {
            OperationKind::Range(range) => CommandResponse::Range(executor.range(range)?),
            OperationKind::Put(put) => executor.put(put)?,
            OperationKind::DeleteRange(delete) => executor.delete(delete)?,
            OperationKind::Txn(nested) => CommandResponse::Txn(execute_next(nested, taken, executor)?),
        };
        let nested = matches!(answer, CommandResponse::Txn(_));
        let revision = if nested { Revision(0) } else { executor.revision() };
        responses.push(OpResult { revision, answer });
    }
    Ok(TxnResult { succeeded, responses })
}

/// Executes a read-only transaction.
pub(crate) fn read(view: &View, txn: &Txn) -> Result<TxnResult, Refusal> {
    let path = decide(view, txn)?;
    execute(txn, &path, &mut ReadOnlyExecutor { view })
}

struct ReadOnlyExecutor<'a> {
    view: &'a View,
}

impl TxnExecutor for ReadOnlyExecutor<'_> {
    fn revision(&self) -> Revision {
        self.view.revision
    }

    fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        let at = read::in_transaction(self.view, range.revision)?;
        read::range(self.view, range, at)
    }

    fn put(&mut self, _: &Put) -> Result<CommandResponse, Refusal> {
        Err(Refusal::NotReadOnly)
    }

    fn delete(&mut self, _: &DeleteRange) -> Result<CommandResponse, Refusal> {
        Err(Refusal::NotReadOnly)
    }
}

/// Evaluates a compare, which must hold for every key in its range. An empty range is treated as a missing key.
fn holds(view: &View, compare: &Compare) -> Result<bool, Refusal> {
    let bounds = KeyBounds::new(&compare.key, &compare.range_end);
    let mut records = view.index.seen(bounds, None).peekable();
    if records.peek().is_none() {
        return Ok(holds_for(compare, None));
    }
    for mut record in records {
        if matches!(compare.target, Some(CompareTarget::Value(_))) {
            record = match view.load(record) {
                Err(_) if Mutant::UnreadableDiffers.is_planted() => return Ok(false),
                loaded => loaded?,
            };
        }
        if !holds_for(compare, Some(&record)) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn holds_for(compare: &Compare, record: Option<&Record>) -> bool {
    let present = |number: fn(&Record) -> i64| record.map_or(0, number);
    let found = match &compare.target {
        Some(CompareTarget::Version(expected)) => present(Record::version).cmp(expected),
        Some(CompareTarget::CreateRevision(expected)) => {
            present(|record| record.create_revision().0).cmp(expected)
        }
        Some(CompareTarget::ModRevision(expected)) => present(|record| record.mod_revision().0).cmp(expected),
        Some(CompareTarget::Lease(expected)) => present(|record| record.lease().0).cmp(expected),
        Some(CompareTarget::Value(expected)) => match record {
            Some(record) => record.value().cmp(expected),
            // A missing key has no value to compare with.
            None => return false,
        },
        None => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => found.is_eq(),
        Ok(CompareResult::NotEqual) => found.is_ne(),
        Ok(CompareResult::Greater) => found.is_gt(),
        Ok(CompareResult::Less) => found.is_lt(),
        // As in etcd, where the switch falls through to true.
        Err(_) => true,
    }
}
