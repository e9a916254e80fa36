//! Tests that one user cannot occupy all streams of a member.

use super::*;
use almadia_etcd::proto::etcdserverpb::watch_client::WatchClient;
use tonic::codegen::tokio_stream;
use tonic::{Status, Streaming};

const REQUESTS_MAX: usize = 64;

async fn open_stream(client: &Client) -> Result<Streaming<pb::WatchResponse>, Status> {
    let mut request = Request::new(tokio_stream::pending::<pb::WatchRequest>());
    if let Some(token) = &client.token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    let response = WatchClient::new(client.channel.clone()).watch(request).await?;
    Ok(response.into_inner())
}

#[tokio::test]
async fn one_user_cannot_exhaust_streams() {
    for is_logged_in in [true, false] {
        let mut config = config();
        config.limits.requests_max = REQUESTS_MAX;
        let guarded = AuthFixture::with(config).await;
        let (greedy, other) = match is_logged_in {
            true => (&guarded.ann, &guarded.nobody),
            false => (&guarded.nobody, &guarded.ann),
        };
        let mut streams = Vec::new();
        let refused = loop {
            match open_stream(greedy).await {
                Ok(stream) => streams.push(stream),
                Err(status) => break status,
            }
        };
        assert_eq!(refused.message(), "etcdserver: too many requests");
        assert_eq!(streams.len(), REQUESTS_MAX / 8 * 7);
        streams.push(open_stream(other).await.unwrap());
        streams.push(open_stream(&guarded.root).await.unwrap());
        guarded.root.get("a").await.unwrap();
    }
}

#[tokio::test]
async fn streams_of_root_do_not_shrink_the_reserve() {
    let mut config = config();
    config.limits.requests_max = REQUESTS_MAX;
    let guarded = AuthFixture::with(config).await;
    let mut streams = Vec::new();
    for _ in 0..REQUESTS_MAX / 4 {
        streams.push(open_stream(&guarded.root).await.unwrap());
    }
    while let Ok(stream) = open_stream(&guarded.ann).await {
        streams.push(stream);
    }
    assert_eq!(streams.len(), REQUESTS_MAX / 8 * 7);
    guarded.root.get("a").await.unwrap();
}
