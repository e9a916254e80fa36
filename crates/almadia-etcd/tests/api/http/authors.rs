//! Tests the authors and quota errors of writes through the gateway, locks and elections.

use super::client::post;
use crate::server::TestServer;
use almadia_command::{Author, Control, ControlKind, Quota};
use almadia_etcd::Backend;
use prost::Message;

/// Requests that create a key under `a/`, which is `YS8=` in base64.
const WRITES: [(&str, &str); 3] = [
    ("/v3/kv/put", r#"{"key":"YS8="}"#),
    ("/v3/lock/lock", r#"{"name":"YS9s"}"#),
    ("/v3/election/campaign", r#"{"name":"YS9l"}"#),
];

#[tokio::test]
async fn every_write_records_client_address() {
    let server = TestServer::new().await;
    server.backend.begin_history(1000);
    for (path, request) in WRITES {
        assert_eq!(post(server.address, path, request).await.status, 200, "{path}");
        let view = server.backend.view();
        let author = Author::decode(view.provenance(view.revision()).author).unwrap();
        assert!(author.address.starts_with("127.0.0.1:"), "{path}: {author:?}");
    }
}

#[tokio::test]
async fn quota_error_includes_prefix_for_every_write_method() {
    let server = TestServer::new().await;
    server.backend.begin_history(1000);
    let mut quota = Quota::default();
    (quota.prefix, quota.keys) = ("a/".into(), Some(0));
    let entry = Control::from(ControlKind::SetQuota(quota)).into();
    server.backend.apply(entry).outcome.result.unwrap();
    for (path, request) in WRITES {
        let error = post(server.address, path, request).await.json();
        let message = error["message"].as_str().unwrap();
        assert!(
            message.contains("quota exceeded for prefix \"a/\""),
            "{path}: {message}"
        );
    }
}
