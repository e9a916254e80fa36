//! Tests the names, attributes and status of spans, and what spans must not contain.

use crate::http::client::{ask, post};
use crate::http::identity::{login, with_users};
use crate::server::TestServer;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::spans::{AttributeValue, Span, SpanSink, Tracer};
use almadia_etcd::{AuthConfig, Config, ProposeError};
use almadia_test_server::{BackendFaults, MEMBER};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::codegen::http::HeaderMap;

/// Timeout for receiving spans.
const TIMEOUT: Duration = Duration::from_secs(20);

const STAGES: &str = "queue forward sync replication apply response";

/// Samples every request, except those with `traceparent: no`.
#[derive(Clone, Debug)]
struct TestTracer(mpsc::UnboundedSender<Vec<Span>>);

impl Tracer for TestTracer {
    fn sample(&self, metadata: &HeaderMap) -> Option<Box<dyn SpanSink>> {
        let is_sampled = metadata.get("traceparent").is_none_or(|parent| parent != "no");
        is_sampled.then(|| Box::new(self.clone()) as _)
    }
}

impl SpanSink for TestTracer {
    fn submit(self: Box<Self>, spans: Vec<Span>) {
        // The test may have ended.
        let _ = self.0.send(spans);
    }
}

struct SubmittedSpans(mpsc::UnboundedReceiver<Vec<Span>>);

impl SubmittedSpans {
    async fn next(&mut self) -> Vec<Span> {
        tokio::time::timeout(TIMEOUT, self.0.recv())
            .await
            .unwrap()
            .unwrap()
    }
}

async fn traced_scene() -> (TestServer, SubmittedSpans) {
    let (tx, rx) = mpsc::unbounded_channel();
    let auth = AuthConfig {
        bcrypt_cost: 4,
        ..AuthConfig::default()
    };
    let config = Config {
        auth,
        ..Config::default()
    };
    let server = TestServer::traced(config, Some(Arc::new(TestTracer(tx)))).await;
    (server, SubmittedSpans(rx))
}

fn names(spans: &[Span]) -> String {
    let names: Vec<&str> = spans.iter().map(|span| &*span.name).collect();
    names.join(" ")
}

fn attributes(span: &Span) -> String {
    let pairs = span.attributes.iter().map(|(key, value)| match value {
        AttributeValue::Text(text) => format!("{key}={text:?}"),
        AttributeValue::Number(number) => format!("{key}={number}"),
        AttributeValue::Flag(flag) => format!("{key}={flag}"),
        other => panic!("{other:?}"),
    });
    pairs.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_status(span: &Span, code: &str, error: Option<&str>) {
    let attribute = format!("rpc.response.status_code={code:?}");
    assert!(attributes(span).contains(&attribute), "{span:?}");
    assert_eq!(span.error.as_deref(), error);
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::from(key),
        ..Default::default()
    }
}

#[tokio::test]
async fn put_has_call_operation_and_stage_spans() {
    let (mut server, mut submitted) = traced_scene().await;
    server.kv.put(put("k")).await.unwrap();
    let spans = submitted.next().await;
    assert_eq!(names(&spans), format!("etcdserverpb.KV/Put put {STAGES}"));
    let call = format!(
        "rpc.system.name=\"grpc\" rpc.method=\"etcdserverpb.KV/Put\" rpc.response.status_code=\"OK\" \
         almadia.member_id=\"{MEMBER}\" almadia.log_index=2"
    );
    assert!(attributes(&spans[0]).starts_with(&call), "{spans:?}");
    assert_eq!(attributes(&spans[1]), "key=\"k\"");
}

#[tokio::test]
async fn operation_span_names_and_attributes_match_etcd() {
    let (server, mut submitted) = traced_scene().await;
    for (path, request, expected_names, expected_attributes) in [
        (
            "kv/range",
            r#"{"key":"YQ==","range_end":"Yg==","limit":3,"revision":1,"keys_only":true}"#,
            "range read_index read".to_owned(),
            r#"range_begin="a" range_end="b" rev=1 limit=3 count_only=false keys_only=true"#,
        ),
        (
            "lease/grant",
            r#"{"ID":7,"TTL":60}"#,
            format!("lease_grant {STAGES}"),
            "id=7 ttl=60",
        ),
        (
            "kv/txn",
            r#"{"compare":[{"key":"YQ=="}],"success":[{"request_delete_range":{"key":"Yg=="}},
                {"request_put":{"key":"Yw==","lease":7}}]}"#,
            format!("txn {STAGES}"),
            "compare_first_key=\"a\" success_first_key=\"b\" success_first_type=\"delete_range\" \
             success_first_lease=7 compare_len=1 success_len=2 failure_len=0 read_only=false",
        ),
        (
            "kv/deleterange",
            r#"{"key":"/w=="}"#,
            format!("delete_range {STAGES}"),
            r#"range_begin="\\xff" range_end="""#,
        ),
        (
            "kv/compaction",
            r#"{"revision":2}"#,
            format!("compact {STAGES}"),
            "is_physical=false rev=2",
        ),
        (
            "lease/revoke",
            r#"{"ID":7}"#,
            format!("lease_revoke {STAGES}"),
            "id=7",
        ),
    ] {
        let answer = post(server.address, &format!("/v3/{path}"), request).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        let spans = submitted.next().await;
        assert_status(&spans[0], "OK", None);
        assert_eq!(names(&spans[1..]), expected_names);
        assert_eq!(attributes(&spans[1]), expected_attributes);
    }
}

