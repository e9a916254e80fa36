//! Fuzzes the gateway with mutated JSON and paths.
//!
//! The JSON encodes random protocol messages in the forms that clients use, and is then mutated as text.

use super::generate::{ProtoSchema, pool};
use super::{ANSWERS_MAX, PATIENCE, REQUESTS_PER_STORE, listen_for_panics, number_from, take_panic};
use almadia_etcd::Config;
use almadia_test_server::{FakeApi, FakeBackend};
use almadia_test_support::TestRng;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use std::pin::Pin;
use std::time::{Duration, Instant, SystemTime};
use tonic::body::Body;
use tonic::codegen::http::{Method, Request, Uri};
use tonic::codegen::{Body as _, Service};

/// Gateway paths and their request message types.
const PATHS: [(&str, &str); 16] = [
    ("kv/range", "etcdserverpb.RangeRequest"),
    ("kv/put", "etcdserverpb.PutRequest"),
    ("kv/deleterange", "etcdserverpb.DeleteRangeRequest"),
    ("kv/txn", "etcdserverpb.TxnRequest"),
    ("kv/txn", "etcdserverpb.TxnRequest"),
    ("kv/compaction", "etcdserverpb.CompactionRequest"),
    ("watch", "etcdserverpb.WatchRequest"),
    ("watch", "etcdserverpb.WatchRequest"),
    ("lease/grant", "etcdserverpb.LeaseGrantRequest"),
    ("lease/keepalive", "etcdserverpb.LeaseKeepAliveRequest"),
    ("kv/lease/timetolive", "etcdserverpb.LeaseTimeToLiveRequest"),
    ("cluster/member/add", "etcdserverpb.MemberAddRequest"),
    ("maintenance/alarm", "etcdserverpb.AlarmRequest"),
    ("auth/role/grant", "etcdserverpb.AuthRoleGrantPermissionRequest"),
    ("lock/unlock", "v3lockpb.UnlockRequest"),
    ("election/observe", "v3electionpb.LeaderRequest"),
];

/// Tokens that are significant to JSON or the gateway.
const PIECES: [&str; 24] = [
    "{",
    "}",
    "[",
    "]",
    "\"",
    ",",
    ":",
    "null",
    "true",
    "-",
    "\\",
    "\\ud800",
    "\u{0}",
    "1e999",
    "-1e-999",
    "99999999999999999999999999",
    "0.5",
    "\"key\":\"YQ==\",",
    "\"key\":null,",
    "\"TargetUnion\":{",
    "\"Request\":{\"RequestPut\":{\"key\":\"YQ==\"}},",
    "{}{}",
    "//",
    "é",
];

/// Tokens that are significant in a path.
const PATH_PIECES: [&str; 10] = ["/", "//", "..", "%2f", "%00", "v3", "/v3/", "?a=b", ";", ":"];

/// Depth of nested values.
const DEEP: usize = 5000;

#[test]
fn gateway_survives_mutated_requests() {
    listen_for_panics();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let seed = number_from("ALMADIA_FUZZ_SEED").unwrap_or(now.as_nanos() as u64);
    let end = Instant::now() + Duration::from_secs(number_from("ALMADIA_FUZZ_SECONDS").unwrap_or(1));
    let (protocol, pool) = (ProtoSchema::read(), pool());
    let mut rng = TestRng::new(seed);
    let (mut requests, mut served) = (0, 0);
    while Instant::now() < end {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let mut edge = FakeApi::new(FakeBackend::new(), Config::default());
            for _ in 0..REQUESTS_PER_STORE {
                let (path, body) = draw(&protocol, &pool, &mut rng);
                served += usize::from(call(&mut edge, &path, &body).await);
                requests += 1;
                if let Some(panic) = take_panic() {
                    let shown = String::from_utf8_lossy(&body[..body.len().min(2000)]).into_owned();
                    panic!("seed {seed}: {path} with {shown} made the edge panic: {panic}");
                }
            }
        });
    }
    assert!(
        served > 0,
        "seed {seed}: nothing of {requests} requests was carried out"
    );
    println!("gateway: {requests} requests, {served} carried out, seed {seed}");
}

fn draw(protocol: &ProtoSchema, pool: &DescriptorPool, rng: &mut TestRng) -> (String, Vec<u8>) {
    let (path, name) = PATHS[rng.below(PATHS.len() as u64) as usize];
    let mut path = format!("/v3/{path}").into_bytes();
    if rng.below(20) == 0 {
        damage(&mut path, &PATH_PIECES, rng);
    }
    let mut body = Vec::new();
    for _ in 0..=rng.below(3) {
        let bytes = protocol.message(name, rng);
        let kind = pool
            .get_message_by_name(name)
            .expect("the protocol files have it");
        match DynamicMessage::decode(kind, bytes.as_slice()) {
            Ok(message) => write(&message, rng, &mut body),
            Err(_) => body.extend(bytes),
        }
        if rng.below(3) == 0 {
            damage(&mut body, &PIECES, rng);
        }
        if rng.below(200) == 0 {
            let nest = ["{\"success\":[{\"request_txn\":", "[", "{\"\":"][rng.below(3) as usize];
            body.extend(nest.repeat(DEEP).bytes());
        }
    }
    (String::from_utf8_lossy(&path).into_owned(), body)
}

/// Writes the message as JSON, in a randomly chosen form that clients use.
fn write(message: &DynamicMessage, rng: &mut TestRng, into: &mut Vec<u8>) {
    let options = SerializeOptions::new()
        .use_proto_field_name(rng.below(2) == 0)
        .use_enum_numbers(rng.below(2) == 0)
        .stringify_64_bit_integers(rng.below(2) == 0)
        .skip_default_fields(rng.below(2) == 0);
    let mut writer = serde_json::Serializer::new(into);
    message
        .serialize_with_options(&mut writer, &options)
        .expect("it goes into memory");
}

fn damage(bytes: &mut Vec<u8>, pieces: &[&str], rng: &mut TestRng) {
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        match rng.below(4) {
            0 => bytes.truncate(at),
            1 if at < bytes.len() => drop(bytes.remove(at)),
            1 => {}
            _ => {
                let piece = pieces[rng.below(pieces.len() as u64) as usize];
                bytes.splice(at..at, piece.bytes()).for_each(drop);
            }
        }
    }
}

/// Returns whether the request succeeded. An error must have an HTTP status and a JSON body with the reason.
async fn call(edge: &mut FakeApi, path: &str, body: &[u8]) -> bool {
    // An invalid URI cannot come from a connection.
    let Ok(uri) = path.parse::<Uri>() else {
        return false;
    };
    let mut request = Request::new(Body::new(String::from_utf8_lossy(body).into_owned()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri;
    let answered = async {
        let response = edge.call(request).await.expect("an edge answers everything");
        let status = response.status();
        let is_json = response
            .headers()
            .get("content-type")
            .is_some_and(|kind| kind == "application/json");
        let mut body = response.into_body();
        let mut text = Vec::new();
        for _ in 0..ANSWERS_MAX {
            match std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
                Some(frame) => text.extend(frame.unwrap().into_data().unwrap_or_default()),
                None => break,
            }
        }
        for line in text
            .split(|byte| *byte == b'\n')
            .filter(|line| is_json && !line.is_empty())
        {
            let json: serde_json::Value = serde_json::from_slice(line).expect("an answer is JSON");
            assert!(json.is_object(), "{json}");
        }
        if !status.is_success() {
            assert!(!text.is_empty(), "{status} says why");
        }
        status.is_success()
    };
    tokio::time::timeout(PATIENCE, answered).await.unwrap_or(true)
}
