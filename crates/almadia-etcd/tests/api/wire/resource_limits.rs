//! Tests the limits on the resources that clients can consume.
//!
//! Each limit has a clear error, and requests below it succeed.

use super::*;
use crate::http::client::StreamingResponse;
use crate::wire::connections::metric;
use almadia_etcd::proto::etcdserverpb::auth_client::AuthClient;
use almadia_etcd::proto::etcdserverpb::lease_client::LeaseClient;
use almadia_etcd::proto::etcdserverpb::watch_client::WatchClient;
use almadia_etcd::{Config, Limits};
use almadia_test_server::http2::{
    self, DATA, END_HEADERS, HEADERS, RawHttp2Connection, frame, header_block, payload, post_block,
};
use std::ops::RangeBounds;
use std::time::Duration;
use tonic::transport::Channel;

async fn server(limits: Limits) -> (TestServer, Channel) {
    let server = TestServer::with(Config {
        limits,
        ..Config::default()
    })
    .await;
    let channel = server.channel().await;
    (server, channel)
}

/// Waits until a metric has the expected value.
async fn reaches(server: &TestServer, name: &str, expected: impl RangeBounds<f64>) {
    let reached = async { while !expected.contains(&metric(server, name).await) {} };
    let reached = tokio::time::timeout(Duration::from_secs(60), reached).await;
    assert!(reached.is_ok(), "{name} does not become what it should");
}

fn create(key: &str) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest {
                key: bytes(key),
                ..Default::default()
            },
        )),
    }
}

/// Creates `count` watches on a new stream. Returns the reasons for any rejections, and the open stream.
async fn watch(channel: &Channel, count: usize) -> (Vec<String>, tonic::Streaming<pb::WatchResponse>) {
    let requests = tonic::codegen::tokio_stream::iter((0..count).map(|number| create(&number.to_string())));
    let mut answers = WatchClient::new(channel.clone())
        .watch(requests)
        .await
        .expect("the stream begins")
        .into_inner();
    let mut reasons = Vec::new();
    for _ in 0..count {
        let answer = answers
            .message()
            .await
            .expect("it goes on")
            .expect("each is answered");
        assert!(answer.created && answer.canceled != answer.cancel_reason.is_empty());
        reasons.push(answer.cancel_reason);
    }
    (reasons, answers)
}

#[tokio::test]
async fn watches_are_limited_per_stream_and_per_member() {
    let limits = Limits {
        stream_watches_max: 3,
        watches_max: 5,
        ..Limits::default()
    };
    let (server, channel) = server(limits).await;
    let (reasons, first) = watch(&channel, 4).await;
    let on_stream = "rpc error: code = ResourceExhausted desc = almadia: too many watches on one stream (--max-watches-per-stream)";
    assert_eq!(reasons, ["", "", "", on_stream]);
    let (reasons, second) = watch(&channel, 3).await;
    let on_member =
        "rpc error: code = ResourceExhausted desc = almadia: too many watches on this member (--max-watches)";
    assert_eq!(reasons, ["", "", on_member]);
    assert_eq!(metric(&server, "almadia_watches_refused_total").await, 2.0);
    drop((first, second));
    reaches(&server, "etcd_debugging_mvcc_watcher_total", ..=0.0).await;
    assert_eq!(watch(&channel, 3).await.0, ["", "", ""]);
}

#[tokio::test]
async fn lease_count_is_limited() {
    let limits = Limits {
        leases_max: 2,
        ..Limits::default()
    };
    let (server, channel) = server(limits).await;
    let mut leases = LeaseClient::new(channel);
    let grant = |id| pb::LeaseGrantRequest { id, ttl: 100 };
    for id in [1, 2] {
        leases.lease_grant(grant(id)).await.expect("there is room");
    }
    let refused = refusal(leases.lease_grant(grant(3)).await);
    assert_eq!(refused, of(ApiError::TooManyLeases));
    assert_eq!(metric(&server, "almadia_leases_refused_total").await, 1.0);
    leases
        .lease_revoke(pb::LeaseRevokeRequest { id: 1 })
        .await
        .expect("it is there");
    leases.lease_grant(grant(3)).await.expect("there is room again");
}

