//! Tests the limits on the size of one request.

use super::*;
use almadia_etcd::Config;
use almadia_etcd::check::NESTED_TXN_MAX;
use prost::Message;

/// etcd's default.
const REQUEST_BYTES_MAX: usize = 1_572_864;

#[tokio::test]
async fn txn_rejects_more_than_128_operations_per_list() {
    let mut server = TestServer::new().await;
    let expected = (
        Code::InvalidArgument,
        "etcdserver: too many operations in txn request".to_owned(),
    );
    let compare = pb::Compare {
        key: bytes("k"),
        ..Default::default()
    };
    for request in [
        pb::TxnRequest {
            compare: vec![compare.clone(); 129],
            ..Default::default()
        },
        txn_request(vec![get_op("k"); 129], vec![]),
        txn_request(vec![], vec![get_op("k"); 129]),
    ] {
        assert_eq!(refusal(server.kv.txn(request).await), expected);
    }
    let full = pb::TxnRequest {
        compare: vec![compare; 128],
        success: vec![get_op("k"); 128],
        failure: vec![get_op("k"); 128],
    };
    assert!(server.kv.txn(full).await.is_ok(), "each list counts by itself");
}

#[tokio::test]
async fn nested_txn_shares_operation_limit_with_parent() {
    let mut server = TestServer::new().await;
    let nested = |count| txn_op(vec![get_op("k"); count], vec![]);
    let one = |count| txn_request(vec![nested(count)], vec![]);
    assert_eq!(
        refusal(server.kv.txn(one(128)).await),
        of(ApiError::TooManyOperations)
    );
    assert!(server.kv.txn(one(127)).await.is_ok());
    let siblings = txn_request(vec![nested(126), nested(126)], vec![]);
    assert!(server.kv.txn(siblings).await.is_ok(), "siblings do not add up");
    let deeper = txn_request(vec![txn_op(vec![nested(127)], vec![])], vec![]);
    assert_eq!(
        refusal(server.kv.txn(deeper).await),
        of(ApiError::TooManyOperations)
    );
}

#[tokio::test]
async fn txn_nesting_depth_is_limited() {
    let mut server = TestServer::new().await;
    let chain = |depth| {
        let mut operation = put_op("deep", "v");
        for _ in 0..depth {
            operation = txn_op(vec![operation], vec![]);
        }
        txn_request(vec![operation], vec![])
    };
    assert!(server.kv.txn(chain(NESTED_TXN_MAX)).await.is_ok());
    assert_eq!(server.must_get(get_request("deep")).await.count, 1);
    // Just above the check's limit, and above what the decoder reads.
    for depth in [NESTED_TXN_MAX + 1, 48, 49, 50, 120, 3000] {
        assert_eq!(
            refusal(server.kv.txn(chain(depth)).await),
            of(ApiError::TooManyOperations),
            "depth {depth}"
        );
    }
}

#[tokio::test]
async fn oversized_request_is_rejected() {
    let mut server = TestServer::new().await;
    let expected = (
        Code::InvalidArgument,
        "etcdserver: request is too large".to_owned(),
    );
    let put = |bytes: usize| pb::PutRequest {
        value: vec![b'v'; bytes].into(),
        ..put_request("k", "")
    };
    // Exactly at the limit, and a byte above: the request as in etcd's log, with 18 bytes around it.
    let largest = put(1_572_839);
    assert_eq!(largest.encoded_len() + 18, REQUEST_BYTES_MAX);
    assert!(server.kv.put(largest).await.is_ok());
    assert_eq!(refusal(server.kv.put(put(1_572_840)).await), expected);
    let half = || {
        let put = put(REQUEST_BYTES_MAX / 2);
        pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put)),
        }
    };
    let mut other = half();
    if let Some(pb::request_op::Request::RequestPut(put)) = &mut other.request {
        put.key = bytes("other");
    }
    let whole = txn_request(vec![half(), other], vec![]);
    assert_eq!(
        refusal(server.kv.txn(whole).await),
        expected,
        "a transaction counts whole"
    );
}

#[tokio::test]
async fn grpc_message_limit_is_checked_first() {
    let mut server = TestServer::new().await;
    let put = |bytes: usize| pb::PutRequest {
        value: vec![b'v'; bytes].into(),
        ..put_request("k", "")
    };
    let expected = (
        Code::ResourceExhausted,
        "grpc: received message larger than max (2097160 vs. 2097152)".to_owned(),
    );
    assert_eq!(refusal(server.kv.put(put(2_097_152)).await), expected);
    let largest = put(2_097_145);
    assert_eq!(largest.encoded_len(), 2_097_152);
    assert_eq!(
        refusal(server.kv.put(largest).await),
        of(ApiError::RequestTooLarge),
        "exactly at the limit"
    );
    let above = "grpc: received message larger than max (2097153 vs. 2097152)".to_owned();
    assert_eq!(
        refusal(server.kv.put(put(2_097_146)).await),
        (Code::ResourceExhausted, above)
    );
    let far = server.kv.put(put(40 << 20)).await;
    assert_eq!(refusal(far).0, Code::ResourceExhausted);
    server.must_put("k", "the connection lives on").await;
}

#[tokio::test]
async fn request_limits_are_configurable() {
    let config = Config {
        request_bytes_max: 100,
        txn_operations_max: 2,
        ..Config::default()
    };
    let mut server = TestServer::with(config).await;
    assert_eq!(
        refusal(server.kv.put(put_request("k", &"v".repeat(100))).await),
        of(ApiError::RequestTooLarge)
    );
    assert!(server.kv.put(put_request("k", "v")).await.is_ok());
    let three = txn_request(vec![get_op("k"), get_op("k"), get_op("k")], vec![]);
    assert_eq!(
        refusal(server.kv.txn(three).await),
        of(ApiError::TooManyOperations)
    );
}

#[tokio::test]
async fn multi_megabyte_responses_are_complete() {
    let mut server = TestServer::new().await;
    for number in 0..24 {
        let value = Bytes::from(vec![number; 1 << 20]);
        let request = pb::PutRequest {
            key: bytes(&format!("big/{number:02}")),
            value,
            ..Default::default()
        };
        server.kv.put(request).await.expect("a megabyte is allowed");
    }
    let found = server.must_get(range_request("big/", "big0")).await;
    assert_eq!((found.kvs.len(), found.count), (24, 24));
    for (number, pair) in found.kvs.iter().enumerate() {
        assert!(pair.value.len() == 1 << 20 && pair.value.iter().all(|byte| usize::from(*byte) == number));
    }
}
