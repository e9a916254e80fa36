//! Tests that the create revision of a lock's key is a fencing token.

use super::client::post;
use crate::server::TestServer;
use serde_json::json;

#[tokio::test]
async fn fencing_token_increases_even_with_same_lease() {
    let server = TestServer::new().await;
    let call =
        async |path, body: serde_json::Value| post(server.address, path, &body.to_string()).await.json();
    for lease in [1, 2] {
        call("/v3/lease/grant", json!({"ID": lease, "TTL": 600})).await;
    }
    let mut last_token = 0;
    for lease in [2, 1, 1, 2] {
        let key = call("/v3/lock/lock", json!({"name": "YQ==", "lease": lease})).await["key"].take();
        let found = call("/v3/kv/range", json!({"key": key})).await;
        let token: u64 = found["kvs"][0]["create_revision"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        assert!(token > last_token, "{token} after {last_token}");
        last_token = token;
        call("/v3/lock/unlock", json!({"key": key})).await;
    }
}
