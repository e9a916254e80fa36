//! Tests gRPC's health service.

use super::*;
use almadia_etcd::proto::grpc_health_v1::{self as pb, health_client::HealthClient};
use almadia_test_server::BackendFaults;
use pb::health_check_response::ServingStatus;
use tonic::Code;

fn asking(service: &str) -> pb::HealthCheckRequest {
    pb::HealthCheckRequest {
        service: service.to_owned(),
    }
}

/// A liveness probe must not restart a member that has lost its quorum.
#[tokio::test]
async fn liveness_needs_no_leader() {
    let server = TestServer::new().await;
    server.backend.set_faults(BackendFaults {
        no_leader: true,
        ..BackendFaults::default()
    });
    let mut client = HealthClient::new(server.channel().await);
    let checked = client.check(asking("liveness")).await.unwrap().into_inner();
    assert_eq!(checked.status(), ServingStatus::Serving);
    let mut watch = client.watch(asking("liveness")).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap(), Some(checked));
}

/// The empty service name is SERVING while a leader is known. As in etcd, there is no per-service status.
#[tokio::test]
async fn health_is_serving_only_with_leader() {
    let server = TestServer::new().await;
    let mut client = HealthClient::new(server.channel().await);
    let mut watching = client.watch(asking("")).await.expect("it is served").into_inner();
    let mut stranger = client
        .watch(asking("other"))
        .await
        .expect("it is served")
        .into_inner();
    let unknown = stranger.message().await.expect("it goes on").expect("it says so");
    assert_eq!(unknown.status(), ServingStatus::ServiceUnknown);
    for (no_leader, expected) in [
        (false, ServingStatus::Serving),
        (true, ServingStatus::NotServing),
        (false, ServingStatus::Serving),
    ] {
        server.backend.set_faults(BackendFaults {
            no_leader,
            ..BackendFaults::default()
        });
        let answer = client.check(asking("")).await.expect("it answers").into_inner();
        assert_eq!(answer.status(), expected);
        let told = watching.message().await.expect("it goes on").expect("it is told");
        assert_eq!(told.status(), expected);
    }
    let status = client
        .check(asking("etcdserverpb.KV"))
        .await
        .expect_err("no such name");
    assert_eq!(
        (status.code(), status.message()),
        (Code::NotFound, "unknown service")
    );
    drop(client);
    server.stop().await;
    assert!(watching.message().await.is_err(), "a stop ends it");
}

#[tokio::test]
async fn new_voter_is_live_but_not_ready_until_it_votes() {
    let server = TestServer::new().await;
    let mut client = HealthClient::new(server.channel().await);
    let passes = async |path| crate::http::client::get(server.address, path).await.status == 200;
    for votes in [false, true] {
        server.backend.cluster.await_vote(!votes);
        let checked = client.check(asking("")).await.unwrap().into_inner();
        assert_eq!(checked.status() == ServingStatus::Serving, votes);
        assert_eq!([passes("/readyz").await, passes("/health").await], [votes; 2]);
        assert!(passes("/livez").await && passes("/health?serializable=true").await);
    }
}
