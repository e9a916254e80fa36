//! Tests the data of the console's usage page.

use super::client::{ask, get, post};
use super::console::{assert_guarded, enable_auth};
use crate::server::TestServer;
use almadia_command::{Control, ControlKind, Quota};
use serde_json::json;

#[tokio::test]
async fn usage_is_reported_to_root_only() {
    let server = TestServer::new().await;
    let at = server.address;
    server.backend.begin_history(1000);
    for (prefix, keys) in [("0/", 5), ("a/", 2)] {
        let mut quota = Quota::default();
        (quota.prefix, quota.keys) = (prefix.into(), Some(keys));
        let applied = server
            .backend
            .apply(Control::from(ControlKind::SetQuota(quota)).into());
        applied.outcome.result.unwrap();
    }
    // The key is `a/b`.
    post(at, "/v3/kv/put", r#"{"key":"YS9i","value":"dg=="}"#).await;
    let sizes = get(at, "/console/usage/du").await;
    assert_guarded(&sizes);
    let expected = json!([{"prefix": "YS8", "keys": 1, "live_bytes": 4, "history_bytes": 0}]);
    assert_eq!(sizes.json()["prefixes"], expected);
    assert_eq!(
        get(at, "/console/usage/du?prefix=eA").await.json()["total"]["keys"],
        0
    );
    assert_eq!(get(at, "/console/usage/du?prefix=*").await.status, 400);
    let fullest = json!({
        "prefix": "YS8", "bytes": null, "keys": 2, "priority": null, "writes_per_second": null,
        "used_bytes": 4, "used_keys": 1,
    });
    assert_eq!(
        get(at, "/console/usage/quotas").await.json()["quotas"][0],
        fullest
    );
    let [root, ann, _] = enable_auth(at).await;
    for page in ["du", "top", "quotas"] {
        let path = format!("/console/usage/{page}");
        assert_eq!(get(at, &path).await.status, 400, "{page}");
        for (token, status) in [(&ann, 403), (&root, 200)] {
            let answer = ask(at, "GET", &path, &[("Authorization", token)], "").await;
            assert_eq!(answer.status, status, "{page}");
        }
    }
}
