//! Validates requests, returning the same errors in the same order as etcd.
//!
//! These are pure functions of the message. Errors that depend on the data, such as a missing key or revision, come
//! from applying the command.

use crate::error::ApiError;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    range_request::{SortOrder, SortTarget},
    request_op,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum nesting depth of transactions; deeper ones fail with "too many operations". etcd's rule would allow 127, but
/// every member must be able to decode a command in the log, and the decoder protects its stack with a limit of 100
/// nested messages (two per transaction).
pub const NESTED_TXN_MAX: usize = 46;

/// Validates a range request.
///
/// # Errors
/// Fails for an empty key, then for an unknown sort order or target.
pub fn range(request: &RangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::EmptyKey);
    }
    let is_order = SortOrder::try_from(request.sort_order).is_ok();
    if !is_order || SortTarget::try_from(request.sort_target).is_err() {
        return Err(ApiError::InvalidSortOption);
    }
    Ok(())
}

/// Validates a put request.
///
/// # Errors
/// Fails for an empty key, then for a value with `ignore_value` or a lease with `ignore_lease`.
pub fn put(request: &PutRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(ApiError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(ApiError::LeaseProvided);
    }
    Ok(())
}

/// Validates a delete request.
///
/// # Errors
/// Fails for an empty key.
pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        Err(ApiError::EmptyKey)
    } else {
        Ok(())
    }
}

/// Validates a transaction, including both branches.
///
/// # Errors
/// Checks the number of operations, the compare keys, the success and then the failure operations (depth first), and
/// finally duplicate writes.
pub fn txn(request: &TxnRequest, operations_max: usize) -> Result<(), ApiError> {
    txn_operations(request, operations_max, NESTED_TXN_MAX)?;
    writes(&request.success)?;
    writes(&request.failure)?;
    Ok(())
}

/// The operation limit of a nested transaction is its parent's limit minus the length of the parent's longest list.
fn txn_operations(request: &TxnRequest, operations_max: usize, nested_max: usize) -> Result<(), ApiError> {
    let longest = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    if longest > operations_max {
        return Err(ApiError::TooManyOperations);
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(ApiError::EmptyKey);
    }
    for operation in request.success.iter().chain(&request.failure) {
        one_operation(operation, operations_max - longest, nested_max)?;
    }
    Ok(())
}

fn one_operation(operation: &RequestOp, operations_max: usize, nested_max: usize) -> Result<(), ApiError> {
    match &operation.request {
        Some(request_op::Request::RequestRange(request)) => range(request),
        Some(request_op::Request::RequestPut(request)) => put(request),
        Some(request_op::Request::RequestDeleteRange(request)) => delete_range(request),
        Some(request_op::Request::RequestTxn(_)) if nested_max == 0 => Err(ApiError::TooManyOperations),
        Some(request_op::Request::RequestTxn(request)) => {
            txn_operations(request, operations_max, nested_max - 1)
        }
        None => Err(ApiError::KeyNotFound),
    }
}

/// Keys that a list of operations writes, nested transactions included.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: DeletedIntervals<'a>,
}

/// Applies etcd's rule that a put conflicts with another put or a delete of the same key, including these quirks:
///
/// - `range_end` is taken literally, so an open-ended delete (one zero byte) covers nothing, like any inverted range;
/// - the two branches of one nested transaction may put the same key, but siblings are checked against both branches;
/// - puts of a nested transaction are checked against the deletes of this list and of *earlier* siblings only.
fn writes(operations: &[RequestOp]) -> Result<WriteSet<'_>, ApiError> {
    let mut found = WriteSet::default();
    for operation in operations {
        if let Some(request_op::Request::RequestDeleteRange(request)) = &operation.request {
            found.deletes.add(&request.key, &request.range_end);
        }
    }
    for operation in operations {
        if let Some(request_op::Request::RequestTxn(request)) = &operation.request {
            found.take_branches(writes(&request.success)?, writes(&request.failure)?)?;
        }
    }
    for operation in operations {
        if let Some(request_op::Request::RequestPut(request)) = &operation.request {
            found.add_put(&request.key)?;
        }
    }
    Ok(found)
}

impl<'a> WriteSet<'a> {
    fn add_put(&mut self, key: &'a Bytes) -> Result<(), ApiError> {
        if self.deletes.cover(key) || !self.puts.insert(key) {
            return Err(ApiError::DuplicateKey);
        }
        Ok(())
    }

    /// Merges the writes of both branches of a nested transaction.
    fn take_branches(&mut self, success: Self, failure: Self) -> Result<(), ApiError> {
        for &key in &success.puts {
            self.add_put(key)?;
        }
        for key in failure.puts {
            if self.deletes.cover(key) {
                return Err(ApiError::DuplicateKey);
            }
            if !self.puts.insert(key) && !success.puts.contains(key) {
                return Err(ApiError::DuplicateKey);
            }
        }
        self.deletes.merge(success.deletes);
        self.deletes.merge(failure.deletes);
        Ok(())
    }
}

/// The deleted keys as sorted, disjoint intervals. A malicious transaction can have 100,000 deletes, so lookups must
/// not be linear.
#[derive(Default)]
struct DeletedIntervals<'a> {
    ends: BTreeMap<&'a [u8], IntervalEnd<'a>>,
}

/// The end bound of an interval.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IntervalEnd<'a> {
    /// An inclusive bound.
    Including(&'a [u8]),
    /// An exclusive bound.
    Before(&'a [u8]),
}

impl IntervalEnd<'_> {
    fn covers(self, key: &[u8]) -> bool {
        match self {
            Self::Including(last) => key <= last,
            Self::Before(end) => key < end,
        }
    }

    /// Returns a sort key in which an inclusive bound directly follows the exclusive bound of the same key.
    fn rank(&self) -> (&[u8], bool) {
        match self {
            Self::Before(end) => (end, false),
            Self::Including(last) => (last, true),
        }
    }
}

impl<'a> DeletedIntervals<'a> {
    fn add(&mut self, key: &'a Bytes, range_end: &'a Bytes) {
        let end = if range_end.is_empty() {
            IntervalEnd::Including(key)
        } else {
            IntervalEnd::Before(range_end)
        };
        if end.covers(key) {
            self.add_span(key, end);
        }
    }

    fn cover(&self, key: &[u8]) -> bool {
        self.ends
            .range(..=key)
            .next_back()
            .is_some_and(|(_, end)| end.covers(key))
    }

    fn merge(&mut self, other: Self) {
        if self.ends.is_empty() {
            *self = other;
            return;
        }
        for (start, end) in other.ends {
            self.add_span(start, end);
        }
    }

    /// Adds an interval, merging it with any that it overlaps.
    fn add_span(&mut self, mut start: &'a [u8], mut end: IntervalEnd<'a>) {
        if let Some((&before, &its_end)) = self.ends.range(..=start).next_back()
            && its_end.covers(start)
        {
            start = before;
            if its_end.rank() > end.rank() {
                end = its_end;
            }
        }
        while let Some((&next, &its_end)) = self.ends.range(start..).next()
            && (next == start || end.covers(next))
        {
            if its_end.rank() > end.rank() {
                end = its_end;
            }
            self.ends.remove(next);
        }
        self.ends.insert(start, end);
    }
}

#[cfg(test)]
#[path = "check_tests.rs"]
mod tests;
