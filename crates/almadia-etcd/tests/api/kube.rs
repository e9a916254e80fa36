//! Tests the requests that kube-apiserver sends.
//!
//! The member's tests cover lease expiry and leader changes, and the process tests cover health and connections.

use crate::server::TestServer;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::proto::mvccpb;
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Code;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

const PREFIX: &str = "/registry/pods/";

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn end_of(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    end.into()
}

fn list(limit: i64, revision: i64, from: Option<&[u8]>) -> pb::RangeRequest {
    let start = from.map_or_else(|| text(PREFIX), |last| [last, &[0]].concat().into());
    pb::RangeRequest {
        key: start,
        range_end: end_of(PREFIX),
        limit,
        revision,
        ..pb::RangeRequest::default()
    }
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: text(key),
        limit: 1,
        ..pb::RangeRequest::default()
    }
}

/// Executes the operation if the key is unchanged since `expected`, otherwise returns the current value.
fn guarded(key: &str, expected: i64, then: Request) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        compare: vec![pb::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: text(key),
            target_union: Some(TargetUnion::ModRevision(expected)),
            ..pb::Compare::default()
        }],
        success: vec![operation(then)],
        failure: vec![operation(Request::RequestRange(get(key)))],
    }
}

fn put(key: &str, value: &str, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: text(key),
        value: text(value),
        lease,
        ..pb::PutRequest::default()
    })
}

fn delete(key: &str) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: text(key),
        ..pb::DeleteRangeRequest::default()
    })
}

impl TestServer {
    async fn txn(&mut self, txn: pb::TxnRequest) -> pb::TxnResponse {
        self.kv.txn(txn).await.unwrap().into_inner()
    }

    async fn create(&mut self, key: &str, value: &str) -> i64 {
        let done = self.txn(guarded(key, 0, put(key, value, 0))).await;
        assert!(done.succeeded);
        done.header.unwrap().revision
    }

    async fn range(&mut self, range: pb::RangeRequest) -> pb::RangeResponse {
        self.kv.range(range).await.unwrap().into_inner()
    }

    async fn watch(&self, first: RequestUnion) -> Watch {
        let channel = self.channel().await;
        let (ask, requests) = mpsc::channel(4);
        let mut client = pb::watch_client::WatchClient::new(channel);
        ask.send(of(first)).await.unwrap();
        let answers = client.watch(ReceiverStream::new(requests)).await.unwrap();
        Watch {
            ask,
            answers: answers.into_inner(),
        }
    }
}

/// An open watch stream; an apiserver never closes its side during a watch.
struct Watch {
    ask: mpsc::Sender<pb::WatchRequest>,
    answers: tonic::Streaming<pb::WatchResponse>,
}

fn of(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(union),
    }
}

impl Watch {
    async fn next(&mut self) -> pb::WatchResponse {
        self.answers.message().await.unwrap().unwrap()
    }

    /// Requests progress until there is a response, as an apiserver does while a consistent list waits. A watcher that
    /// has not caught up gets no answer.
    async fn progress(&mut self) -> pb::WatchResponse {
        loop {
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            self.ask.send(of(progress)).await.unwrap();
            if let Ok(notice) = tokio::time::timeout(Duration::from_millis(100), self.next()).await {
                return notice;
            }
        }
    }
}

fn watch_from(start_revision: i64) -> RequestUnion {
    RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: text(PREFIX),
        range_end: end_of(PREFIX),
        start_revision,
        prev_kv: true,
        progress_notify: true,
        ..pb::WatchCreateRequest::default()
    })
}

#[tokio::test]
async fn get_returns_key_and_current_revision() {
    let mut server = TestServer::new().await;
    let revision = server.create("/registry/pods/a", "1").await;
    server.create("/registry/pods/b", "1").await;
    let now = server.range(get("/registry/pods/a")).await;
    assert_eq!((now.kvs.len(), now.kvs[0].mod_revision), (1, revision));
    assert_eq!(now.header.unwrap().revision, revision + 1);
    let mut old = get("/registry/pods/b");
    old.revision = revision;
    let then = server.range(old).await;
    assert!(then.kvs.is_empty());
    // Health: the key need not exist.
    let health = server.range(get("/registry/health")).await;
    assert_eq!((health.count, health.header.unwrap().revision), (0, revision + 1));
}

