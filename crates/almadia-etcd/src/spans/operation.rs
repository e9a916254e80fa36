//! Selects the fields of a request that appear in its spans.
//!
//! No other code copies a part of a request into a span. The names are those of etcd 3.7.

use super::AttributeValue::{self, Flag, Number, Text};
use super::bounded_text;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::request_op::Request;
use std::any::Any;
use std::cell::Cell;

tokio::task_local! {
    /// Set only while a sampled request is polled.
    static DESCRIBED: Cell<Option<OperationSpan>>;
}

/// The name and attributes of the span that etcd creates for a request, as a child of the gRPC call's span.
#[derive(Debug)]
pub(super) struct OperationSpan {
    pub(super) name: &'static str,
    pub(super) attributes: Vec<(&'static str, AttributeValue)>,
}

/// Records the decoded request of a call, if the call is sampled.
#[inline]
pub(crate) fn describe(request: &dyn Any) {
    // An error means that the call is not sampled.
    let _ = DESCRIBED.try_with(|described| described.set(OperationSpan::of(request)));
}

/// Runs `poll`, and returns the operation that it passed to [`describe`], if any.
pub(super) fn capture<T>(poll: impl FnOnce() -> T) -> (T, Option<OperationSpan>) {
    DESCRIBED.sync_scope(Cell::new(None), || (poll(), DESCRIBED.with(Cell::take)))
}

impl OperationSpan {
    #[cold]
    fn of(request: &dyn Any) -> Option<Self> {
        let (name, attributes) = if let Some(range) = request.downcast_ref() {
            ("range", range_attributes(range))
        } else if let Some(put) = request.downcast_ref::<pb::PutRequest>() {
            ("put", vec![("key", key(&put.key))])
        } else if let Some(delete) = request.downcast_ref::<pb::DeleteRangeRequest>() {
            let (begin, end) = (key(&delete.key), key(&delete.range_end));
            ("delete_range", vec![("range_begin", begin), ("range_end", end)])
        } else if let Some(txn) = request.downcast_ref() {
            ("txn", txn_attributes(txn))
        } else if let Some(compact) = request.downcast_ref::<pb::CompactionRequest>() {
            let (is_physical, revision) = (Flag(compact.physical), Number(compact.revision));
            ("compact", vec![("is_physical", is_physical), ("rev", revision)])
        } else if let Some(grant) = request.downcast_ref::<pb::LeaseGrantRequest>() {
            let (id, ttl) = (Number(grant.id), Number(grant.ttl));
            ("lease_grant", vec![("id", id), ("ttl", ttl)])
        } else {
            let revoke = request.downcast_ref::<pb::LeaseRevokeRequest>()?;
            ("lease_revoke", vec![("id", Number(revoke.id))])
        };
        Some(Self { name, attributes })
    }
}

fn key(key: &[u8]) -> AttributeValue {
    Text(bounded_text(key).into())
}

fn range_attributes(range: &pb::RangeRequest) -> Vec<(&'static str, AttributeValue)> {
    vec![
        ("range_begin", key(&range.key)),
        ("range_end", key(&range.range_end)),
        ("rev", Number(range.revision)),
        ("limit", Number(range.limit)),
        ("count_only", Flag(range.count_only)),
        ("keys_only", Flag(range.keys_only)),
    ]
}

fn txn_attributes(txn: &pb::TxnRequest) -> Vec<(&'static str, AttributeValue)> {
    let success = || txn.success.iter().filter_map(|one| one.request.as_ref());
    let compared = txn.compare.first().map(|compare| &compare.key[..]);
    let first_key = success().find_map(|request| match request {
        Request::RequestRange(range) => Some(&range.key[..]),
        Request::RequestPut(put) => Some(&put.key[..]),
        Request::RequestDeleteRange(delete) => Some(&delete.key[..]),
        Request::RequestTxn(_) => None,
    });
    let first_type = success().next().map_or("", |request| match request {
        Request::RequestRange(_) => "range",
        Request::RequestPut(_) => "put",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    });
    let first_lease = success().find_map(|request| match request {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    vec![
        ("compare_first_key", key(compared.unwrap_or_default())),
        ("success_first_key", key(first_key.unwrap_or_default())),
        ("success_first_type", Text(first_type.into())),
        ("success_first_lease", Number(first_lease.unwrap_or(0))),
        ("compare_len", AttributeValue::count(txn.compare.len())),
        ("success_len", AttributeValue::count(txn.success.len())),
        ("failure_len", AttributeValue::count(txn.failure.len())),
        ("read_only", Flag(is_read_only(txn))),
    ]
}

/// Returns whether the transaction has no writes. The decoder's nesting limit bounds the recursion.
fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| match &operation.request {
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        Some(Request::RequestRange(_)) | None => true,
    })
}
