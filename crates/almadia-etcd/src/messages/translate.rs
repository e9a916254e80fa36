//! Translates etcd's requests into commands and reads.
//!
//! These are pure functions, and expect requests that have passed [`crate::messages::check`].

use crate::proto::{almadia_v1, etcdserverpb as pb};
use almadia_command::{
    Compact, Compare, CompareTarget, DeleteRange, Operation, OperationKind, Put, Quota, Range, Txn,
};
use almadia_proto::message;

/// Converts a quota to its log representation.
pub(crate) fn quota(quota: &almadia_v1::Quota) -> Quota {
    message!(Quota {
        prefix: quota.prefix.clone(),
        bytes: quota.bytes,
        keys: quota.keys,
        priority: quota.priority,
        writes_per_second: quota.writes_per_second,
    })
}

/// Converts a range request, ignoring its consistency level.
pub fn range(request: pb::RangeRequest) -> Range {
    Range {
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        sort_order: request.sort_order,
        sort_target: request.sort_target,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

/// Converts a put request.
pub fn put(request: pb::PutRequest) -> Put {
    Put {
        key: request.key,
        value: request.value,
        lease: request.lease,
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

/// Converts a delete request.
pub fn delete_range(request: pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange {
        key: request.key,
        range_end: request.range_end,
        prev_kv: request.prev_kv,
    }
}

/// Converts a compaction request.
pub fn compact(request: &pb::CompactionRequest) -> Compact {
    Compact {
        revision: request.revision,
        physical: request.physical,
    }
}

/// Converts a transaction recursively.
pub fn txn(request: pb::TxnRequest) -> Txn {
    Txn {
        compares: request.compare.into_iter().map(compare).collect(),
        success: request.success.into_iter().map(operation).collect(),
        failure: request.failure.into_iter().map(operation).collect(),
    }
}

fn operation(operation: pb::RequestOp) -> Operation {
    use pb::request_op::Request;
    let kind = operation.request.map(|request| match request {
        Request::RequestRange(request) => OperationKind::Range(range(request)),
        Request::RequestPut(request) => OperationKind::Put(put(request)),
        Request::RequestDeleteRange(request) => OperationKind::DeleteRange(delete_range(request)),
        Request::RequestTxn(request) => OperationKind::Txn(txn(request)),
    });
    Operation { kind }
}

fn compare(mut compare: pb::Compare) -> Compare {
    let target = compare_target(compare.target, compare.target_union.take());
    Compare {
        result: compare.result,
        key: compare.key,
        range_end: compare.range_end,
        target,
    }
}

/// Converts a compare target. An operand that does not match the target is treated as 0 or as the empty value. An
/// unknown target yields `None`, for which the store compares 0 with 0.
fn compare_target(target: i32, union: Option<pb::compare::TargetUnion>) -> Option<CompareTarget> {
    use pb::compare::{CompareTarget as Target, TargetUnion};
    Some(match Target::try_from(target).ok()? {
        Target::Version => CompareTarget::Version(match union {
            Some(TargetUnion::Version(version)) => version,
            _ => 0,
        }),
        Target::Create => CompareTarget::CreateRevision(match union {
            Some(TargetUnion::CreateRevision(revision)) => revision,
            _ => 0,
        }),
        Target::Mod => CompareTarget::ModRevision(match union {
            Some(TargetUnion::ModRevision(revision)) => revision,
            _ => 0,
        }),
        Target::Value => CompareTarget::Value(match union {
            Some(TargetUnion::Value(value)) => value,
            _ => bytes::Bytes::new(),
        }),
        Target::Lease => CompareTarget::Lease(match union {
            Some(TargetUnion::Lease(lease)) => lease,
            _ => 0,
        }),
    })
}

/// Returns whether a read-only transaction may be served from stale state, which requires all its reads to be
/// serializable. etcd also treats a compare-only transaction as serializable, so a lagging member can wrongly confirm
/// that a client still holds a lock. Here it is linearizable, as a nested transaction is in etcd.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    use pb::request_op::Request;
    let may_be_old = |operation: &pb::RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => range.serializable,
        _ => false,
    };
    let mut operations = request.success.iter().chain(&request.failure).peekable();
    operations.peek().is_some() && operations.all(may_be_old)
}
