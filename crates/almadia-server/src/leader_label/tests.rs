//! Tests the leader label against a fake Kubernetes API.

use super::*;
use crate::kubernetes::stub::FakeApiServer;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const SET: &str = r#"{"metadata":{"labels":{"almadia/leader":"true"}}}"#;
const TAKEN_AWAY: &str = r#"{"metadata":{"labels":{"almadia/leader":null}}}"#;

/// Starts the labelling task, and returns a flag that controls whether the member leads.
fn start(pod: ApiObject) -> (Arc<AtomicBool>, JoinSet<()>) {
    let leads = Arc::new(AtomicBool::new(false));
    let said = leads.clone();
    let mut task = JoinSet::new();
    task.spawn(follow(pod, move || said.load(Ordering::Relaxed)));
    (leads, task)
}

async fn becomes(api: &FakeApiServer, merged: &[&str]) {
    let seen = async {
        while api.state().merged != merged {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let seen = timeout(Duration::from_secs(20), seen).await;
    seen.unwrap_or_else(|_| panic!("{:?} and not {merged:?}", api.state().merged));
}

/// A stale label from a previous container is removed at startup. Only the member's own pod is patched.
#[tokio::test]
async fn label_follows_the_leader() {
    let api = FakeApiServer::new().await;
    let (leads, _task) = start(api.object("almadia-1"));
    becomes(&api, &[TAKEN_AWAY]).await;
    leads.store(true, Ordering::Relaxed);
    becomes(&api, &[TAKEN_AWAY, SET]).await;
    leads.store(false, Ordering::Relaxed);
    becomes(&api, &[TAKEN_AWAY, SET, TAKEN_AWAY]).await;
    assert_eq!(api.asked(), ["/api/v1/namespaces/stores/pods/almadia-1"; 3]);
}

/// A rejected request is retried without blocking, and the current label is then written once.
#[tokio::test]
async fn rejected_patch_is_retried() {
    let api = FakeApiServer::new().await;
    let pod = api.object("almadia-1");
    api.state().refusal = Some("403 Forbidden");
    let refused = label(&pod, true).await.unwrap_err();
    assert!(refused.contains("needs patch on pod almadia-1"), "{refused}");
    let (leads, _task) = start(pod);
    while api.asked().len() < 2 {
        tokio::task::yield_now().await;
    }
    leads.store(true, Ordering::Relaxed);
    api.state().refusal = None;
    becomes(&api, &[SET]).await;
}
