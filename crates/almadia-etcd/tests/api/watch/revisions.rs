//! Tests how revisions are divided into responses.

use super::*;
use futures_util::future::join_all;

/// Some libraries read only the first event of a response. The cases cover batches that are encoded at once, batches
/// that are streamed, events larger than a frame, and more events than a stream's inbox holds.
#[tokio::test]
async fn each_new_revision_has_its_own_response() {
    for (puts, value_bytes, watches) in [(50, 1, 1), (150, 1000, 1), (8, 50_000, 1), (100, 1, 30)] {
        let (server, value) = (TestServer::new().await, "v".repeat(value_bytes));
        let mut client = server.client().await;
        for _ in 0..watches {
            client.watch(all()).await;
        }
        let keys = Vec::from_iter((0..puts).map(|key| key.to_string()));
        join_all(keys.iter().map(|key| server.put(key, &value))).await;
        let deleted_at = server.delete("\0", "\0").await;
        let mut reached = vec![1; watches];
        while reached.iter().any(|at| *at < deleted_at) {
            let response = client.next().await;
            let at = &mut reached[response.watch_id as usize];
            *at += 1;
            let count = if *at == deleted_at { puts } else { 1 };
            assert_eq!(
                (revision(response.header), revisions(&response)),
                (*at, vec![*at; count])
            );
        }
    }
}

/// As in etcd, the history before a watch's creation is batched.
#[tokio::test]
async fn earlier_revisions_share_a_response() {
    for value_bytes in [1, 20_000] {
        let (server, value) = (TestServer::new().await, "v".repeat(value_bytes));
        join_all(["a", "b", "c"].map(|key| server.put(key, &value))).await;
        let mut client = server.client().await;
        client.watch(from(1, all())).await;
        join_all(["d", "e"].map(|key| server.put(key, &value))).await;
        for expected in [(4, vec![2, 3, 4]), (5, vec![5]), (6, vec![6])] {
            let response = client.next().await;
            assert_eq!((revision(response.header), revisions(&response)), expected);
        }
    }
}

fn revisions(response: &pb::WatchResponse) -> Vec<i64> {
    let records = response.events.iter().flat_map(|event| &event.kv);
    records.map(|record| record.mod_revision).collect()
}
