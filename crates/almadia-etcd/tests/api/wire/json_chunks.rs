//! Tests that each response of a JSON stream is one chunk, within the memory budget.

use super::memory_server::{MemoryServer, chunk};
use almadia_etcd::Limits;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LONG_PAUSE: Duration = Duration::from_secs(500);

#[tokio::test(start_paused = true)]
async fn paused_watcher_gets_each_response_as_one_chunk() {
    let edge = MemoryServer::new(Limits::default());
    let mut watcher = edge.watch().await;
    for len in [4, 60_000, 2_000_000, 4] {
        edge.put(len).await;
        sleep(LONG_PAUSE).await;
        let response = chunk(&mut watcher).await.unwrap();
        assert_eq!(
            response["result"]["events"][0]["kv"]["value"]
                .as_str()
                .unwrap()
                .len(),
            len
        );
    }
}

#[tokio::test(start_paused = true)]
async fn unread_chunk_holds_its_memory_until_its_client_is_disconnected() {
    // Memory for one large response at a time.
    let edge = MemoryServer::new(Limits {
        answer_bytes_max: 1024,
        ..Limits::default()
    });
    let mut stalled = edge.watch().await;
    edge.put(1_000_000).await;
    sleep(Duration::from_secs(1)).await;
    let mut reader = edge.watch().await;
    edge.put(1_000_000).await;
    assert!(
        timeout(Duration::from_secs(10), chunk(&mut reader))
            .await
            .is_err()
    );
    assert!(timeout(LONG_PAUSE, chunk(&mut reader)).await.unwrap().is_some());
    assert!(chunk(&mut stalled).await.is_none());
}
