//! Tests requested and periodic progress notifications.

use super::*;
use almadia_etcd::Config;

/// One response covers all watches of the stream. It has the current revision, and follows every event up to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requested_progress_never_overtakes_events() {
    let server = TestServer::new().await;
    let mut client = server.client().await;
    for _ in 0..20 {
        let request = pb::WatchCreateRequest {
            prev_kv: true,
            ..all()
        };
        client.watch(request).await;
    }
    let mut told = vec![1; 20];
    for _ in 0..50 {
        let mut written = 0;
        for _ in 0..5 {
            written = server.put("k", "v").await;
        }
        client.ask_progress().await;
        loop {
            let answer = client.next().await;
            if answer.watch_id == -1 {
                assert!(answer.events.is_empty() && !answer.created && !answer.canceled);
                assert!(
                    revision(answer.header) >= written,
                    "what was acknowledged is in it"
                );
                assert!(told.iter().all(|told| *told == written), "{told:?} at {written}");
                break;
            }
            for event in &answer.events {
                let at = event.kv.as_ref().expect("every event has a key").mod_revision;
                let told = &mut told[answer.watch_id as usize];
                assert_eq!(at, *told + 1, "no gap and nothing twice");
                *told = at;
            }
        }
    }
}

/// There is no response without a watch, or while one has not caught up; the client retries.
#[tokio::test]
async fn progress_request_requires_synced_watches() {
    let server = TestServer::new().await;
    server.put("k", "v").await;
    let mut client = server.client().await;
    client.ask_progress().await;
    client.says_nothing().await;
    client.watch(one("k")).await;
    client.ask_progress().await;
    let answer = client.next().await;
    assert_eq!((answer.watch_id, revision(answer.header)), (-1, 2));
    client.cancel(0).await;
    client.next().await;
    client.ask_progress().await;
    client.says_nothing().await;
}

/// Only watches that set `progress_notify` get notifications.
#[tokio::test]
async fn idle_watch_gets_periodic_progress_notifications() {
    let server = TestServer::with(Config {
        progress_interval: Duration::from_millis(100),
        ..Config::default()
    })
    .await;
    server.put("k", "v").await;
    let mut client = server.client().await;
    for (id, progress_notify) in [(1, true), (2, false)] {
        let request = pb::WatchCreateRequest {
            watch_id: id,
            progress_notify,
            ..one("k")
        };
        client.watch(request).await;
    }
    // Another stream's watch of a future revision receives nothing before that revision.
    let mut early = server.client().await;
    let request = pb::WatchCreateRequest {
        progress_notify: true,
        ..from(10, one("k"))
    };
    early.watch(request).await;
    for expected in 2..5 {
        let answer = client.next().await;
        assert_eq!(
            (answer.watch_id, answer.events.len(), answer.created),
            (1, 0, false)
        );
        assert_eq!(revision(answer.header), expected);
        server.put("other", "v").await;
    }
    early.says_nothing().await;
}
