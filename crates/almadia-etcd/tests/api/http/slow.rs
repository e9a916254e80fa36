//! Tests slow requests whose cause is neither the log nor a read.
//!
//! Requests that wait by design never count as slow.

use super::client::{ask, get, post};
use super::identity::{login, with_users};
use crate::server::TestServer;
use almadia_etcd::{AuthConfig, Config};
use almadia_test_server::{BackendFaults, MEMBER};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

/// Timeout for a response.
const PATIENCE: Duration = Duration::from_secs(20);

/// Returns a member with a threshold so low that every request is slow.
async fn server() -> TestServer {
    TestServer::with(Config {
        slow_request_threshold: Some(Duration::ZERO),
        auth: AuthConfig {
            // High enough to outweigh the scheduling delays of a busy machine.
            bcrypt_cost: 10,
            ..AuthConfig::default()
        },
        ..Config::default()
    })
    .await
}

/// Polls until the newest slow request has this method, and returns all of them, newest first. A request may be
/// recorded shortly after the client has received its response.
async fn slow(at: SocketAddr, headers: &[(&str, &str)], newest: &str) -> Vec<Value> {
    let told = async {
        loop {
            let told = ask(at, "GET", "/console/slow", headers, "").await.json();
            let recent = told["recent"].as_array().expect("requests");
            if recent.first().is_some_and(|first| first["method"] == newest) {
                return recent.clone();
            }
        }
    };
    tokio::time::timeout(PATIENCE, told).await.expect("it is told")
}

fn micros(request: &Value, part: &str) -> u64 {
    request["parts_us"][part].as_u64().expect("a part")
}

async fn metric(at: SocketAddr, headers: &[(&str, &str)], name: &str) -> f64 {
    let text = ask(at, "GET", "/metrics", headers, "").await.body;
    let line = text.lines().find(|line| line.starts_with(name));
    let line = line.unwrap_or_else(|| panic!("no {name}"));
    line.rsplit_once(' ')
        .expect("a value")
        .1
        .parse()
        .expect("a number")
}

/// Covers both logging in and setting a password.
#[tokio::test]
async fn password_time_is_not_reported_as_reading() {
    let server = server().await;
    let at = server.address;
    with_users(at).await;
    let token = login(at, "root", "r").await;
    let headers = [("Authorization", token.as_str())];
    let told = slow(at, &headers, "etcdserverpb.Auth/Authenticate").await;
    let added = told
        .iter()
        .filter(|one| one["method"] == "etcdserverpb.Auth/UserAdd");
    let (mut count, mut seen) = (0, vec![told[0].clone()]);
    for one in added {
        count += 1;
        seen.push(one.clone());
    }
    assert_eq!(count, 2);
    for request in seen {
        let rest: u64 = ["queue", "read", "quorum"]
            .map(|part| micros(&request, part))
            .iter()
            .sum();
        assert!(micros(&request, "password") > rest, "{request}");
        let words = request["words"].as_str().expect("words");
        assert!(words.contains("password hashing"), "{request}");
    }
    assert!(metric(at, &headers, "almadia_slow_requests_total{part=\"password\"} ").await >= 3.0);
}

/// bcrypt is slow by design.
#[tokio::test]
async fn bcrypt_time_does_not_count_towards_threshold() {
    let threshold = Duration::from_millis(10);
    let server = TestServer::with(Config {
        slow_request_threshold: Some(threshold),
        ..Config::default()
    })
    .await;
    with_users(server.address).await;
    let token = login(server.address, "root", "r").await;
    let headers = [("Authorization", token.as_str())];
    let slow = metric(
        server.address,
        &headers,
        "almadia_slow_requests_total{part=\"password\"} ",
    )
    .await;
    // A busy machine may delay one for another reason.
    assert!(slow < 3.0, "all three hashes were counted");
}

