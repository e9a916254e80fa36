//! Tests revisions that are too large to be encoded at once.

use super::*;

const KEYS: usize = 150;

/// Returns values of varying length, so that frame boundaries fall in every part of an event.
fn value(number: usize) -> String {
    format!("{number:03}").repeat(number * number + 1)
}

/// A 3.3 MB deletion reaches synced and unsynced watchers as one response or as fragments, before any later response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_revision_is_split_only_into_fragments() {
    let server = TestServer::new().await;
    for number in 0..KEYS {
        server.put(&format!("{number:03}"), &value(number)).await;
    }
    let request = |fragment| pb::WatchCreateRequest {
        prev_kv: true,
        fragment,
        ..all()
    };
    let mut clients = Vec::new();
    for fragment in [false, true] {
        let mut live = server.client().await;
        live.watch(request(fragment)).await;
        clients.push((live, fragment));
    }
    let at = server.delete("\0", "\0").await;
    for fragment in [false, true] {
        let mut late = server.client().await;
        late.watch(from(at, request(fragment))).await;
        clients.push((late, fragment));
    }
    let expected: Vec<_> = (0..KEYS)
        .map(|number| format!("-{number:03}@{at}({})", value(number)))
        .collect();
    for (client, fragment) in &mut clients {
        client.ask_progress().await;
        let mut responses = vec![client.next().await];
        while responses.last().is_some_and(|response| response.fragment) {
            responses.push(client.next().await);
        }
        assert_eq!(responses.len(), if *fragment { 2 } else { 1 });
        assert!(responses.iter().all(|response| revision(response.header) == at));
        assert!(responses.iter().flat_map(shorts).eq(expected.iter().cloned()));
    }
    let after = server.put("after", "v").await;
    for (client, _) in &mut clients {
        let mut response = client.next().await;
        if response.watch_id == -1 {
            assert_eq!(revision(response.header), at);
            response = client.next().await;
        }
        assert_eq!(shorts(&response), [format!("after=v@{after}")]);
    }
}