/// A transaction's reads are logged with its writes, so every member would have to build the result, and again on
/// replay. It is therefore rejected before it is proposed.
#[tokio::test]
async fn txn_with_excessive_reads_is_rejected() {
    const KEYS: usize = 100;
    let limits = Limits {
        // A reference takes 16 bytes.
        answer_bytes_max: 16 * 10 * KEYS,
        ..Limits::default()
    };
    let (mut server, _) = server(limits).await;
    for number in 0..KEYS {
        server.must_put(&format!("k/{number:03}"), "v").await;
    }
    let all = |limit| {
        range_op(pb::RangeRequest {
            key: bytes("k/"),
            range_end: bytes("k0"),
            limit,
            ..Default::default()
        })
    };
    let nested = |limit, times| txn_op(vec![all(limit); times], vec![]);
    let write = || put_op("w", "v");
    let proposals = server
        .backend
        .proposals
        .load(std::sync::atomic::Ordering::Relaxed);
    for operations in [
        vec![nested(0, 12)],
        vec![nested(0, 12), write()],
        vec![nested(KEYS as i64, 12), write()],
    ] {
        let refused = refusal(server.kv.txn(txn_request(operations, vec![])).await);
        assert_eq!(refused, of(ApiError::TooMuchToRead));
    }
    let compare = pb::Compare {
        key: bytes("k/"),
        range_end: bytes("k0"),
        target_union: Some(pb::compare::TargetUnion::Version(1)),
        ..Default::default()
    };
    let comparing = |times| pb::TxnRequest {
        compare: vec![compare.clone(); times],
        ..txn_request(vec![write()], vec![])
    };
    let refused = refusal(server.kv.txn(comparing(12)).await);
    assert_eq!(refused, of(ApiError::TooMuchToRead));
    let after = server
        .backend
        .proposals
        .load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(after, proposals, "nothing of it came to the log");
    server.must_txn(comparing(8)).await;
    server
        .must_txn(txn_request(vec![nested(0, 8), write()], vec![]))
        .await;
    server
        .must_txn(txn_request(vec![nested(1, 100), write()], vec![]))
        .await;
}

/// Creates users whose passwords equal their names, grants "root" the root role, and enables auth.
async fn enable_auth(channel: &Channel) {
    let mut auth = AuthClient::new(channel.clone());
    let root = pb::AuthUserAddRequest {
        name: "root".into(),
        password: "root".into(),
        ..Default::default()
    };
    auth.user_add(root).await.expect("the name is free");
    let grant = pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    auth.user_grant_role(grant)
        .await
        .expect("the role is there by itself");
    auth.auth_enable(pb::AuthEnableRequest {})
        .await
        .expect("there is a root");
}

fn login(name: &str, password: &str) -> pb::AuthenticateRequest {
    pb::AuthenticateRequest {
        name: name.into(),
        password: password.into(),
    }
}

async fn with_login_limit_of_three() -> (TestServer, Channel) {
    let mut config = Config::default();
    config.auth.bcrypt_cost = 4;
    config.auth.failed_logins_max = 3;
    let server = TestServer::with(config).await;
    let channel = server.channel().await;
    enable_auth(&channel).await;
    (server, channel)
}

