//! Tests transport behaviours of real clients: version headers, pings, unusual authorities and compression.

use super::*;
use crate::wire::connections::{metric, metrics};
use almadia_test_server::http2::{
    DATA, END_HEADERS, END_STREAM, HEADERS, PING, RawHttp2Connection, frame, header_block, packed, payload,
    request,
};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use std::io::Write;
use tonic::metadata::MetadataValue;

const PUT: &str = "/etcdserverpb.KV/Put";

fn zipped(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(bytes).expect("memory takes everything");
    encoder.finish().expect("memory takes everything")
}

#[tokio::test]
async fn requests_are_counted_by_client_api_version() {
    let mut server = TestServer::new().await;
    let mut request = tonic::Request::new(put_request("k", "v"));
    let version = MetadataValue::from_static("3.5.30");
    request.metadata_mut().insert("client-api-version", version);
    server.kv.put(request).await.expect("it is a version");
    server.must_put("k", "v").await;
    let text = metrics(&server).await;
    for line in [
        "etcd_server_client_requests_total{client_api_version=\"3.5.30\",type=\"unary\"} 1",
        "etcd_server_client_requests_total{client_api_version=\"unknown\",type=\"unary\"} 1",
        "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 2",
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
}

#[tokio::test]
async fn non_utf8_client_api_version_is_rejected() {
    let mut server = TestServer::new().await;
    let mut put = tonic::Request::new(put_request("k", "v"));
    let version = MetadataValue::try_from(&b"\xff\xfe"[..]).expect("a header may hold any bytes");
    put.metadata_mut().insert("client-api-version", version);
    let expected = (
        Code::InvalidArgument,
        "etcdserver: invalid client api version".to_owned(),
    );
    assert_eq!(refusal(server.kv.put(put).await), expected);
    let refused = "grpc_server_handled_total{grpc_code=\"InvalidArgument\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    assert_eq!(metric(&server, refused).await, 1.0);
    assert_eq!(
        server
            .backend
            .proposals
            .load(std::sync::atomic::Ordering::Relaxed),
        0
    );
}

/// The client never gets "too many pings", even without any request.
#[tokio::test]
async fn pings_are_acknowledged_without_limit() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    for number in 0..200u64 {
        wire.say(&frame(PING, 0, 0, &number.to_be_bytes())).await;
        let answer = wire.hear_kind(PING).await.expect("the connection is kept");
        assert_eq!(answer.payload, number.to_be_bytes().to_vec());
    }
    let block = header_block(PUT, b"localhost", &[]);
    wire.say(&request(1, &block, &payload(&put_request("k", "v"))))
        .await;
    wire.hear_kind(DATA).await.expect("it is still served");
}

/// Covers the authorities that clients send and etcd accepts: a host name, an address, a list of hosts, a Unix socket
/// path, and the value sent by clientv3 3.5.0.
#[tokio::test]
async fn unusual_authorities_are_accepted() {
    let mut server = TestServer::new().await;
    for authority in [
        &b"localhost:2379"[..],
        b"127.0.0.1:2379",
        b"[::1]:2379",
        b"etcd-0.etcd.default.svc:2379",
        b"10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379",
        b"#initially=[http://127.0.0.1:2379]",
        b"%2Ftmp%2Falmadia.sock",
        b"/tmp/almadia.sock",
        b"",
    ] {
        let mut wire = RawHttp2Connection::open(server.address).await;
        let block = header_block(PUT, authority, &[]);
        let key = format!("from {}", String::from_utf8_lossy(authority));
        wire.say(&request(1, &block, &payload(&put_request(&key, "v"))))
            .await;
        let answered = loop {
            match wire.hear().await {
                Some(frame) if frame.stream == 1 => break frame.kind == HEADERS,
                Some(_) => {}
                None => break false,
            }
        };
        assert_eq!(server.must_get(get_request(&key)).await.count, 1, "{key:?}");
        assert!(answered, "{key:?}");
    }
}

/// An authority that lists several hosts matches no whitelist entry, and a `host` header cannot override it.
#[tokio::test]
async fn multi_host_authority_never_matches_whitelist() {
    let server = TestServer::with(almadia_etcd::Config {
        host_whitelist: ["a", "::1", "!!!!!!!"].map(str::to_owned).to_vec(),
        ..Default::default()
    })
    .await;
    for (authority, expected) in [
        ("a:1", "etcdserver"),
        ("a:1,a:2", "not a single host"),
        ("[::1]:1,[::1]:2", "not a single host"),
        ("", "not a single host"),
    ] {
        // GET, http, the path, the authority and `host: a`.
        let mut block = b"\x82\x86\x04\x08/version\x01".to_vec();
        block.push(u8::try_from(authority.len()).expect("short"));
        block.extend(authority.as_bytes());
        block.extend(b"\x0f\x17\x01a");
        let mut wire = RawHttp2Connection::open(server.address).await;
        wire.say(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &block))
            .await;
        let body = wire.hear_kind(DATA).await.expect("it is answered").payload;
        assert!(
            String::from_utf8_lossy(&body).contains(expected),
            "{authority}: {body:?}"
        );
    }
}

#[tokio::test]
async fn gzip_requests_are_accepted() {
    let mut server = TestServer::new().await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let block = header_block(PUT, b"localhost", &[("grpc-encoding", b"gzip")]);
    let put = put_request("k", &"v".repeat(100_000));
    wire.say(&request(1, &block, &packed(1, &zipped(&put.encode_to_vec()))))
        .await;
    wire.hear_kind(DATA).await.expect("it is carried out");
    // Each message has its own flag for compression.
    wire.say(&request(3, &block, &payload(&put_request("plain", "v"))))
        .await;
    wire.hear_kind(DATA).await.expect("it is carried out");
    let found = server.must_get(get_request("k")).await;
    assert_eq!(found.kvs[0].value.len(), 100_000);
}

/// Covers a decompression bomb (a few kilobytes that expand to a gigabyte) and invalid gzip data.
#[tokio::test]
async fn decompression_is_bounded() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let block = header_block(PUT, b"localhost", &[("grpc-encoding", b"gzip")]);
    let bomb = zipped(&vec![0; 64 << 20]);
    assert!(bomb.len() < 100 << 10);
    wire.say(&request(1, &block, &packed(1, &bomb))).await;
    wire.hear_kind(HEADERS).await.expect("it is answered");
    wire.say(&request(3, &block, &packed(1, b"this is not gzip")))
        .await;
    wire.hear_kind(HEADERS).await.expect("it is answered");
    let unknown = header_block(PUT, b"localhost", &[("grpc-encoding", b"snappy")]);
    wire.say(&request(5, &unknown, &packed(1, b"x"))).await;
    wire.hear_kind(HEADERS).await.expect("it is answered");
    for code in ["ResourceExhausted", "Internal", "Unimplemented"] {
        let refused = format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}}"
        );
        assert_eq!(metric(&server, &refused).await, 1.0, "{code}");
    }
}