#[tokio::test]
async fn request_that_is_not_sampled_has_no_spans() {
    let (mut server, mut submitted) = traced_scene().await;
    let mut request = tonic::Request::new(put("a"));
    request
        .metadata_mut()
        .insert("traceparent", "no".parse().unwrap());
    server.kv.put(request).await.unwrap();
    let (headers, json) = ([("traceparent", "no")], r#"{"key":"Yg=="}"#);
    assert_eq!(
        ask(server.address, "POST", "/v3/kv/put", &headers, json)
            .await
            .status,
        200
    );
    server.kv.put(put("c")).await.unwrap();
    assert_eq!(attributes(&submitted.next().await[1]), "key=\"c\"");
}

#[tokio::test]
async fn only_server_errors_mark_span_as_failed() {
    let (mut server, mut submitted) = traced_scene().await;
    server.kv.put(put("")).await.unwrap_err();
    assert_status(&submitted.next().await[0], "INVALID_ARGUMENT", None);
    server.backend.set_faults(BackendFaults {
        propose: Some(ProposeError::TimedOut),
        ..BackendFaults::default()
    });
    let status = server.kv.put(put("k")).await.unwrap_err();
    let spans = submitted.next().await;
    assert_eq!(names(&spans), "etcdserverpb.KV/Put put");
    assert_status(&spans[0], "UNAVAILABLE", Some(status.message()));
}

/// Cancelled requests are the ones that operators most need to investigate.
#[tokio::test]
async fn cancelled_request_has_spans() {
    let (mut server, mut submitted) = traced_scene().await;
    server.backend.set_faults(BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    });
    let proposed = async {
        while server.backend.proposals.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        answer = server.kv.put(put("k")) => panic!("{answer:?}"),
        () = proposed => {}
    }
    let spans = submitted.next().await;
    assert_status(&spans[0], "CANCELLED", None);
    assert_eq!(attributes(&spans[1]), "key=\"k\"");
}

#[tokio::test]
async fn stream_span_has_final_status() {
    let (mut server, mut submitted) = traced_scene().await;
    let range = pb::RangeRequest {
        key: Bytes::from("k"),
        ..Default::default()
    };
    let mut stream = server.kv.range_stream(range).await.unwrap().into_inner();
    while stream.message().await.unwrap().is_some() {}
    let spans = submitted.next().await;
    assert_eq!(
        names(&spans),
        "etcdserverpb.KV/RangeStream range_streaming read_index read"
    );
    assert_status(&spans[0], "OK", None);
}

#[tokio::test]
async fn no_span_contains_value_password_or_token() {
    // "c2VjcmV0" is "secret" in base64.
    const VALUE: &str = r#""key":"YQ==","value":"c2VjcmV0""#;
    let (server, mut submitted) = traced_scene().await;
    with_users(server.address).await;
    let token = login(server.address, "root", "r").await;
    let txn =
        format!(r#"{{"compare":[{{{VALUE},"target":"VALUE"}}],"success":[{{"request_put":{{{VALUE}}}}}]}}"#);
    for (path, json, status) in [
        ("kv/put", format!(r#"{{{VALUE},"prev_kv":true}}"#), 200),
        ("kv/put", format!(r#"{{{VALUE},"ignore_value":true}}"#), 400),
        ("kv/txn", txn, 200),
        ("kv/range", r#"{"key":"YQ=="}"#.to_owned(), 200),
        (
            "auth/user/add",
            r#"{"name":"bo","password":"secret"}"#.to_owned(),
            200,
        ),
        (
            "auth/user/changepw",
            r#"{"name":"bo","password":"secret2"}"#.to_owned(),
            200,
        ),
        (
            "auth/authenticate",
            r#"{"name":"bo","password":"secret"}"#.to_owned(),
            400,
        ),
    ] {
        let headers = [("Authorization", token.as_str())];
        let answer = ask(server.address, "POST", &format!("/v3/{path}"), &headers, &json).await;
        assert_eq!(answer.status, status, "{answer:?}");
    }
    let mut all = String::new();
    // Seven calls create the users, one logs in, and seven are above.
    for _ in 0..15 {
        all += &format!("{:?}", submitted.next().await);
    }
    assert!(
        all.contains("UserChangePassword") && all.contains("almadia.wait.password_us"),
        "{all}"
    );
    for secret in ["secret", "c2VjcmV0", &token] {
        assert!(!all.contains(secret), "{secret} is in {all}");
    }
}
