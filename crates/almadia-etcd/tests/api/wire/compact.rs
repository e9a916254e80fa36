//! Tests Compact.

use super::*;
use almadia_command::{Kind, Put};
use almadia_etcd::{AutoCompaction, Backend, Config};
use almadia_test_server::{FakeBackend, serve};
use std::time::Duration;

fn to(revision: i64) -> pb::CompactionRequest {
    pb::CompactionRequest {
        revision,
        physical: false,
    }
}

#[tokio::test]
async fn compact_rejects_already_compacted_revision() {
    let mut server = TestServer::new().await;
    let compacted = (
        Code::OutOfRange,
        "etcdserver: mvcc: required revision has been compacted".to_owned(),
    );
    for revision in [0, -1, i64::MIN] {
        assert_eq!(
            refusal(server.kv.compact(to(revision)).await),
            compacted,
            "also when nothing was compacted"
        );
    }
    for _ in 0..5 {
        server.must_put("k", "v").await;
    }
    server.kv.compact(to(4)).await.expect("4 is below the present");
    for revision in [4, 3, 1, 0, -7] {
        assert_eq!(refusal(server.kv.compact(to(revision)).await), compacted);
    }
}

#[tokio::test]
async fn compact_accepts_current_revision_once_and_rejects_future() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let future = (
        Code::OutOfRange,
        "etcdserver: mvcc: required revision is a future revision".to_owned(),
    );
    assert_eq!(refusal(server.kv.compact(to(3)).await), future);
    let answer = server
        .kv
        .compact(to(2))
        .await
        .expect("the present can be compacted")
        .into_inner();
    assert_eq!(
        answer.header.expect("there is a header").revision,
        2,
        "a compaction uses no revision"
    );
    assert_eq!(refusal(server.kv.compact(to(2)).await), of(ApiError::Compacted));
}

#[tokio::test]
async fn compact_discards_deleted_keys() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    server
        .kv
        .delete_range(delete_request("k", ""))
        .await
        .expect("well formed");
    server.must_put("other", "v").await;
    server
        .kv
        .compact(pb::CompactionRequest {
            revision: 3,
            physical: true,
        })
        .await
        .expect("3 is in the past");
    let found = server
        .must_get(pb::RangeRequest {
            revision: 3,
            ..range_request("\0", "\0")
        })
        .await;
    assert_eq!((found.count, found.kvs.len()), (0, 0));
    assert_eq!(
        refusal(
            server
                .kv
                .range(pb::RangeRequest {
                    revision: 2,
                    ..get_request("k")
                })
                .await
        ),
        of(ApiError::Compacted)
    );
}

/// The clock is paused, so the compaction interval passes instantly.
#[tokio::test(start_paused = true)]
async fn auto_compaction_discards_old_history() {
    let backend = FakeBackend::new();
    let config = Config {
        auto_compaction: AutoCompaction::Revisions(10),
        ..Config::default()
    };
    let (incoming, shutdown) = (
        Box::pin(futures_util::stream::pending()),
        Box::pin(std::future::pending()),
    );
    let serving = tokio::spawn(serve(backend.clone(), config, incoming, shutdown));
    for _ in 0..30 {
        let put = Kind::Put(Put {
            key: "k".into(),
            ..Put::default()
        });
        backend.propose(put.into()).await.expect("it is taken");
    }
    tokio::time::sleep(Duration::from_secs(301)).await;
    let view = backend.view();
    assert_eq!(view.compacted().get(), view.revision().get() - 10);
    serving.abort();
}