#[tokio::test]
async fn failed_logins_are_rate_limited() {
    let (server, channel) = with_login_limit_of_three().await;
    let mut auth = AuthClient::new(channel);
    for guess in ["one", "two", "three"] {
        let wrong = refusal(auth.authenticate(login("root", guess)).await);
        assert_eq!(wrong, of(ApiError::AuthenticationFailed));
    }
    for password in ["guess", "root"] {
        let refused = refusal(auth.authenticate(login("root", password)).await);
        assert_eq!(
            refused,
            of(ApiError::TooManyLogins),
            "the right one is not looked at either"
        );
    }
    let other = refusal(auth.authenticate(login("ann", "guess")).await);
    assert_eq!(
        other,
        of(ApiError::AuthenticationFailed),
        "others are not concerned"
    );
    assert_eq!(metric(&server, "almadia_logins_refused_total").await, 2.0);
}

#[tokio::test]
async fn concurrent_guesses_do_not_exceed_the_login_limit() {
    let (_server, channel) = with_login_limit_of_three().await;
    for user in ["root", "ann", "bob", "eve"] {
        let guesses = (0..16).map(async |guess| {
            let mut auth = AuthClient::new(channel.clone());
            refusal(auth.authenticate(login(user, &guess.to_string())).await)
        });
        let results = futures_util::future::join_all(guesses).await;
        let count = |error| {
            let error = of(error);
            results.iter().filter(|result| **result == error).count()
        };
        assert_eq!(count(ApiError::AuthenticationFailed), 3, "{user}");
        assert_eq!(count(ApiError::TooManyLogins), 13, "{user}");
    }
}

/// Sends `count` incomplete large messages on one connection.
async fn unfinished(wire: &mut RawHttp2Connection, count: u32, bytes: usize) {
    let block = header_block("/etcdserverpb.KV/Put", b"localhost", &[]);
    let message = payload(&put_request("k", &"v".repeat(1_500_000)));
    for number in 0..count {
        let stream = 2 * number + 1;
        wire.say(&frame(HEADERS, END_HEADERS, stream, &block)).await;
        for chunk in message[..bytes].chunks(16 * 1024) {
            wire.say(&frame(DATA, 0, stream, chunk)).await;
        }
    }
}

#[tokio::test]
async fn partial_messages_share_memory_limit() {
    let limits = Limits {
        unfinished_bytes_max: 3_000_000,
        ..Limits::default()
    };
    let (mut server, _channel) = server(limits).await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    unfinished(&mut wire, 4, 1_000_000).await;
    wire.hear_kind(HEADERS).await.expect("one of them is refused");
    assert!(metric(&server, "almadia_unfinished_messages_refused_total").await >= 1.0);
    drop(wire);
    // The memory that they held is free again.
    let whole = put_request("k", &"v".repeat(1_000_000));
    while server.kv.put(whole.clone()).await.is_err() {}
}

/// With auth enabled, an unauthenticated client may have only one partial message per connection.
#[tokio::test]
async fn unauthenticated_clients_have_lower_buffer_limit() {
    let mut config = Config::default();
    config.auth.bcrypt_cost = 4;
    let server = TestServer::with(config).await;
    let channel = server.channel().await;
    let mut known = RawHttp2Connection::settled(server.address).await;
    unfinished(&mut known, 3, 1_000_000).await;
    enable_auth(&channel).await;
    assert_eq!(
        metric(&server, "almadia_unfinished_messages_refused_total").await,
        0.0
    );
    let mut stranger = RawHttp2Connection::settled(server.address).await;
    unfinished(&mut stranger, 3, 1_000_000).await;
    stranger.hear_kind(HEADERS).await.expect("the third is refused");
    assert_eq!(
        metric(&server, "almadia_unfinished_messages_refused_total").await,
        1.0
    );
}