/// Cluster changes wait for other members, which must not be reported as read time.
#[tokio::test]
async fn cluster_changes_are_reported_as_separate_cause() {
    let server = server().await;
    let at = server.address;
    let takes = Duration::from_millis(30);
    server.backend.cluster.take(takes);
    let member = MEMBER.get().to_string();
    for (path, json, method) in [
        (
            "maintenance/transfer-leadership",
            json!({ "targetID": member }),
            "etcdserverpb.Maintenance/MoveLeader",
        ),
        (
            "cluster/member/promote",
            json!({ "ID": member }),
            "etcdserverpb.Cluster/MemberPromote",
        ),
    ] {
        let answer = post(at, &format!("/v3/{path}"), &json.to_string()).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        let request = slow(at, &[], method).await.remove(0);
        assert!(micros(&request, "change") >= 30_000, "{request}");
        assert!(micros(&request, "read") < 30_000, "{request}");
        let words = request["words"].as_str().expect("words");
        assert!(words.contains("membership change"), "{request}");
    }
}

/// A Status request to a newly started member waits for the member to catch up.
#[tokio::test]
async fn waiting_to_catch_up_is_not_reported_as_reading() {
    let server = server().await;
    server.backend.set_faults(BackendFaults {
        behind: true,
        no_leader: true,
        ..BackendFaults::default()
    });
    let response = post(server.address, "/v3/maintenance/status", "{}").await;
    assert_eq!(response.status, 200, "{response:?}");
    server.backend.set_faults(BackendFaults::default());
    let request = slow(server.address, &[], "etcdserverpb.Maintenance/Status")
        .await
        .remove(0);
    assert!(micros(&request, "queue") > micros(&request, "read"), "{request}");
}

/// Also covers waiting for a physical compaction.
#[tokio::test]
async fn lock_and_election_waits_are_not_slow() {
    let server = server().await;
    let at = server.address;
    for lease in [1, 2] {
        let json = json!({ "TTL": 100, "ID": lease });
        assert_eq!(post(at, "/v3/lease/grant", &json.to_string()).await.status, 200);
    }
    // `l` and `e`, in base64.
    let lock = |lease: u32| json!({ "name": "bA==", "lease": lease }).to_string();
    let campaign = |lease: u32| json!({ "name": "ZQ==", "lease": lease }).to_string();
    assert_eq!(post(at, "/v3/lock/lock", &lock(1)).await.status, 200);
    assert_eq!(post(at, "/v3/election/campaign", &campaign(1)).await.status, 200);
    let waiting = [("/v3/lock/lock", lock(2)), ("/v3/election/campaign", campaign(2))]
        .map(|(path, json)| tokio::spawn(async move { post(at, path, &json).await.status }));
    // `l/2` and `e/2`: both are in their queues.
    for key in ["bC8y", "ZS8y"] {
        let stands = async {
            let range = json!({ "key": key }).to_string();
            while post(at, "/v3/kv/range", &range).await.json()["count"] != "1" {}
        };
        tokio::time::timeout(PATIENCE, stands)
            .await
            .expect("it stands in the queue");
    }
    let revoked = post(at, "/v3/lease/revoke", r#"{"ID":1}"#).await;
    assert_eq!(revoked.status, 200, "{revoked:?}");
    for waiting in waiting {
        let status = tokio::time::timeout(PATIENCE, waiting)
            .await
            .expect("its turn comes");
        assert_eq!(status.expect("no panic"), 200);
    }
    let compacted = post(at, "/v3/kv/compaction", r#"{"revision":2,"physical":true}"#).await;
    assert_eq!(compacted.status, 200, "{compacted:?}");
    assert_eq!(post(at, "/v3/maintenance/defragment", "{}").await.status, 200);
    post(at, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let told = slow(at, &[], "etcdserverpb.KV/Put").await;
    let exempt = [
        "v3lockpb.Lock/Lock",
        "v3electionpb.Election/Campaign",
        "etcdserverpb.KV/Compact",
        "etcdserverpb.Maintenance/Defragment",
    ];
    assert!(
        told.iter()
            .all(|one| !exempt.iter().any(|method| one["method"] == *method)),
        "{told:?}"
    );
    assert!(
        get(at, "/metrics")
            .await
            .body
            .contains("grpc_method=\"Campaign\""),
        "they are counted"
    );
}
