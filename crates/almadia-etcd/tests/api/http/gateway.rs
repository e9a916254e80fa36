//! Tests the JSON gateway's unary methods.

use super::client::{get, post};
use crate::server::TestServer;
use almadia_etcd::ProposeError;
use almadia_test_server::BackendFaults;
use serde_json::{Value, json};

fn header(revision: i64) -> Value {
    json!({
        "cluster_id": "14841639742761626192",
        "member_id": "10276657743932975437",
        "revision": revision.to_string(),
        "raft_term": "3",
    })
}

/// Responses use proto field names, strings for 64-bit integers and base64 for bytes, and omit empty fields.
#[tokio::test]
async fn kv_methods_use_protobuf_json_mapping() {
    let server = TestServer::new().await;
    let at = server.address;
    let put = post(at, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#).await;
    assert_eq!((put.status, put.json()), (200, json!({ "header": header(2) })));
    assert_eq!(put.header("content-type"), Some("application/json"));
    assert_eq!(put.header("grpc-metadata-content-type"), Some("application/grpc"));
    let pair = json!({"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"});
    let range = post(at, "/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
    assert_eq!(range.json(), json!({"header":header(2),"kvs":[pair],"count":"1"}));
    assert!(
        !range.body.contains(": ") && !range.body.contains(", "),
        "no blanks: {}",
        range.body
    );
    let none = post(at, "/v3/kv/range", r#"{"key":"YmFy","serializable":true}"#).await;
    assert_eq!(none.json(), json!({ "header": header(2) }));
    let txn = r#"{"compare":[{"target":"CREATE","key":"Zm9v","create_revision":"2"},{"target":"VALUE","key":"Zm9v","TargetUnion":{"Value":"YmFy"}}],
        "success":[{"request_put":{"key":"Zm9v","value":"YmF6","prev_kv":true}},{"Request":{"RequestRange":{"key":"Zm9v","count_only":true}}}],
        "failure":[{"request_delete_range":{"key":"Zm9v"}}]}"#;
    let txn = post(at, "/v3/kv/txn", txn).await;
    let expected = json!({
        "header": header(3),
        "succeeded": true,
        "responses": [
            {"response_put": {"header": {"revision": "3"}, "prev_kv": pair}},
            {"response_range": {"header": {"revision": "3"}, "count": "1"}},
        ],
    });
    assert_eq!(txn.json(), expected);
    let compaction = post(at, "/v3/kv/compaction", r#"{"revision":3}"#).await;
    assert_eq!(compaction.json(), json!({ "header": header(3) }));
    let delete = post(at, "/v3/kv/deleterange", r#"{"key":"AA==","range_end":"AA=="}"#).await;
    assert_eq!(delete.json(), json!({"header":header(4),"deleted":"1"}));
}

#[tokio::test]
async fn legacy_prefixes_and_lease_paths_are_served() {
    let server = TestServer::new().await;
    for prefix in ["v3", "v3beta", "v3alpha"] {
        let range = post(
            server.address,
            &format!("/{prefix}/kv/range"),
            r#"{"key":"Zm9v"}"#,
        )
        .await;
        assert_eq!(range.json(), json!({ "header": header(1) }), "{prefix}");
    }
    let grant = post(server.address, "/v3/lease/grant", r#"{"TTL":"100","ID":7}"#).await;
    assert_eq!(grant.json(), json!({"header":header(1),"ID":"7","TTL":"100"}));
    let left = post(server.address, "/v3/kv/lease/timetolive", r#"{"ID":"7"}"#).await;
    assert_eq!(left.json()["grantedTTL"], "100", "{left:?}");
    let leases = post(server.address, "/v3/kv/lease/leases", "{}").await;
    assert_eq!(leases.json()["leases"], json!([{"ID":"7"}]));
    let revoke = post(server.address, "/v3/kv/lease/revoke", r#"{"ID":"7"}"#).await;
    assert_eq!(revoke.status, 200);
    let again = post(server.address, "/v3/lease/revoke", r#"{"ID":"7"}"#).await;
    assert_eq!(again.status, 404);
}

/// Each case is a path, a JSON body, and the expected HTTP status, gRPC code and message.
const REFUSED: &[(&str, &str, u16, i32, &str)] = &[
    ("kv/range", "{}", 400, 3, "etcdserver: key is not provided"),
    ("kv/range", "", 400, 3, "etcdserver: key is not provided"),
    ("kv/range", "{\"key\":", 400, 3, "unexpected end of JSON input"),
    ("kv/range", "[]", 400, 3, "the request body is not a JSON object"),
    ("kv/range", r#"{} x"#, 400, 3, "etcdserver: key is not provided"),
    (
        "kv/range",
        r#"{"key":"YQ==","revision":9}"#,
        400,
        11,
        "etcdserver: mvcc: required revision is a future revision",
    ),
    (
        "lease/revoke",
        "{}",
        404,
        5,
        "etcdserver: requested lease not found",
    ),
    (
        "auth/enable",
        "{}",
        400,
        9,
        "etcdserver: root user does not exist",
    ),
    (
        "election/leader",
        r#"{"name":"YQ=="}"#,
        500,
        2,
        "election: no leader",
    ),
    ("kv/nothing", "{}", 404, 5, "Not Found"),
    ("kv/rangestream", "{}", 404, 5, "Not Found"),
    ("", "{}", 404, 5, "Not Found"),
];

/// Errors have the same HTTP status as in etcd, and the fields that clients of every gateway version expect.
#[tokio::test]
async fn errors_have_http_status_and_compatible_fields() {
    let server = TestServer::new().await;
    let at = server.address;
    for &(path, json, status, code, message) in REFUSED {
        let found = post(at, &format!("/v3/{path}"), json).await;
        let expected = json!({"error":message,"code":code,"message":message});
        assert_eq!((found.status, found.json()), (status, expected), "{path} {json}");
    }
    for (error, status, code) in [
        (ProposeError::Stopped, 503, 14),
        (ProposeError::TimedOut, 503, 14),
        (ProposeError::Busy, 429, 8),
    ] {
        server.backend.set_faults(BackendFaults {
            propose: Some(error.clone()),
            ..BackendFaults::default()
        });
        let found = post(at, "/v3/kv/put", r#"{"key":"YQ=="}"#).await;
        assert_eq!(
            (found.status, &found.json()["code"]),
            (status, &json!(code)),
            "{error:?}"
        );
    }
    let wrong = get(at, "/v3/kv/range").await;
    let expected = json!({"error":"Method Not Allowed","code":12,"message":"Method Not Allowed"});
    assert_eq!(
        (wrong.status, wrong.json(), wrong.header("allow")),
        (501, expected, Some("POST"))
    );
}

#[tokio::test]
async fn serves_cluster_and_maintenance_methods() {
    let server = TestServer::new().await;
    let at = server.address;
    let members = post(at, "/v3/cluster/member/list", "{}").await.json();
    assert_eq!(members["members"][1]["ID"], "10276657743932975437");
    assert_eq!(
        members["members"][1]["peerURLs"],
        json!(["http://127.0.0.1:2380"])
    );
    assert_eq!(members["members"][0]["isLearner"], json!(true));
    let status = post(at, "/v3/maintenance/status", "").await.json();
    assert_eq!(
        (&status["version"], &status["dbSize"], &status["leader"]),
        (&json!("3.7.1"), &json!("4096"), &json!("10276657743932975437"))
    );
    let alarm = r#"{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"5"}"#;
    let raised = post(at, "/v3/maintenance/alarm", alarm).await.json();
    assert_eq!(raised["alarms"], json!([{"memberID":"5","alarm":"NOSPACE"}]));
    post(
        at,
        "/v3/maintenance/alarm",
        &alarm.replace("ACTIVATE", "DEACTIVATE"),
    )
    .await;
    post(at, "/v3/kv/put", r#"{"key":"YQ=="}"#).await;
    let hash = post(at, "/v3/maintenance/hashkv", "{}").await.json();
    assert!(hash["hash"].is_u64(), "32-bit numbers are numbers: {hash}");
}

#[tokio::test]
async fn serves_lock_and_unlock() {
    let server = TestServer::new().await;
    let at = server.address;
    post(at, "/v3/lease/grant", r#"{"TTL":"100","ID":"7"}"#).await;
    let locked = post(at, "/v3/lock/lock", r#"{"name":"bA==","lease":"7"}"#).await;
    // "l/7", which every client of the lock knows.
    let key = r#"{"key":"bC83"}"#;
    assert_eq!((locked.status, &locked.json()["key"]), (200, &json!("bC83")));
    let held = post(at, "/v3/kv/range", key).await.json();
    assert_eq!(held["kvs"][0]["lease"], "7");
    assert_eq!(post(at, "/v3/lock/unlock", key).await.status, 200);
    let free = post(at, "/v3/kv/range", key).await.json();
    assert_eq!(free["count"], json!(null));
}

/// As with gRPC, a write returns its log position if the client requests it.
#[tokio::test]
async fn log_position_is_returned_in_headers() {
    let server = TestServer::new().await;
    let asked = [("Grpc-Metadata-Almadia-Position", "1")];
    let put = super::client::ask(server.address, "POST", "/v3/kv/put", &asked, r#"{"key":"YQ=="}"#).await;
    assert_eq!(
        put.header("grpc-metadata-almadia-log-index"),
        Some("2"),
        "{put:?}"
    );
}
