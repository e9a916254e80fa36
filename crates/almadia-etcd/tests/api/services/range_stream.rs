//! Tests that RangeStream returns the same result as Range.

use super::*;
use almadia_etcd::Config;
use almadia_etcd::proto::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use tonic::{Code, Status};

async fn put(server: &TestServer, key: String, value: String) {
    let request = pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    };
    server.kv.clone().put(request).await.expect("it is well formed");
}

async fn pieces(server: &TestServer, request: pb::RangeRequest) -> Result<Vec<pb::RangeResponse>, Status> {
    let mut stream = server.kv.clone().range_stream(request).await?.into_inner();
    let mut pieces = Vec::new();
    while let Some(piece) = stream.message().await? {
        pieces.push(piece.range_response.expect("every piece has content"));
    }
    Ok(pieces)
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    }
}

/// Only the last chunk has the header, `count` and `more`.
#[tokio::test]
async fn merged_chunks_equal_range_response() {
    let server = TestServer::new().await;
    for number in 0..300 {
        put(&server, format!("{number:03}"), "old".to_owned()).await;
    }
    for number in 0..100 {
        put(&server, format!("{number:03}"), "new".to_owned()).await;
    }
    let some = |key: &str, range_end: &str| pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    };
    for base in [
        all(),
        some("010", "020"),
        some("010", ""),
        some("x", "y"),
        some("020", "010"),
    ] {
        for (limit, revision) in [
            (0, 0),
            (1, 0),
            (10, 200),
            (11, 301),
            (299, 0),
            (300, 350),
            (1000, 0),
            (-1, 0),
        ] {
            for (keys_only, count_only) in [(false, false), (true, false), (false, true)] {
                let request = pb::RangeRequest {
                    limit,
                    revision,
                    keys_only,
                    count_only,
                    ..base.clone()
                };
                let expected = server.kv.clone().range(request.clone()).await;
                let expected = expected.expect("it is well formed").into_inner();
                let mut pieces = pieces(&server, request.clone()).await.expect("it is well formed");
                let last = pieces.pop().expect("there is one at least");
                let mut kvs = Vec::new();
                for piece in pieces {
                    assert_eq!((piece.header, piece.count, piece.more), (None, 0, false));
                    assert!(!piece.kvs.is_empty());
                    kvs.extend(piece.kvs);
                }
                assert!(kvs.is_empty() || kvs.len() >= 10, "the first piece has ten keys");
                kvs.extend(last.kvs);
                let found = pb::RangeResponse { kvs, ..last };
                assert_eq!(found, expected, "{request:?}");
            }
        }
    }
}

/// Like Range, RangeStream sorts by a non-key target even without a sort order, for any limit.
#[tokio::test]
async fn sort_target_applies_without_sort_order() {
    let server = TestServer::new().await;
    for number in 0..50 {
        put(
            &server,
            format!("{number:03}"),
            format!("{:03}", number * 37 % 50),
        )
        .await;
    }
    for target in [SortTarget::Value, SortTarget::Version, SortTarget::Mod] {
        for (limit, keys_only) in [
            (0, false),
            (0, true),
            (7, false),
            (33, false),
            (50, false),
            (90, false),
        ] {
            let request = pb::RangeRequest {
                sort_target: target as i32,
                limit,
                keys_only,
                ..all()
            };
            let expected = server.kv.clone().range(request.clone()).await;
            let expected = expected.expect("it is well formed").into_inner();
            let pieces = pieces(&server, request).await.expect("it is well formed");
            let last = pieces.last().expect("there is one at least").clone();
            assert!(pieces.iter().all(|piece| piece.kvs.len() <= 20));
            let kvs = pieces.into_iter().flat_map(|piece| piece.kvs).collect();
            assert_eq!(pb::RangeResponse { kvs, ..last }, expected, "{target:?} {limit}");
        }
    }
}

/// Returns a server with a 16 KiB request limit that stores both small and large values.
async fn small_and_large() -> TestServer {
    let config = Config {
        request_bytes_max: 16 * 1024,
        ..Config::default()
    };
    let server = TestServer::with(config).await;
    for number in 0..100 {
        put(&server, format!("a{number:03}"), "v".to_owned()).await;
    }
    for number in 0..200 {
        put(&server, format!("b{number:03}"), "v".repeat(8 * 1024)).await;
    }
    server
}

