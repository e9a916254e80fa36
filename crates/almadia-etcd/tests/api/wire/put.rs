//! Tests Put.

use super::*;

#[tokio::test]
async fn first_write_creates_revision_two() {
    let mut server = TestServer::new().await;
    assert_eq!(server.revision().await, 1);
    assert_eq!(server.must_put("k", "v").await, 2);
    assert_eq!(
        server.must_put("k", "v").await,
        3,
        "storing the same value again takes a revision"
    );
    let found = server.must_get(get_request("k")).await;
    assert_eq!(found.kvs, [pair("k", "v", 2, 3, 2)]);
    assert_eq!((found.count, found.more), (1, false));
}

#[tokio::test]
async fn put_rejects_empty_key_before_other_checks() {
    let mut server = TestServer::new().await;
    let request = pb::PutRequest {
        ignore_value: true,
        ..put_request("", "v")
    };
    let expected = (
        Code::InvalidArgument,
        "etcdserver: key is not provided".to_owned(),
    );
    assert_eq!(refusal(server.kv.put(request).await), expected);
    assert_eq!(server.revision().await, 1, "a refused call uses no revision");
}

#[tokio::test]
async fn ignore_value_rejects_provided_value() {
    let mut server = TestServer::new().await;
    let request = pb::PutRequest {
        ignore_value: true,
        ..put_request("k", "v")
    };
    let expected = (Code::InvalidArgument, "etcdserver: value is provided".to_owned());
    assert_eq!(refusal(server.kv.put(request).await), expected);
}

#[tokio::test]
async fn ignore_lease_rejects_provided_lease() {
    let mut server = TestServer::new().await;
    let request = pb::PutRequest {
        ignore_lease: true,
        lease: 5,
        ..put_request("k", "v")
    };
    let expected = (Code::InvalidArgument, "etcdserver: lease is provided".to_owned());
    assert_eq!(refusal(server.kv.put(request).await), expected);
    let both = pb::PutRequest {
        ignore_value: true,
        ignore_lease: true,
        lease: 5,
        ..put_request("k", "v")
    };
    assert_eq!(
        refusal(server.kv.put(both).await),
        of(ApiError::ValueProvided),
        "the value is checked first"
    );
}

#[tokio::test]
async fn ignore_value_and_lease_require_existing_key() {
    let mut server = TestServer::new().await;
    let expected = (Code::InvalidArgument, "etcdserver: key not found".to_owned());
    for (ignore_value, ignore_lease) in [(true, false), (false, true), (true, true)] {
        let request = pb::PutRequest {
            ignore_value,
            ignore_lease,
            ..put_request("k", "")
        };
        assert_eq!(refusal(server.kv.put(request).await), expected);
    }
    assert_eq!(server.revision().await, 1);
}

#[tokio::test]
async fn ignore_value_and_lease_create_new_version() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let keep = pb::PutRequest {
        ignore_value: true,
        ignore_lease: true,
        ..put_request("k", "")
    };
    server.kv.put(keep).await.expect("the key is there");
    assert_eq!(
        server.must_get(get_request("k")).await.kvs,
        [pair("k", "v", 2, 3, 2)]
    );
}

#[tokio::test]
async fn put_with_unknown_lease_returns_not_found() {
    let mut server = TestServer::new().await;
    let expected = (Code::NotFound, "etcdserver: requested lease not found".to_owned());
    for lease in [1, -1, i64::MIN] {
        let request = pb::PutRequest {
            lease,
            ..put_request("k", "v")
        };
        assert_eq!(refusal(server.kv.put(request).await), expected);
    }
}

#[tokio::test]
async fn prev_kv_is_returned_on_request_for_existing_key() {
    let mut server = TestServer::new().await;
    let asking = pb::PutRequest {
        prev_kv: true,
        ..put_request("k", "")
    };
    let first = server
        .kv
        .put(asking.clone())
        .await
        .expect("well formed")
        .into_inner();
    assert_eq!(first.prev_kv, None);
    let second = server.kv.put(asking).await.expect("well formed").into_inner();
    assert_eq!(
        second.prev_kv,
        Some(pair("k", "", 2, 2, 1)),
        "an empty value is there, not absent"
    );
    let third = server
        .kv
        .put(put_request("k", "v"))
        .await
        .expect("well formed")
        .into_inner();
    assert_eq!(third.prev_kv, None);
}

#[tokio::test]
async fn put_accepts_long_and_binary_keys() {
    let mut server = TestServer::new().await;
    let long = "k".repeat(100_000);
    server.must_put(&long, "v").await;
    assert_eq!(server.must_get(get_request(&long)).await.count, 1);
    let odd = Bytes::from_static(b"\xff\0\xfe");
    let request = pb::PutRequest {
        key: odd.clone(),
        value: odd.clone(),
        ..Default::default()
    };
    server.kv.put(request).await.expect("any bytes are a key");
    let found = server
        .must_get(pb::RangeRequest {
            key: odd.clone(),
            ..Default::default()
        })
        .await;
    assert_eq!((&found.kvs[0].key, &found.kvs[0].value), (&odd, &odd));
}