/// A response with many keys waits for memory, is built off the request threads, and arrives intact in chunks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_are_complete_for_every_method() {
    let (mut server, _channel) = server(Limits {
        // The budget fits one large response at a time.
        answer_bytes_max: 1024,
        ..Limits::default()
    })
    .await;
    let keys = 20_000;
    for hundred in 0..keys / 100 {
        let puts = (0..100).map(|key| put_op(&format!("many/{:06}", hundred * 100 + key), &"v".repeat(50)));
        server.must_txn(txn_request(puts.collect(), vec![])).await;
    }
    let range = range_request("many/", "many0");
    let mut asked = tokio::task::JoinSet::new();
    for _ in 0..4 {
        let (mut kv, range) = (server.kv.clone(), range.clone());
        asked.spawn(async move { kv.range(range).await.expect("well formed").into_inner() });
    }
    while let Some(found) = asked.join_next().await {
        let found = found.expect("no client panics");
        assert_eq!(
            (found.kvs.len(), found.count, found.more),
            (keys, keys as i64, false)
        );
        assert!(found.kvs.is_sorted_by(|one, other| one.key < other.key));
    }
    let sorted = pb::RangeRequest {
        sort_order: pb::range_request::SortOrder::Descend as i32,
        keys_only: true,
        ..range.clone()
    };
    let sorted = server.must_get(sorted).await;
    assert_eq!(
        (sorted.kvs.len(), &sorted.kvs[0].key[..]),
        (keys, &b"many/019999"[..])
    );
    assert!(sorted.kvs.iter().all(|pair| pair.value.is_empty()));
    let limited = server
        .must_get(pb::RangeRequest {
            limit: 17_000,
            ..range.clone()
        })
        .await;
    assert_eq!(
        (limited.kvs.len(), limited.count, limited.more),
        (17_000, keys as i64, true)
    );
    let nested = txn_op(vec![range_op(range.clone()), put_op("x", "y")], vec![]);
    let txn = server
        .must_txn(txn_request(
            vec![range_op(range.clone()), nested, delete_op("many/", "many0")],
            vec![],
        ))
        .await;
    assert_eq!(txn.responses.len(), 3);
    let read = server
        .must_txn(txn_request(vec![get_op("x"), range_op(range)], vec![]))
        .await;
    assert_eq!(read.responses.len(), 2);
}

/// Writes that return previous values reserve memory before they are proposed. An unread response that holds the whole
/// budget blocks them until it is dropped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_with_large_responses_wait_for_memory() {
    let (mut server, _channel) = server(Limits {
        // The budget fits one large response at a time.
        answer_bytes_max: 1024,
        ..Limits::default()
    })
    .await;
    let keys = 20_000;
    for hundred in 0..keys / 100 {
        let puts = (0..100).map(|key| put_op(&format!("many/{:06}", hundred * 100 + key), &"v".repeat(1000)));
        server.must_txn(txn_request(puts.collect(), vec![])).await;
    }
    let backend = server.backend.clone();
    let proposals = || backend.proposals.load(std::sync::atomic::Ordering::Relaxed);
    let reads = || range_op(range_request("many/", "many0"));
    let removal = |key: &str, range_end: &str| pb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_request(key, range_end)
    };
    // More than the sockets hold, and the client reads nothing.
    let mut wire = RawHttp2Connection::open(server.address).await;
    let block = header_block("/etcdserverpb.KV/Txn", b"localhost", &[]);
    let first = txn_request(vec![put_op("one", "1"), reads()], vec![]);
    wire.say(&http2::request(1, &block, &payload(&first))).await;
    reaches(&server, "almadia_large_answers", 1.0..).await;
    let before = proposals();

    let txn = txn_request(vec![txn_op(vec![reads()], vec![]), put_op("two", "2")], vec![]);
    let (mut kv, mut other) = (server.kv.clone(), server.kv.clone());
    let txn = tokio::spawn(async move { kv.txn(txn).await });
    let removed = removal("many/000000", "many/017000");
    let removed = tokio::spawn(async move { other.delete_range(removed).await });
    reaches(&server, "almadia_large_answers_waiting", 2.0..).await;
    // A change that returns little does not wait.
    server.must_put("three", "3").await;
    let few = server.kv.delete_range(delete_request("many/018000", "many0"));
    assert_eq!(few.await.expect("it is not large").into_inner().deleted, 2000);
    assert_eq!(proposals(), before + 2, "the large ones have not begun");

    drop(wire);
    let found = txn.await.expect("no client panics").expect("its turn has come");
    assert_eq!(found.into_inner().responses.len(), 2);
    let removed = removed
        .await
        .expect("no client panics")
        .expect("its turn has come");
    assert_eq!(removed.into_inner().prev_kvs.len(), 17_000);
    reaches(&server, "almadia_large_answers", ..=0.0).await;
}

