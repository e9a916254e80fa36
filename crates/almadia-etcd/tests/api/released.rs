//! Tests the released `serve` functions for a real member.
//!
//! `FakeBackend` covers the other generic ones, and the backend traits.

use crate::server::{connect, kv_client};
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_etcd::{Config, serve_member, serve_starting, serve_starting_member};
use almadia_member::Phase;
use almadia_test_cluster::TestCluster;
use almadia_test_server::listen;
use std::future::ready;
use std::sync::Arc;

#[tokio::test]
async fn released_functions_serve_until_shutdown() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let member = world.member(world.leader().await);
    for revision in 2..=4 {
        let (address, incoming) = listen().await;
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let stopped = Box::pin(async { drop(stopped.await) });
        let (member, config) = (member.clone(), Config::default());
        let status = Arc::new(|| (Phase::Starting, String::new()));
        let server = tokio::spawn(match revision {
            2 => serve_member(member, config, incoming, stopped),
            3 => {
                let started = Box::pin(ready((member, config.clone())));
                serve_starting_member(started, status, config, incoming, stopped)
            }
            _ => {
                let backend = Arc::new(almadia_etcd::internal::MemberBackend(member));
                Box::pin(serve_starting(
                    ready((backend, config.clone())),
                    status,
                    config,
                    incoming,
                    stopped,
                ))
            }
        });
        let mut client = kv_client(connect(&format!("http://{address}")).await);
        let put = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        let response = client.put(put).await.unwrap().into_inner();
        assert_eq!(response.header.unwrap().revision, revision);
        drop((stop, client));
        server.await.unwrap();
    }
}
