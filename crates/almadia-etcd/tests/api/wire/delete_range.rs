//! Tests DeleteRange.

use super::*;

#[tokio::test]
async fn delete_rejects_empty_key() {
    let mut server = TestServer::new().await;
    for range_end in ["", "\0", "z"] {
        let answer = server.kv.delete_range(delete_request("", range_end)).await;
        assert_eq!(
            refusal(answer),
            (
                Code::InvalidArgument,
                "etcdserver: key is not provided".to_owned()
            )
        );
    }
}

#[tokio::test]
async fn empty_delete_does_not_advance_revision() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let request = pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_request("a", "b")
    };
    let answer = server
        .kv
        .delete_range(request)
        .await
        .expect("well formed")
        .into_inner();
    assert_eq!((answer.deleted, answer.prev_kvs.len()), (0, 0));
    assert_eq!(answer.header.expect("there is a header").revision, 2);
}

#[tokio::test]
async fn range_delete_uses_one_revision_and_returns_sorted_keys() {
    let mut server = TestServer::new().await;
    for key in ["c", "a", "b"] {
        server.must_put(key, "v").await;
    }
    let request = pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_request("a", "\0")
    };
    let answer = server
        .kv
        .delete_range(request)
        .await
        .expect("well formed")
        .into_inner();
    assert_eq!(
        (answer.deleted, keys(&answer.prev_kvs)),
        (3, vec!["a".into(), "b".into(), "c".into()])
    );
    assert_eq!(answer.prev_kvs[0], pair("a", "v", 3, 3, 1));
    assert_eq!(answer.header.expect("there is a header").revision, 5);
}

#[tokio::test]
async fn prev_kvs_are_returned_only_on_request() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let answer = server
        .kv
        .delete_range(delete_request("k", ""))
        .await
        .expect("well formed")
        .into_inner();
    assert_eq!((answer.deleted, answer.prev_kvs.len()), (1, 0));
}

#[tokio::test]
async fn recreated_key_restarts_version() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    server.must_put("k", "v").await;
    server
        .kv
        .delete_range(delete_request("k", ""))
        .await
        .expect("well formed");
    assert_eq!(server.must_get(get_request("k")).await.count, 0);
    server.must_put("k", "w").await;
    assert_eq!(
        server.must_get(get_request("k")).await.kvs,
        [pair("k", "w", 5, 5, 1)]
    );
}
