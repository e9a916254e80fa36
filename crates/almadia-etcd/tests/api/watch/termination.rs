//! Tests stream termination on leader loss, shutdown and client disconnect.

use super::*;
use almadia_etcd::Config;
use almadia_test_server::BackendFaults;
use tonic::Code;

fn no_leader(no_leader: bool) -> BackendFaults {
    BackendFaults {
        no_leader,
        ..BackendFaults::default()
    }
}

/// New streams fail immediately, and open ones end after a grace period.
#[tokio::test]
async fn streams_requiring_leader_end_without_one() {
    let limit = Duration::from_millis(60);
    let server = TestServer::with(Config {
        leaderless_max: limit,
        ..Config::default()
    })
    .await;
    let channel = server.channel().await;
    let mut wants = Client::open(&channel, true).await.expect("there is a leader");
    let mut wants_none = server.client().await;
    wants.watch(one("k")).await;
    wants_none.watch(one("k")).await;
    server.backend.set_faults(no_leader(true));
    let status = wants.end_or_next().await.expect_err("it is cut");
    let refused = Client::open(&channel, true).await.err().expect("it is refused");
    for status in [status, refused] {
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.message(), "etcdserver: no leader");
    }
    Client::open(&channel, false)
        .await
        .expect("a stream without that requirement is served");
    server.backend.set_faults(no_leader(false));
    server.put("k", "v").await;
    assert_eq!(shorts(&wants_none.next().await), ["k=v@2"]);
    Client::open(&channel, true)
        .await
        .expect("there is a leader again");
}

/// A member in quarantine sends no more events: its streams end with an error that makes clients use another member,
/// and it accepts no new ones until it is repaired.
#[tokio::test]
async fn quarantined_member_ends_streams() {
    let server = TestServer::new().await;
    let channel = server.channel().await;
    let mut client = server.client().await;
    client.watch(all()).await;
    let fenced = |fenced| BackendFaults {
        fenced,
        ..BackendFaults::default()
    };
    server.backend.set_faults(fenced(true));
    let status = client.end_or_next().await.expect_err("it is cut");
    let refused = Client::open(&channel, false).await.err().expect("it is refused");
    for status in [status, refused] {
        // Go's client opens a watch again on another member after this code, and ends it after most others.
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.message(), "etcdserver: unhealthy cluster");
    }
    server.backend.set_faults(fenced(false));
    let mut client = Client::open(&channel, false).await.expect("it serves again");
    client.watch(one("k")).await;
    server.put("k", "v").await;
    assert_eq!(shorts(&client.next().await), ["k=v@2"]);
}

/// A half-closed stream receives events until its last watch is cancelled, and then ends. jetcd cancels the watch and
/// half-closes the stream but never cancels it, so such streams would otherwise accumulate.
#[tokio::test]
async fn half_closed_stream_ends_with_its_last_watch() {
    let server = TestServer::new().await;
    let half_closed = async |client: &mut Client| {
        client.requests = None;
        let status = client.end_or_next().await.expect_err("it ends");
        assert_eq!(
            (status.code(), status.message()),
            (Code::Cancelled, "etcdserver: watch canceled")
        );
    };
    let mut listening = server.client().await;
    listening.watch(one("k")).await;
    listening.requests = None;

    let mut cancelled = server.client().await;
    let id = cancelled.watch(one("k")).await.watch_id;
    cancelled.cancel(id).await;
    assert!(cancelled.next().await.canceled);
    half_closed(&mut cancelled).await;

    let mut refused = server.client().await;
    refused.says_nothing().await;
    half_closed(&mut refused).await;

    server.put("k", "1").await;
    server.compact(server.put("k", "2").await).await;
    let mut compacted = server.client().await;
    compacted.watch(from(1, one("k"))).await;
    assert!(compacted.next().await.compact_revision > 0);
    half_closed(&mut compacted).await;

    let mut heard = Vec::new();
    while heard.len() < 2 {
        heard.extend(shorts(&listening.next().await));
    }
    assert_eq!(heard, ["k=1@2", "k=2@3"]);
}

#[tokio::test]
async fn streams_survive_brief_leader_loss() {
    let server = TestServer::with(Config {
        leaderless_max: Duration::from_secs(3600),
        ..Config::default()
    })
    .await;
    let channel = server.channel().await;
    let mut client = Client::open(&channel, true).await.expect("there is a leader");
    client.watch(one("k")).await;
    server.backend.set_faults(no_leader(true));
    client.says_nothing().await;
    server.backend.set_faults(no_leader(false));
    server.put("k", "v").await;
    assert_eq!(shorts(&client.next().await), ["k=v@2"]);
}

/// Graceful shutdown does not wait for open-ended streams.
#[tokio::test]
async fn shutdown_ends_streams() {
    let server = TestServer::new().await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = server.client().await;
        client.watch(all()).await;
        clients.push(client);
    }
    let stopped = tokio::spawn(server.stop());
    for mut client in clients {
        let status = client.end_or_next().await.expect_err("it ends");
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.message(), "etcdserver: server stopped");
    }
    timeout(PATIENCE, stopped)
        .await
        .expect("the stop is done")
        .expect("without a panic");
}

#[tokio::test]
async fn disconnect_releases_watchers() {
    let server = TestServer::new().await;
    let hub = almadia_etcd::WatchBackend::watches(server.backend.as_ref());
    let mut client = server.client().await;
    for _ in 0..10 {
        client.watch(all()).await;
    }
    assert_eq!(hub.live(), 10);
    drop(client);
    timeout(PATIENCE, async {
        while hub.live() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("its watchers go");
}

#[tokio::test]
async fn shutdown_does_not_wait_for_stalled_clients() {
    let server = TestServer::with(Config {
        request_timeout: Duration::from_millis(300),
        ..Config::default()
    })
    .await;
    let mut client = server.client().await;
    client.watch(all()).await;
    let value = "v".repeat(1 << 20);
    for _ in 0..20 {
        server.put("k", &value).await;
    }
    timeout(PATIENCE, server.stop()).await.expect("the stop is done");
    drop(client);
}
