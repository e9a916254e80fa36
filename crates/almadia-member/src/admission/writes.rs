//! Derives a command's priority, rate limit charges and storage growth from its keys.
//!
//! Both branches of a transaction are counted, because the branch is chosen only at apply time.

use super::rate::RateCharge;
use almadia_command::{Kind, Operation, OperationKind, Priority, Put, Txn};
use almadia_store::{QuotaTable, View};
use bytes::Bytes;

/// Maximum growth of a small record that still counts as an overwrite, as timestamps and holder names vary in length.
const GROWTH_BYTES_MAX: u64 = 512;
const SMALL_RECORD_BYTES_MAX: u64 = 8 * 1024;

/// An operation within a command that is relevant to admission.
#[derive(Clone, Copy)]
enum AdmissionOp<'a> {
    Put(&'a Put),
    /// A deletion, with its first key.
    Delete(&'a [u8]),
    /// A read, compare or deletion of a range, whose cost is unbounded.
    Scan,
}

impl<'a> AdmissionOp<'a> {
    fn written_key(self) -> Option<&'a [u8]> {
        match self {
            Self::Put(put) => Some(&put.key),
            Self::Delete(key) => Some(key),
            Self::Scan => None,
        }
    }
}

/// Returns the lowest priority among the keys that a command may write, so that one high-priority key cannot elevate
/// the others. A command with a range, or without keys, never has high priority.
pub(super) fn priority(kind: &Kind, quotas: &QuotaTable) -> Priority {
    let mut lowest = None;
    visit(kind, &mut |step| {
        let priority = step
            .written_key()
            .map_or(Priority::Normal, |key| quotas.priority(key));
        if priority == Priority::Low || lowest.is_none_or(|lowest| lowest == Priority::High) {
            lowest = Some(priority);
        }
    });
    lowest.unwrap_or(Priority::Normal)
}

/// Returns the prefix that gives a command low priority, if any does.
pub(super) fn low_priority_prefix(kind: &Kind, quotas: &QuotaTable) -> Option<Bytes> {
    let mut prefix = None;
    visit(kind, &mut |step| {
        let key = step
            .written_key()
            .filter(|key| quotas.priority(key) == Priority::Low);
        if let Some(quota) = key.and_then(|key| quotas.covering(key).find(|quota| quota.priority.is_some())) {
            prefix = Some(quota.prefix.clone());
        }
    });
    prefix
}

/// Returns a command's charge for each rate-limited prefix: one write per put or deletion.
pub(super) fn rate_charges<'a>(kind: &Kind, quotas: &'a QuotaTable) -> Vec<RateCharge<'a>> {
    let mut charges = Vec::<RateCharge<'a>>::new();
    visit(kind, &mut |step| {
        for quota in step
            .written_key()
            .into_iter()
            .flat_map(|key| quotas.covering(key))
        {
            if let Some(writes_per_second) = quota.writes_per_second
                && charges.iter().all(|charge| *charge.prefix != quota.prefix)
            {
                let writes = match kind {
                    Kind::Txn(txn) => writes_of(txn, &quota.prefix),
                    _ => 1,
                };
                charges.push(RateCharge {
                    prefix: &quota.prefix,
                    writes_per_second,
                    writes,
                });
            }
        }
    });
    charges
}

/// Returns whether a command may create a key or enlarge a value.
pub(super) fn grows(kind: &Kind, view: &View) -> bool {
    let mut grows = false;
    visit(kind, &mut |step| {
        if let AdmissionOp::Put(put) = step {
            let bytes = (put.key.len() + put.value.len()) as u64;
            let allowed = |old: u64| old.max((old + GROWTH_BYTES_MAX).min(SMALL_RECORD_BYTES_MAX));
            grows |= view
                .live_bytes_of(&put.key)
                .is_none_or(|old| bytes > allowed(old));
        }
    });
    grows
}

/// Returns the number of writes to `prefix`, taking the maximum over both branches.
fn writes_of(txn: &Txn, prefix: &[u8]) -> u64 {
    let count = |operation: &Operation| match &operation.kind {
        Some(OperationKind::Put(put)) => u64::from(put.key.starts_with(prefix)),
        Some(OperationKind::DeleteRange(delete)) => u64::from(delete.key.starts_with(prefix)),
        Some(OperationKind::Txn(nested)) => writes_of(nested, prefix),
        Some(OperationKind::Range(_)) | None => 0,
    };
    let sum = |branch: &[Operation]| branch.iter().map(count).sum::<u64>();
    sum(&txn.success).max(sum(&txn.failure))
}

fn visit<'a>(kind: &'a Kind, visitor: &mut impl FnMut(AdmissionOp<'a>)) {
    match kind {
        Kind::Put(put) => visitor(AdmissionOp::Put(put)),
        Kind::DeleteRange(delete) => {
            visitor(AdmissionOp::Delete(&delete.key));
            visit_range(&delete.range_end, visitor);
        }
        Kind::Txn(txn) => visit_txn(txn, visitor),
        _ => {}
    }
}

fn visit_txn<'a>(txn: &'a Txn, visitor: &mut impl FnMut(AdmissionOp<'a>)) {
    for compare in &txn.compares {
        visit_range(&compare.range_end, visitor);
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.kind {
            Some(OperationKind::Put(put)) => visitor(AdmissionOp::Put(put)),
            Some(OperationKind::DeleteRange(delete)) => {
                visitor(AdmissionOp::Delete(&delete.key));
                visit_range(&delete.range_end, visitor);
            }
            Some(OperationKind::Range(range)) => visit_range(&range.range_end, visitor),
            Some(OperationKind::Txn(nested)) => visit_txn(nested, visitor),
            None => {}
        }
    }
}

fn visit_range<'a>(range_end: &[u8], visitor: &mut impl FnMut(AdmissionOp<'a>)) {
    if !range_end.is_empty() {
        visitor(AdmissionOp::Scan);
    }
}
