//! Tests nested transactions and duplicate writes to a key.

use super::*;
use pb::response_op::Response as OpResponse;

#[tokio::test]
async fn nested_txn_has_empty_header() {
    let mut server = TestServer::new().await;
    let answer = server
        .must_txn(txn_request(
            vec![txn_op(vec![put_op("k", "v"), get_op("k")], vec![])],
            vec![],
        ))
        .await;
    let Some(OpResponse::ResponseTxn(nested)) = &answer.responses[0].response else {
        panic!("the operation is a transaction: {answer:?}");
    };
    assert_eq!(nested.header, Some(pb::ResponseHeader::default()));
    assert!(nested.succeeded);
    let Some(OpResponse::ResponsePut(put)) = &nested.responses[0].response else {
        panic!("its first operation is a put");
    };
    assert_eq!(
        put.header,
        Some(pb::ResponseHeader {
            revision: 2,
            ..Default::default()
        })
    );
}

async fn conflict(server: &mut TestServer, operations: Vec<pb::RequestOp>) -> bool {
    let expected = (
        Code::InvalidArgument,
        "etcdserver: duplicate key given in txn request".to_owned(),
    );
    // Both branches are checked; the one that is not chosen changes nothing.
    let request = pb::TxnRequest {
        failure: operations,
        ..Default::default()
    };
    match server.kv.txn(request).await {
        Ok(_) => false,
        Err(status) => {
            assert_eq!((status.code(), status.message().to_owned()), expected);
            true
        }
    }
}

#[tokio::test]
async fn duplicate_writes_to_key_conflict() {
    let mut server = TestServer::new().await;
    let put = || put_op("k", "v");
    for operations in [
        vec![put(), put()],
        vec![put(), delete_op("k", "")],
        vec![delete_op("k", ""), put()],
        vec![delete_op("a", "z"), put()],
        vec![put(), delete_op("a", "z")],
        vec![delete_op("a", "k\0"), put()],
        vec![put(), txn_op(vec![put()], vec![])],
        vec![delete_op("a", "z"), txn_op(vec![], vec![put()])],
        vec![
            put(),
            txn_op(vec![txn_op(vec![delete_op("k", "")], vec![])], vec![]),
        ],
        // Siblings conflict by the union of their branches.
        vec![txn_op(vec![put()], vec![]), txn_op(vec![], vec![put()])],
        // A put in a sibling conflicts with the deletes of an earlier one.
        vec![
            txn_op(vec![delete_op("k", "")], vec![]),
            txn_op(vec![put()], vec![]),
        ],
        vec![delete_op("a", "c"), delete_op("b", "d"), put_op("c", "v")],
    ] {
        assert!(conflict(&mut server, operations.clone()).await, "{operations:?}");
    }
}

#[tokio::test]
async fn non_conflicting_operations_are_accepted() {
    let mut server = TestServer::new().await;
    let put = || put_op("k", "v");
    for operations in [
        vec![put(), put_op("l", "v")],
        vec![delete_op("a", "z"), delete_op("a", "z"), delete_op("k", "")],
        vec![put(), get_op("k"), range_op(range_request("a", "z"))],
        vec![delete_op("a", "k"), put()],
        vec![txn_op(vec![put()], vec![put()])],
        // The check takes range_end literally: ranges "from a key on", and inverted ones, contain no key.
        vec![delete_op("a", "\0"), put()],
        vec![delete_op("z", "a"), put()],
        // A delete in a later sibling is not checked.
        vec![
            txn_op(vec![put()], vec![]),
            txn_op(vec![delete_op("k", "")], vec![]),
        ],
    ] {
        assert!(!conflict(&mut server, operations.clone()).await, "{operations:?}");
    }
    let both_branches = txn_request(vec![put()], vec![put()]);
    assert!(server.kv.txn(both_branches).await.is_ok());
}

#[tokio::test]
async fn open_ended_delete_and_put_apply_in_order() {
    let mut server = TestServer::new().await;
    server.must_put("m", "v").await;
    let answer = server
        .must_txn(txn_request(vec![delete_op("a", "\0"), put_op("k", "v")], vec![]))
        .await;
    assert_eq!(answer.header.expect("there is a header").revision, 3);
    assert_eq!(keys(&server.must_get(range_request("a", "\0")).await.kvs), ["k"]);
}

/// These requests crash etcd 3.5, and again at every start. Almadia rejects the whole transaction.
#[tokio::test]
async fn ignore_value_or_lease_of_deleted_key_is_rejected() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let keep = |put: pb::PutRequest| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put)),
    };
    let keep_value = keep(pb::PutRequest {
        ignore_value: true,
        ..put_request("k", "")
    });
    let keep_lease = keep(pb::PutRequest {
        ignore_lease: true,
        ..put_request("k", "w")
    });
    let delete = || delete_op("a", "\0");
    let nested = |operations| txn_op(operations, vec![]);
    for keep in [keep_value, keep_lease] {
        for operations in [
            vec![delete(), keep.clone()],
            vec![nested(vec![delete(), keep.clone()])],
            vec![delete(), nested(vec![keep.clone()])],
            vec![nested(vec![delete()]), nested(vec![nested(vec![keep.clone()])])],
        ] {
            let refused = refusal(server.kv.txn(txn_request(operations.clone(), vec![])).await);
            assert_eq!(refused, of(ApiError::KeyNotFound), "{operations:?}");
            assert_eq!(server.must_get(get_request("k")).await.count, 1, "{operations:?}");
        }
    }
    server.must_put("alive", "v").await;
}
