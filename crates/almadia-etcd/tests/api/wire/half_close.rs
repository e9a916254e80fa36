//! Tests HTTP/1 clients that close their sending side after the request.

use super::memory_server::{MemoryServer, assert_ok, get, post};
use almadia_etcd::{Limits, ServedProtocols};
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn half_closed_client_gets_complete_response() {
    let edge = MemoryServer::new(Limits::default());
    let exchange = async |request: &str| edge.exchange(ServedProtocols::Everything, request).await;
    for path in ["/livez", "/readyz", "/version", "/metrics"] {
        assert_ok(&exchange(&get(path)).await);
        assert_ok(&exchange(&format!("GET {path} HTTP/1.0\r\n\r\n")).await);
    }
    assert_eq!(
        exchange(&get("/livez").repeat(3)).await.matches("200 OK").count(),
        3
    );
    edge.put(1_000_000).await;
    let large = exchange(&post("kv/range", r#"{"key":"YQ=="}"#)).await;
    assert!(large.len() > 1_000_000 && large.ends_with("\r\n0\r\n\r\n"));
}

#[tokio::test(start_paused = true)]
async fn disconnected_client_leaves_lock_queue() {
    let edge = MemoryServer::new(Limits::default());
    let lock = post("lock/lock", r#"{"name":"YQ=="}"#);
    let keys_after_a_pause = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let range = post("kv/range", r#"{"key":"YQ==","range_end":"Yg=="}"#);
        edge.exchange(ServedProtocols::Everything, &range)
            .await
            .matches("create_revision")
            .count()
    };
    let _holder = edge.send(ServedProtocols::Everything, &lock).await;
    assert_eq!(keys_after_a_pause().await, 1);
    let waiter = edge.send(ServedProtocols::Everything, &lock).await;
    assert_eq!(keys_after_a_pause().await, 2);
    drop(waiter);
    assert_eq!(keys_after_a_pause().await, 1);
}
