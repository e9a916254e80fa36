//! Tests etcd's API semantics over a loopback socket and an in-memory store.
//!
//! Error codes and messages must match exactly.

mod backend_errors;
mod bursts;
mod client_quirks;
mod cluster;
mod compact;
mod connections;
mod delete_range;
mod faults;
mod flood;
mod half_close;
mod json_chunks;
mod limits;
mod malformed;
mod members;
mod memory_server;
mod nested;
mod probes;
mod put;
mod range;
mod resource_limits;
mod serving;
mod startup;
mod transport;
mod txn;

use crate::server::TestServer;
use almadia_etcd::ApiError;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::proto::mvccpb::KeyValue;
use bytes::Bytes;
use tonic::{Code, Response, Status};

/// Returns the code and message of a call that must have failed.
fn refusal<T: std::fmt::Debug>(answer: Result<Response<T>, Status>) -> (Code, String) {
    let status = answer.expect_err("this is refused");
    (status.code(), status.message().to_owned())
}

/// Returns the status code and message for an API error.
fn of(fault: ApiError) -> (Code, String) {
    let (code, text) = fault.code_and_text();
    (code, text.to_owned())
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put_request(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..Default::default()
    }
}

fn get_request(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: bytes(key),
        ..Default::default()
    }
}

fn range_request(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        ..Default::default()
    }
}

fn delete_request(key: &str, range_end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        ..Default::default()
    }
}

fn get_op(key: &str) -> pb::RequestOp {
    range_op(get_request(key))
}

fn range_op(request: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(pb::request_op::Request::RequestRange(request)),
    }
}

fn put_op(key: &str, value: &str) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put_request(key, value))),
    }
}

fn delete_op(key: &str, range_end: &str) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(pb::request_op::Request::RequestDeleteRange(delete_request(
            key, range_end,
        ))),
    }
}

fn txn_op(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(pb::request_op::Request::RequestTxn(txn_request(success, failure))),
    }
}

/// Returns a transaction without compares.
fn txn_request(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: vec![],
        success,
        failure,
    }
}

/// Builds an expected key-value pair.
fn pair(key: &str, value: &str, create: i64, modified: i64, version: i64) -> KeyValue {
    KeyValue {
        key: bytes(key),
        value: bytes(value),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

/// Returns the keys of a response, in order.
fn keys(pairs: &[KeyValue]) -> Vec<String> {
    pairs
        .iter()
        .map(|pair| String::from_utf8_lossy(&pair.key).into_owned())
        .collect()
}

impl TestServer {
    /// Puts and returns the new revision.
    async fn must_put(&mut self, key: &str, value: &str) -> i64 {
        let answer = self
            .kv
            .put(put_request(key, value))
            .await
            .expect("the put is well formed");
        answer
            .into_inner()
            .header
            .expect("a put's answer has a header")
            .revision
    }

    async fn must_get(&mut self, request: pb::RangeRequest) -> pb::RangeResponse {
        self.kv
            .range(request)
            .await
            .expect("the range is well formed")
            .into_inner()
    }

    async fn must_txn(&mut self, request: pb::TxnRequest) -> pb::TxnResponse {
        self.kv
            .txn(request)
            .await
            .expect("the transaction is well formed")
            .into_inner()
    }

    /// Returns the store's current revision.
    async fn revision(&mut self) -> i64 {
        self.must_get(get_request("?"))
            .await
            .header
            .expect("a range's answer has a header")
            .revision
    }
}
