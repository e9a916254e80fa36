//! Tests how a member's health is reported in probes and in its status.

use super::client::get;
use crate::server::TestServer;
use almadia_etcd::proto::almadia_v1::member_health_client::MemberHealthClient;
use almadia_etcd::proto::almadia_v1::{MemberHealthRequest, MemberHealthResponse};
use almadia_etcd::proto::etcdserverpb::StatusRequest;
use almadia_etcd::proto::grpc_health_v1::HealthCheckRequest;
use almadia_etcd::proto::grpc_health_v1::health_check_response::ServingStatus;
use almadia_etcd::proto::grpc_health_v1::health_client::HealthClient;
use almadia_etcd::{Health, HealthProblem};
use almadia_test_server::BackendFaults;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::transport::Channel;

/// Returns a member whose disk is slow and nearly full. `problem` is set if a majority of members is healthier.
async fn slow_member(problem: Option<HealthProblem>) -> TestServer {
    let mut health = Health::default();
    health.unsynced_age = Duration::from_millis(2500);
    health.sync_latency = Duration::from_secs(3);
    health.low_on_space = true;
    health.leader_priority = 7;
    health.problem = problem;
    let server = TestServer::new().await;
    server.backend.set_faults(BackendFaults {
        health,
        ..BackendFaults::default()
    });
    server
}

async fn channel(server: &TestServer) -> Channel {
    server.channel().await
}

async fn grpc_health(server: &TestServer, service: &str) -> ServingStatus {
    let mut client = HealthClient::new(channel(server).await);
    let service = service.to_owned();
    let response = client.check(HealthCheckRequest { service }).await.unwrap();
    response.into_inner().status()
}

async fn member_health(server: &TestServer) -> MemberHealthResponse {
    let mut client = MemberHealthClient::new(channel(server).await);
    client
        .get(MemberHealthRequest::default())
        .await
        .unwrap()
        .into_inner()
}

async fn status_errors(server: &mut TestServer) -> Vec<String> {
    server
        .maintenance
        .status(StatusRequest {})
        .await
        .unwrap()
        .into_inner()
        .errors
}

#[tokio::test]
async fn stalled_or_full_disk_fails_readiness_but_not_liveness() {
    for problem in [HealthProblem::DiskStalled, HealthProblem::DiskFull] {
        let server = slow_member(Some(problem)).await;
        for path in ["/readyz", "/readyz/disk"] {
            let response = get(server.address, path).await;
            let expected = format!("[-]disk failed: {problem}\n\n");
            assert_eq!((response.status, response.body), (503, expected));
        }
        let health = get(server.address, "/health").await;
        assert_eq!(health.status, 503);
        assert_eq!(health.json()["reason"], format!("DISK ERROR:{problem}"));
        assert_eq!(grpc_health(&server, "").await, ServingStatus::NotServing);
        let barriers = server.backend.barriers.load(Ordering::Relaxed);
        assert_eq!(barriers, 0, "a linearizable read would wait for the disk");

        for path in ["/livez", "/health?serializable=true", "/readyz?exclude=disk"] {
            assert_eq!(get(server.address, path).await.status, 200, "{path}");
        }
        assert_eq!(grpc_health(&server, "liveness").await, ServingStatus::Serving);

        server.backend.set_faults(BackendFaults::default());
        assert_eq!(get(server.address, "/readyz").await.status, 200);
    }
}

/// A Kubernetes Service must keep its endpoints if all members are equally slow, or if one is merely low on capacity.
#[tokio::test]
async fn non_critical_conditions_do_not_fail_readiness() {
    for problem in [
        None,
        Some(HealthProblem::LowOnSpace),
        Some(HealthProblem::LowOnMemory),
    ] {
        let server = slow_member(problem).await;
        for path in ["/readyz", "/health"] {
            assert_eq!(get(server.address, path).await.status, 200, "{path} {problem:?}");
        }
        assert_eq!(grpc_health(&server, "").await, ServingStatus::Serving);
        assert!(!member_health(&server).await.fails_readiness);
    }
}

#[tokio::test]
async fn status_reports_health_problem() {
    let mut server = slow_member(Some(HealthProblem::DiskStalled)).await;
    let health = member_health(&server).await;
    assert_eq!(
        (health.problem.as_str(), health.fails_readiness),
        ("disk_stalled", true)
    );
    assert_eq!((health.unsynced_age_ms, health.sync_latency_ms), (2500, 3000));
    assert_eq!(
        (health.low_on_space, health.low_on_memory, health.leader_priority),
        (true, false, 7)
    );
    assert!(health.description.contains("disk"), "{health:?}");
    let expected = format!("member is unhealthy: {}", health.description);
    assert_eq!(status_errors(&mut server).await, [expected]);

    let mut server = slow_member(None).await;
    assert_eq!(member_health(&server).await.problem, "");
    assert!(status_errors(&mut server).await.is_empty());
}
