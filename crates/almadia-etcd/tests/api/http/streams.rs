//! Tests the JSON gateway's streams: one line for each message, as it arrives.

use super::client::{StreamingResponse, ask, post};
use super::identity::{login, with_users};
use crate::server::TestServer;
use serde_json::json;

#[tokio::test]
async fn watch_streams_events_as_json_lines() {
    let server = TestServer::new().await;
    let at = server.address;
    post(at, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let create = r#"{"create_request":{"key":"Zm9v","start_revision":"2"}}"#;
    let mut watch = StreamingResponse::begin(at, "POST", "/v3/watch", &[], create).await;
    assert_eq!(watch.status, 200);
    assert_eq!(watch.next().await["result"]["created"], true);
    let history = watch.next().await;
    let pair = json!({"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="});
    assert_eq!(
        history["result"]["events"],
        json!([{"kv":pair}]),
        "a put is the default"
    );
    // Its request is complete, and the stream continues.
    post(at, "/v3/kv/deleterange", r#"{"key":"Zm9v"}"#).await;
    let deleted = watch.next().await;
    let expected = json!([{"type":"DELETE","kv":{"key":"Zm9v","mod_revision":"3"}}]);
    assert_eq!(deleted["result"]["events"], expected);
    drop(watch);
    server.stop().await;
}

/// The messages are sent both in one chunk and in separate chunks.
#[tokio::test]
async fn watch_accepts_multiple_requests_in_one_body() {
    let server = TestServer::new().await;
    let two = r#"{"create_request":{"key":"YQ=="}} {"request_union":{"CreateRequest":{"key":"Yg=="}}}"#;
    let mut watch = StreamingResponse::open(server.address, "/v3/watch", two).await;
    assert_eq!(watch.next().await["result"]["created"], true);
    let second = watch.next().await;
    assert_eq!(
        (&second["result"]["created"], &second["result"]["watch_id"]),
        (&json!(true), &json!("1"))
    );
    watch.say("{\"cancel_request\":").await;
    watch.say("{\"watch_id\":1}}\n").await;
    let canceled = watch.next().await;
    assert_eq!(
        (&canceled["result"]["canceled"], &canceled["result"]["watch_id"]),
        (&json!(true), &json!("1"))
    );
    watch.say("{\"progress_request\":{}}").await;
    assert_eq!(watch.next().await["result"]["watch_id"], "-1");
    // An invalid message ends the stream with the reason.
    watch.say("{\"cancel_request\":7}").await;
    let error = watch.next().await;
    let error = &error["error"];
    assert_eq!(
        (&error["grpc_code"], &error["code"], &error["http_code"]),
        (&json!(3), &json!(3), &json!(400))
    );
    assert!(watch.piece().await.is_none(), "and nothing follows");
}

#[tokio::test]
async fn keepalive_returns_one_line_per_request() {
    let server = TestServer::new().await;
    post(server.address, "/v3/lease/grant", r#"{"TTL":"100","ID":"7"}"#).await;
    let answer = post(server.address, "/v3/lease/keepalive", r#"{"ID":"7"}{"ID":9}"#).await;
    let lines: Vec<serde_json::Value> = answer
        .body
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line is JSON"))
        .collect();
    assert_eq!(lines.len(), 2, "the stream ends with the request: {answer:?}");
    assert_eq!(
        (&lines[0]["result"]["ID"], &lines[0]["result"]["TTL"]),
        (&json!("7"), &json!("100"))
    );
    assert_eq!(
        (&lines[1]["result"]["ID"], &lines[1]["result"]["TTL"]),
        (&json!("9"), &json!(null))
    );
    let nothing = post(server.address, "/v3/lease/keepalive", "").await;
    assert_eq!((nothing.status, nothing.body.as_str()), (200, ""));
}

/// Each line reports the remaining bytes, and the last one has the hash.
#[tokio::test]
async fn snapshot_is_streamed_as_json_lines() {
    let server = TestServer::new().await;
    post(server.address, "/v3/kv/put", r#"{"key":"YQ=="}"#).await;
    let backup = post(server.address, "/v3/maintenance/snapshot", "{}").await;
    let lines = backup.body.lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
        let text = |name: &str| line["result"][name].as_str().unwrap_or_default().to_owned();
        let blob = text("blob");
        let bytes = blob.len() / 4 * 3 - blob.matches('=').count();
        (bytes, text("remaining_bytes").parse().unwrap_or(0))
    });
    let lines: Vec<(usize, usize)> = lines.collect();
    let (digest, pieces) = lines.split_last().expect("it has an end");
    assert_eq!(*digest, (32, 0), "SHA-256");
    let mut left = pieces.iter().map(|(bytes, _)| bytes).sum::<usize>();
    assert!(left > 0 && pieces.len() > 1, "{lines:?}");
    for (bytes, remaining) in pieces {
        left -= bytes;
        assert_eq!(*remaining, left, "{lines:?}");
    }
}

#[tokio::test]
async fn malformed_stream_request_returns_http_error() {
    let server = TestServer::new().await;
    for (path, json) in [
        ("watch", "{\"create_request\":7}"),
        ("watch", "garbage"),
        ("lease/keepalive", "{"),
    ] {
        let answer = post(server.address, &format!("/v3/{path}"), json).await;
        assert_eq!(answer.status, 400, "{path} {json}");
        let error = &answer.json()["error"];
        assert_eq!(
            (&error["grpc_code"], &error["http_status"]),
            (&json!(3), &json!("Bad Request"))
        );
    }
}

/// Patroni checks the HTTP status. Given an error with status 200, it finds no TTL and considers its lease expired.
#[tokio::test]
async fn error_before_first_message_sets_http_status() {
    let server = TestServer::new().await;
    let at = server.address;
    for json in [r#"{"TTL":"100","ID":"5"}"#, r#"{"TTL":"100","ID":"6"}"#] {
        post(at, "/v3/lease/grant", json).await;
    }
    // "a" is on 5, "z" on 6.
    for json in [r#"{"key":"YQ==","lease":"5"}"#, r#"{"key":"eg==","lease":"6"}"#] {
        post(at, "/v3/kv/put", json).await;
    }
    with_users(at).await;
    let ann = login(at, "ann", "a").await;
    let renew = async |token: &str, json: &str| {
        ask(
            at,
            "POST",
            "/v3/lease/keepalive",
            &[("Authorization", token)],
            json,
        )
        .await
    };
    let nobody = post(at, "/v3/lease/keepalive", r#"{"ID":"5"}"#).await;
    let cases = [
        (nobody, 400, "etcdserver: user name is empty"),
        (
            renew("gone.5", r#"{"ID":"5"}"#).await,
            401,
            "etcdserver: invalid auth token",
        ),
        (
            renew(&ann, r#"{"ID":"6"}"#).await,
            403,
            "etcdserver: permission denied",
        ),
    ];
    for (answer, status, text) in cases {
        assert_eq!(
            (answer.status, &answer.json()["error"]["message"]),
            (status, &json!(text)),
            "{answer:?}"
        );
    }
    let later = renew(&ann, r#"{"ID":"5"}{"ID":"6"}"#).await;
    let lines: Vec<&str> = later.body.lines().collect();
    assert_eq!((later.status, lines.len()), (200, 2), "{later:?}");
    assert!(lines[1].contains("\"http_code\":403"), "{later:?}");
}

#[tokio::test]
async fn observe_stream_ends_with_error_on_shutdown() {
    let server = TestServer::new().await;
    let at = server.address;
    post(at, "/v3/lease/grant", r#"{"TTL":"100","ID":"7"}"#).await;
    let campaign = r#"{"name":"ZQ==","lease":"7","value":"bWU="}"#;
    let leader = post(at, "/v3/election/campaign", campaign).await.json();
    assert_eq!(leader["leader"]["lease"], "7");
    let mut observe =
        StreamingResponse::begin(at, "POST", "/v3/election/observe", &[], r#"{"name":"ZQ=="}"#).await;
    assert_eq!(observe.next().await["result"]["kv"]["value"], "bWU=");
    // A server that stops ends the stream with a line.
    let stopping = tokio::spawn(server.stop());
    let error = observe.next().await;
    assert_eq!(error["error"]["grpc_code"], 14, "{error}");
    assert!(observe.piece().await.is_none());
    drop(observe);
    stopping.await.expect("the server stops");
}