/// Chunks grow to the maximum request size, and never exceed twice that size.
#[tokio::test]
async fn chunk_size_approaches_request_limit() {
    let server = small_and_large().await;
    let pieces = pieces(&server, all()).await.expect("it is well formed");
    let counts: Vec<usize> = pieces.iter().map(|piece| piece.kvs.len()).collect();
    // The fourth chunk would have 80 keys. It has the last 30 small ones and as many large ones as fit, and so have those after it.
    let mut expected = vec![10, 20, 40, 33];
    expected.extend([3; 65]);
    expected.push(2);
    assert_eq!(counts, expected);
    assert_eq!(pieces.last().expect("there are some").count, 300);
}

/// All chunks are read at the revision of the first, regardless of writes in between.
#[tokio::test]
async fn concurrent_writes_are_not_visible() {
    let server = small_and_large().await;
    let before = server
        .kv
        .clone()
        .range(all())
        .await
        .expect("it is well formed")
        .into_inner();
    let stream = server.kv.clone().range_stream(all()).await;
    let mut stream = stream.expect("it is well formed").into_inner();
    let mut kvs = Vec::new();
    let mut last = None;
    while let Some(piece) = stream.message().await.expect("it goes on") {
        let mut piece = piece.range_response.expect("every piece has content");
        if kvs.is_empty() {
            // The remaining data far exceeds the connection's buffers.
            put(&server, "b199".to_owned(), "new".to_owned()).await;
            put(&server, "c".to_owned(), "new".to_owned()).await;
            let delete = pb::DeleteRangeRequest {
                key: "b198".into(),
                ..Default::default()
            };
            server
                .kv
                .clone()
                .delete_range(delete)
                .await
                .expect("it is well formed");
        }
        kvs.append(&mut piece.kvs);
        last = Some(piece);
    }
    let last = last.expect("there are some");
    assert_eq!(pb::RangeResponse { kvs, ..last }, before);
}

/// Requests that cannot be streamed fail as in etcd 3.7; malformed ones as with Range.
#[tokio::test]
async fn rejects_unsupported_and_malformed_requests() {
    let server = TestServer::new().await;
    put(&server, "k".to_owned(), "v".to_owned()).await;
    let ordered = |order: SortOrder, target: SortTarget| pb::RangeRequest {
        sort_order: order as i32,
        sort_target: target as i32,
        ..all()
    };
    for good in [
        ordered(SortOrder::Ascend, SortTarget::Key),
        ordered(SortOrder::None, SortTarget::Mod),
    ] {
        assert_eq!(
            pieces(&server, good).await.expect("key order is served")[0].count,
            1
        );
    }
    let orders = "RangeStream does not support custom sort orders";
    let filters = "RangeStream does not support revision filters";
    let filtered = pb::RangeRequest {
        max_create_revision: 9,
        ..all()
    };
    let at = |revision| pb::RangeRequest { revision, ..all() };
    for (request, code, text) in [
        (
            ordered(SortOrder::Descend, SortTarget::Key),
            Code::Unimplemented,
            orders,
        ),
        (
            ordered(SortOrder::Ascend, SortTarget::Value),
            Code::Unimplemented,
            orders,
        ),
        (filtered, Code::Unimplemented, filters),
        (
            pb::RangeRequest::default(),
            Code::InvalidArgument,
            "etcdserver: key is not provided",
        ),
        (
            at(9),
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        ),
    ] {
        let status = pieces(&server, request).await.expect_err("it is refused");
        assert_eq!((status.code(), status.message()), (code, text));
    }
}

/// Large values follow many small ones. The number of keys that fit in a chunk is known only after reading them.
#[tokio::test]
async fn chunk_size_is_bounded_when_values_grow() {
    let server = TestServer::new().await;
    for number in 0..6000 {
        put(&server, format!("a{number:05}"), String::new()).await;
    }
    let long = "v".repeat(100_000);
    for number in 0..100 {
        put(&server, format!("b{number:05}"), long.clone()).await;
    }
    let pieces = pieces(&server, all()).await.unwrap();
    let bytes = pieces.iter().map(prost::Message::encoded_len).max().unwrap();
    assert!(
        bytes <= 2 * Config::default().request_bytes_max + long.len(),
        "{bytes}"
    );
    assert_eq!(pieces.iter().map(|piece| piece.kvs.len()).sum::<usize>(), 6100);
}
