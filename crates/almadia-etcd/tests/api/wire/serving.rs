//! Tests concurrent clients and graceful shutdown.

use super::startup::accept;
use super::*;
use almadia_etcd::Config;
use almadia_test_server::http2::{ACK, PING, WINDOW_UPDATE, frame, greeting, hear};
use almadia_test_server::{FakeBackend, serve};
use tokio::io::{AsyncWriteExt, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Each client reads its own last write, whatever others do on the same connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_clients_on_few_connections_see_their_own_writes() {
    let server = TestServer::new().await;
    let mut clients = JoinSet::new();
    for connection in 0..4 {
        let channel = server.channel().await;
        for number in 0..16 {
            let mut kv = crate::server::kv_client(channel.clone());
            clients.spawn(async move {
                let key = format!("{connection}/{number}");
                for round in 0..20 {
                    // Sizes on both sides of every limit in the transport.
                    let value = "v".repeat(round * round * 60 + round);
                    kv.put(put_request(&key, &value))
                        .await
                        .expect("the put is well formed");
                    let found = kv
                        .range(get_request(&key))
                        .await
                        .expect("well formed")
                        .into_inner();
                    assert_eq!(found.kvs[0].value, value);
                }
            });
        }
    }
    while let Some(client) = clients.join_next().await {
        client.expect("no client panics");
    }
}

#[tokio::test]
async fn graceful_stop_ends_idle_connections() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    let address = server.address;
    server.stop().await;
    assert!(
        tokio::net::TcpStream::connect(address).await.is_err(),
        "the listener is closed"
    );
}

/// On TCP, a frame that reaches a closed socket resets the connection, and the client loses its last responses.
#[tokio::test(start_paused = true)]
async fn graceful_stop_waits_for_client_to_close() {
    let (connections, incoming) = mpsc::unbounded_channel();
    let (mut client, connection) = duplex(64 * 1024);
    client.write_all(&greeting()).await.unwrap();
    connections.send(connection).unwrap();
    let server = tokio::spawn(serve(
        FakeBackend::new(),
        Config::default(),
        accept(incoming),
        Box::pin(async {}),
    ));

    while let Some(received) = hear(&mut client).await {
        if received.kind == PING {
            client
                .write_all(&frame(PING, ACK, 0, &received.payload))
                .await
                .unwrap();
        }
    }
    let late = frame(WINDOW_UPDATE, 0, 0, &1u32.to_be_bytes());
    client.write_all(&late).await.expect("the server still reads");
    assert!(!server.is_finished());
    drop(client);
    server.await.unwrap();
}