/// A client that stops reading loses its responses and its connection, which frees their memory.
#[tokio::test]
async fn unread_response_is_dropped() {
    let (mut server, _channel) = server(Limits {
        body_timeout: Duration::from_millis(200),
        ..Limits::default()
    })
    .await;
    for hundred in 0..200 {
        let puts = (0..100).map(|key| put_op(&format!("many/{:06}", hundred * 100 + key), &"v".repeat(500)));
        server.must_txn(txn_request(puts.collect(), vec![])).await;
    }
    let mut wire = RawHttp2Connection::open(server.address).await;
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    // Ten megabytes each: more than the sockets hold.
    for stream in [1, 3, 5, 7] {
        wire.say(&http2::request(
            stream,
            &block,
            &payload(&range_request("many/", "many0")),
        ))
        .await;
    }
    reaches(&server, "almadia_large_answers", 4.0..).await;
    reaches(&server, "almadia_large_answers", ..=0.0).await;
    let closed = "almadia_client_connections_ended_total{reason=\"untaken\"}";
    reaches(&server, closed, 1.0..).await;
    server.must_put("k", "v").await;
}

/// A large JSON response is converted as it is read, so one that is not read delays no other.
#[tokio::test]
async fn large_json_response_is_not_buffered() {
    let (mut server, _channel) = server(Limits {
        answer_bytes_max: 1024,
        body_timeout: Duration::from_secs(2),
        ..Limits::default()
    })
    .await;
    server.must_put("long", &"v".repeat(300_000)).await;
    let (path, range) = ("/v3/kv/range", r#"{"key":"bG9uZw=="}"#);
    let mut wire = RawHttp2Connection::narrow(server.address).await;
    wire.say(&http2::request(
        1,
        &post_block(path, b"localhost"),
        range.as_bytes(),
    ))
    .await;
    let mut reader = StreamingResponse::begin(server.address, "POST", path, &[], range).await;
    let mut text = Vec::new();
    while !text.ends_with(br#""count":"1"}"#) {
        assert_eq!(metric(&server, "almadia_large_answers").await, 0.0);
        text.extend(reader.piece().await.expect("the response goes on"));
    }
    let response: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
    assert_eq!(response["kvs"][0]["value"], "dnZ2".repeat(100_000));
    let closed = "almadia_client_connections_ended_total{reason=\"untaken\"}";
    reaches(&server, closed, 1.0..).await;
}

/// Returns the next line of a stream, in however many chunks it arrives.
async fn line(talk: &mut StreamingResponse) -> serde_json::Value {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        line.extend(talk.piece().await.expect("the stream goes on"));
    }
    serde_json::from_slice(&line).expect("a line is JSON")
}