#[tokio::test]
async fn list_supports_pagination_count_and_keys_only() {
    let mut server = TestServer::new().await;
    for number in 0..25 {
        server.create(&format!("{PREFIX}{number:03}"), "value").await;
    }
    server.create("/registry/podsabove", "other").await;
    let first = server.range(list(10, 0, None)).await;
    let pinned = first.header.unwrap().revision;
    assert_eq!((first.kvs.len(), first.count, first.more), (10, 25, true));
    // Written meanwhile, and not in the later pages.
    server.create(&format!("{PREFIX}011x"), "late").await;
    let (mut pages, mut seen) = (vec![first], Vec::new());
    while let Some(page) = pages.last().filter(|page| page.more) {
        let last = page.kvs.last().unwrap().key.clone();
        let next = server.range(list(10, pinned, Some(&last))).await;
        let left = 25 - 10 * pages.len() as i64;
        assert_eq!(
            (next.count, next.more),
            (left, left > 10),
            "the whole of what is asked for"
        );
        pages.push(next);
    }
    pages
        .iter()
        .for_each(|page| seen.extend(page.kvs.iter().map(|kv| kv.key.clone())));
    assert_eq!(seen.len(), 25);
    assert!(seen.is_sorted());
    let count = pb::RangeRequest {
        count_only: true,
        ..list(0, 0, None)
    };
    let counted = server.range(count).await;
    assert_eq!((counted.count, counted.kvs.len()), (26, 0));
    let keys = pb::RangeRequest {
        keys_only: true,
        ..list(0, 0, None)
    };
    let keys = server.range(keys).await;
    assert!(
        keys.kvs
            .iter()
            .all(|kv| kv.value.is_empty() && kv.mod_revision > 1)
    );
}

#[tokio::test]
async fn conditional_writes_check_mod_revision() {
    let mut server = TestServer::new().await;
    let key = "/registry/pods/a";
    let created = server.create(key, "1").await;
    let again = server.txn(guarded(key, 0, put(key, "2", 0))).await;
    assert!(!again.succeeded);
    let Some(Response::ResponseRange(there)) = &again.responses[0].response else {
        panic!("the present is shown")
    };
    assert_eq!(there.kvs[0].value, text("1"));
    let updated = server.txn(guarded(key, created, put(key, "2", 0))).await;
    let Some(Response::ResponsePut(put_answer)) = &updated.responses[0].response else {
        panic!("a put is answered")
    };
    // Older apiservers read the revision here.
    assert_eq!(put_answer.header.unwrap().revision, created + 1);
    let stale = server.txn(guarded(key, created, delete(key))).await;
    assert!(!stale.succeeded);
    let deleted = server.txn(guarded(key, created + 1, delete(key))).await;
    let Some(Response::ResponseDeleteRange(answer)) = &deleted.responses[0].response else {
        panic!("a deletion is answered")
    };
    assert_eq!(
        (answer.deleted, answer.header.unwrap().revision),
        (1, created + 2)
    );
}

#[tokio::test]
async fn only_one_of_two_apiservers_compacts() {
    let mut server = TestServer::new().await;
    let key = "compact_rev_key";
    let step = |version: i64, revision: &str| {
        let mut txn = guarded(key, 0, put(key, revision, 0));
        txn.compare[0].target = CompareTarget::Version as i32;
        txn.compare[0].target_union = Some(TargetUnion::Version(version));
        txn
    };
    let mut watch = server
        .watch(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: text(key),
            ..pb::WatchCreateRequest::default()
        }))
        .await;
    assert!(watch.next().await.created);
    for number in 0..5 {
        server.create(&format!("{PREFIX}{number}"), "v").await;
    }
    let (mine, theirs) = (server.txn(step(0, "6")).await, server.txn(step(0, "6")).await);
    assert!(mine.succeeded && !theirs.succeeded);
    let Some(Response::ResponseRange(there)) = &theirs.responses[0].response else {
        panic!("the loser sees what the winner wrote")
    };
    assert_eq!((there.kvs[0].version, there.kvs[0].value.clone()), (1, text("6")));
    let event = watch.next().await;
    assert_eq!(event.events[0].kv.as_ref().unwrap().value, text("6"));
    let compaction = pb::CompactionRequest {
        revision: 6,
        physical: false,
    };
    server.kv.compact(compaction).await.unwrap();
    let refused = server.kv.compact(compaction).await.unwrap_err();
    assert_eq!(refused.code(), Code::OutOfRange);
    // Clients match on the error message.
    let gone = server.kv.range(list(0, 3, None)).await.unwrap_err();
    assert_eq!(
        (gone.code(), gone.message()),
        (
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted"
        )
    );
    let future = server.kv.range(list(0, 999, None)).await.unwrap_err();
    assert_eq!(
        future.message(),
        "etcdserver: mvcc: required revision is a future revision"
    );
}

