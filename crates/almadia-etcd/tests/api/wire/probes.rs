//! Tests that probes are answered when clients have exhausted a limit.

use super::memory_server::{MemoryServer, assert_ok, chunk, get, post};
use almadia_etcd::{Limits, ServedProtocols};
use almadia_test_server::http2::{DATA, END_HEADERS, END_STREAM, HEADERS, frame, greeting, hear, post_block};
use tokio::io::AsyncRead;

const PROBES: [&str; 4] = ["/livez", "/readyz", "/health", "/metrics"];

/// Returns an HTTP/2 connection's first bytes, with `GET /livez`.
pub(super) fn http2_probe() -> Vec<u8> {
    let mut block = post_block("/livez", b"localhost");
    // `:method: GET` in HPACK's static table.
    block[0] = 0x82;
    [greeting(), frame(HEADERS, END_HEADERS | END_STREAM, 1, &block)].concat()
}

pub(super) async fn assert_http2_ok(mut client: impl AsyncRead + Unpin) {
    loop {
        let frame = hear(&mut client).await.expect("the probe is answered");
        assert!(
            frame.kind != HEADERS || frame.flags & END_STREAM == 0,
            "the probe was refused"
        );
        if frame.kind == DATA {
            return assert_eq!(frame.payload, "ok\n");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_probes_are_served_at_connection_limit() {
    let edge = MemoryServer::new(Limits {
        connections_max: 1,
        ..Limits::default()
    });
    let _watcher = edge.watch().await;
    let mut silent = Vec::new();
    for served in [ServedProtocols::Metrics, ServedProtocols::Everything] {
        for _ in 0..300 {
            silent.push(edge.send(served, "").await);
        }
        for path in PROBES {
            assert_ok(&edge.exchange(served, &get(path)).await);
        }
        assert_http2_ok(edge.send(served, http2_probe()).await).await;
    }
    assert_ok(&edge.exchange(ServedProtocols::Everything, &get("/version")).await);
    assert_eq!(
        edge.exchange(ServedProtocols::Everything, &post("kv/put", r#"{"key":"YQ=="}"#))
            .await,
        ""
    );
    let mut grpc = edge.send(ServedProtocols::Everything, greeting()).await;
    assert!(
        hear(&mut grpc).await.is_none(),
        "a gRPC client must try another member"
    );
}

#[tokio::test(start_paused = true)]
async fn metrics_connections_do_not_count_towards_client_limit() {
    let edge = MemoryServer::new(Limits {
        connections_max: 2,
        ..Limits::default()
    });
    let mut watcher = edge.watch().await;
    let mut idle = edge.send(ServedProtocols::Everything, "").await;
    assert_ok(&edge.exchange(ServedProtocols::Metrics, &get("/livez")).await);
    let put = post("kv/put", r#"{"key":"YQ=="}"#);
    tokio::io::AsyncWriteExt::write_all(&mut idle, put.as_bytes())
        .await
        .unwrap();
    assert!(chunk(&mut watcher).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn probe_is_served_at_request_limit() {
    let edge = MemoryServer::new(Limits {
        requests_max: 0,
        ..Limits::default()
    });
    assert_http2_ok(edge.send(ServedProtocols::Everything, http2_probe()).await).await;
}