/// Large lines are dropped if the client does not read them. Small ones do not wait.
#[tokio::test]
async fn large_json_lines_wait_for_memory() {
    let (mut server, _channel) = server(Limits {
        // The budget fits one large response at a time.
        answer_bytes_max: 1024,
        body_timeout: Duration::from_secs(1),
        ..Limits::default()
    })
    .await;
    let value = "v".repeat(99_999);
    server.must_put("long", &value).await;
    server.must_put("short", "v").await;
    let watch = |key| format!(r#"{{"create_request":{{"key":"{key}","start_revision":1}}}}"#);
    let (long, short) = (watch("bG9uZw=="), watch("c2hvcnQ="));
    let mut wire = RawHttp2Connection::narrow(server.address).await;
    let block = post_block("/v3/watch", b"localhost");
    for stream in [1, 3] {
        wire.say(&http2::request(stream, &block, long.as_bytes())).await;
    }
    reaches(&server, "almadia_large_answers_waiting", 1.0..).await;
    assert_eq!(metric(&server, "almadia_large_answers").await, 1.0);

    let mut short = StreamingResponse::begin(server.address, "POST", "/v3/watch", &[], &short).await;
    let mut long = StreamingResponse::begin(server.address, "POST", "/v3/watch", &[], &long).await;
    for _ in 0..2 {
        line(&mut short).await;
    }
    line(&mut long).await;
    let told = line(&mut long).await;
    let told = told["result"]["events"][0]["kv"]["value"]
        .as_str()
        .expect("a value");
    assert_eq!(told, "dnZ2".repeat(value.len() / 3));
    reaches(&server, "almadia_large_answers", ..=0.0).await;
    server.must_put("long", "now short").await;
    assert_eq!(line(&mut long).await["result"]["events"][0]["kv"]["version"], "2");
    let closed = "almadia_client_connections_ended_total{reason=\"untaken\"}";
    reaches(&server, closed, 1.0..).await;
}

/// Also covers listing the keys attached to a lease.
#[tokio::test]
async fn long_lease_lists_wait_for_memory() {
    const COUNT: i64 = 3000;
    // Long ids, so that the list is more than is sent at once.
    const FIRST: i64 = 1 << 60;
    let (mut server, channel) = server(Limits {
        // The budget fits one large response at a time.
        answer_bytes_max: 1024,
        ..Limits::default()
    })
    .await;
    let mut leases = LeaseClient::new(channel);
    for number in 0..COUNT {
        let grant = pb::LeaseGrantRequest {
            id: FIRST + number,
            ttl: 1000 + number,
        };
        leases.lease_grant(grant).await.expect("there is room");
    }
    let key = |number| format!("held/{number:06}");
    for hundred in 0..COUNT / 100 {
        let puts = (0..100).map(|number| {
            let mut put = put_request(&key(100 * hundred + number), "v");
            put.lease = FIRST;
            pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }
        });
        server.must_txn(txn_request(puts.collect(), vec![])).await;
    }
    let left = |keys| pb::LeaseTimeToLiveRequest { id: FIRST, keys };
    for (path, payload) in [
        ("/etcdserverpb.Lease/LeaseTimeToLive", payload(&left(true))),
        (
            "/etcdserverpb.Lease/LeaseLeases",
            payload(&pb::LeaseLeasesRequest {}),
        ),
    ] {
        let mut wire = RawHttp2Connection::narrow(server.address).await;
        let block = header_block(path, b"localhost", &[]);
        wire.say(&http2::request(1, &block, &payload)).await;
        reaches(&server, "almadia_large_answers", 1.0..).await;
        let (mut one, mut other) = (leases.clone(), leases.clone());
        let keys = tokio::spawn(async move { one.lease_time_to_live(left(true)).await });
        let all = tokio::spawn(async move { other.lease_leases(pb::LeaseLeasesRequest {}).await });
        reaches(&server, "almadia_large_answers_waiting", 2.0..).await;
        // A request without the keys does not wait.
        let few = leases.lease_time_to_live(left(false)).await.expect("it is there");
        assert!(few.into_inner().keys.is_empty());
        drop(wire);
        let found = keys.await.expect("no client panics").expect("its turn has come");
        assert!(found.into_inner().keys.into_iter().eq((0..COUNT).map(key)));
        let found = all.await.expect("no client panics").expect("its turn has come");
        let found = found.into_inner().leases.into_iter().map(|lease| lease.id);
        assert!(found.eq(FIRST..FIRST + COUNT), "soonest to end first");
        reaches(&server, "almadia_large_answers", ..=0.0).await;
    }
}
