//! Tests the StatefulSet watch against a fake Kubernetes API.
//!
//! The tests cover token rotation, ended watches and invalid responses.

use super::*;
use crate::config::TargetSizeSource;
use crate::kubernetes::stub::FakeApiServer;
use crate::target_size::TargetSizeWatch;

async fn becomes(size: &mut watch::Receiver<Option<u32>>, target_size: u32) {
    let heard = size.wait_for(|size| *size == Some(target_size));
    let heard = timeout(Duration::from_secs(20), heard).await;
    heard.expect("heard of in time").unwrap();
}

fn followed(source: Source) -> TargetSizeWatch {
    TargetSizeWatch::of(TargetSizeSource::StatefulSet(source), 0)
}

/// One `get` and one `watch` on the object deliver each change immediately.
#[tokio::test]
async fn target_size_follows_replica_count() {
    let api = FakeApiServer::new().await;
    let target_size = followed(api.object("almadia"));
    let mut size = target_size.size();
    becomes(&mut size, 3).await;
    while api.asked().len() < 2 {
        tokio::task::yield_now().await;
    }
    api.scale("5");
    becomes(&mut size, 5).await;
    api.scale("0");
    becomes(&mut size, 0).await;
    let path = "/apis/apps/v1/namespaces/stores/statefulsets";
    let watch = format!("{path}?watch=true&fieldSelector=metadata.name%3Dalmadia&timeoutSeconds=30");
    assert_eq!(
        api.asked(),
        [format!("{path}/almadia"), watch],
        "nothing else is asked for"
    );
}

#[tokio::test]
async fn short_lived_watches_are_reopened_with_backoff() {
    let api = FakeApiServer::new().await;
    api.state().ends_watches = true;
    let started_at = std::time::Instant::now();
    let target_size = followed(api.object("almadia"));
    while api.asked().len() < 5 {
        sleep(Duration::from_millis(10)).await;
    }
    let elapsed = started_at.elapsed();
    assert!(elapsed >= PAUSE_MIN * 3, "a third attempt after {elapsed:?}");
    api.scale("5");
    becomes(&mut target_size.size(), 5).await;
}

/// The last size stays in effect across watch errors, token rotation and rejections, and later changes are detected.
#[tokio::test]
async fn api_errors_keep_last_known_size() {
    let api = FakeApiServer::new().await;
    let source = api.object("almadia");
    let target_size = followed(source.clone());
    let mut size = target_size.size();
    becomes(&mut size, 3).await;
    while api.asked().len() < 2 {
        tokio::task::yield_now().await;
    }
    api.state().refusal = Some("403 Forbidden");
    api.tell("{\"type\":\"ERROR\",\"object\":{\"code\":410}}\n");
    while api.asked().len() < 3 {
        tokio::task::yield_now().await;
    }
    assert_eq!(*size.borrow(), Some(3));
    {
        let mut state = api.state();
        state.refusal = None;
        state.token = "second".to_owned();
    }
    std::fs::write(source.account.join("token"), "second").unwrap();
    api.scale("4");
    target_size.refresh().await;
    assert_eq!(
        *size.borrow(),
        Some(4),
        "whoever stops need not wait for the next look"
    );
}

#[tokio::test]
async fn api_rejections_produce_actionable_errors() {
    let api = FakeApiServer::new().await;
    let source = api.object("almadia");
    let (tell, size) = watch::channel(None);
    for (refusal, words) in [
        ("403 Forbidden", "needs get and watch on statefulset almadia"),
        ("404 Not Found", "StatefulSet almadia was not found"),
        ("500 Internal Server Error", "API returned 500"),
    ] {
        api.state().refusal = Some(refusal);
        let told = look(&source, &tell).await.unwrap_err();
        assert!(
            told.contains(words) && !told.contains('\n'),
            "{told} should contain {words}"
        );
    }
    api.state().refusal = None;
    for (size, words) in [
        ("10", "above 9"),
        ("\"many\"", "not a number"),
        ("}", "cannot parse"),
    ] {
        api.state().size = size.to_owned();
        let told = look(&source, &tell).await.unwrap_err();
        assert!(told.contains(words), "{told} should contain {words}");
    }
    std::fs::write(source.account.join("token"), "stolen").unwrap();
    let told = look(&source, &tell).await.unwrap_err();
    assert!(told.contains("401"), "{told}");
    std::fs::remove_file(source.account.join("token")).unwrap();
    let told = look(&source, &tell).await.unwrap_err();
    assert!(told.contains("token"), "{told}");
    assert_eq!(*size.borrow(), None);
}

#[test]
fn missing_replicas_field_defaults_to_one() {
    let object = br#"{"metadata":{"resourceVersion":"7"},"spec":{}}"#;
    assert_eq!(size_of(object), Ok(1));
    assert!(size_of(b"[]").is_err() && size_of(b"").is_err());
    assert_eq!(size_after(br#"{"type":"DELETED","object":{}}"#), Ok(None));
    assert!(size_after(b"\0").is_err());
}