#[tokio::test]
async fn watch_cache_receives_prev_kv_and_progress() {
    let mut server = TestServer::new().await;
    let created = server.create("/registry/pods/a", "1").await;
    let at = server.range(list(0, 0, None)).await.header.unwrap().revision;
    // Another client writes meanwhile: until then the watch is in the future, and sends no progress.
    server.create("/registry/leases/other", "1").await;
    let mut watch = server.watch(watch_from(at + 1)).await;
    let first = watch.next().await;
    assert!(first.created && !first.canceled);
    let notice = watch.progress().await;
    assert_eq!((notice.watch_id, notice.events.len()), (-1, 0));
    assert!(notice.header.unwrap().revision > at);

    let update = guarded("/registry/pods/a", created, put("/registry/pods/a", "2", 0));
    let updated = server.txn(update).await.header.unwrap().revision;
    server
        .txn(guarded("/registry/pods/a", updated, delete("/registry/pods/a")))
        .await;
    let mut events: Vec<mvccpb::Event> = Vec::new();
    while events.len() < 2 {
        let response = watch.next().await;
        let last = response.events.last().unwrap().kv.as_ref().unwrap().mod_revision;
        assert!(response.header.unwrap().revision >= last);
        events.extend(response.events);
    }
    let put_event = &events[0];
    assert_eq!(put_event.r#type, mvccpb::event::EventType::Put as i32);
    assert_eq!(put_event.prev_kv.as_ref().unwrap().value, text("1"));
    let delete_event = &events[1];
    assert_eq!(delete_event.r#type, mvccpb::event::EventType::Delete as i32);
    assert_eq!(delete_event.prev_kv.as_ref().unwrap().value, text("2"));
    assert_eq!(delete_event.kv.as_ref().unwrap().mod_revision, updated + 1);
}

#[tokio::test]
async fn watch_from_compacted_revision_forces_relist() {
    let mut server = TestServer::new().await;
    for number in 0..9 {
        server.create(&format!("{PREFIX}{number}"), "v").await;
    }
    let compaction = pb::CompactionRequest {
        revision: 8,
        physical: true,
    };
    server.kv.compact(compaction).await.unwrap();
    let mut watch = server.watch(watch_from(3)).await;
    let mut cancelled = watch.next().await;
    if !cancelled.canceled {
        cancelled = watch.next().await;
    }
    assert!(cancelled.canceled);
    assert_eq!(cancelled.compact_revision, 8);
}

#[tokio::test]
async fn status_reports_supported_version_and_db_size() {
    let mut server = TestServer::new().await;
    let status = server
        .maintenance
        .status(pb::StatusRequest {})
        .await
        .unwrap()
        .into_inner();
    let numbers: Vec<u32> = status
        .version
        .split('.')
        .map(|part| part.parse().unwrap())
        .collect();
    assert_eq!(numbers.len(), 3);
    assert!(
        numbers >= vec![3, 5, 13],
        "below, progress requests are not made: {}",
        status.version
    );
    assert!(status.db_size >= 0);
}

#[tokio::test]
async fn revoking_shared_lease_deletes_events_in_one_revision() {
    let mut server = TestServer::new().await;
    let channel = server.channel().await;
    let mut leases = pb::lease_client::LeaseClient::new(channel);
    let grant = pb::LeaseGrantRequest { ttl: 3600, id: 0 };
    let lease = leases.lease_grant(grant).await.unwrap().into_inner().id;
    for number in 0..300 {
        let key = format!("/registry/events/{number}");
        assert!(
            server
                .txn(guarded(&key, 0, put(&key, "event", lease)))
                .await
                .succeeded
        );
    }
    let ask = pb::LeaseTimeToLiveRequest {
        id: lease,
        keys: true,
    };
    let left = leases.lease_time_to_live(ask).await.unwrap().into_inner();
    assert_eq!((left.keys.len(), left.granted_ttl), (300, 3600));
    let before = server
        .range(get("/registry/events/0"))
        .await
        .header
        .unwrap()
        .revision;
    leases
        .lease_revoke(pb::LeaseRevokeRequest { id: lease })
        .await
        .unwrap();
    let after = server.range(get("/registry/events/0")).await;
    assert_eq!(
        (after.count, after.header.unwrap().revision),
        (0, before + 1),
        "one revision for all"
    );
}

#[tokio::test]
async fn streamed_list_matches_range() {
    let mut server = TestServer::new().await;
    for number in 0..250 {
        server
            .create(&format!("{PREFIX}{number:03}"), &"v".repeat(100))
            .await;
    }
    let whole = server.range(list(0, 0, None)).await;
    let mut chunks = server
        .kv
        .range_stream(list(0, 0, None))
        .await
        .unwrap()
        .into_inner();
    let (mut keys, mut last) = (Vec::new(), None);
    while let Some(chunk) = chunks.message().await.unwrap() {
        let part = chunk.range_response.unwrap();
        keys.extend(part.kvs.iter().map(|kv| kv.key.clone()));
        last = Some(part);
    }
    let all: Vec<Bytes> = whole.kvs.iter().map(|kv| kv.key.clone()).collect();
    assert_eq!(keys, all);
    let last = last.unwrap();
    assert_eq!((last.count, last.more), (250, false));
    assert_eq!(last.header.unwrap().revision, whole.header.unwrap().revision);
}
