//! Tests that fault injection requests reach the fault injector unchanged.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::*;
use almadia_command::MemberId;
use almadia_etcd::proto::almadia_v1 as own;
use almadia_etcd::{Config, FaultSwitch, IsolatedPeers};
use almadia_test_server::MEMBER;
use own::admin_client::AdminClient;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::transport::Channel;

/// The ID of another member in the fake backend.
const OTHER: u64 = 7;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A fault injector that only records its calls.
#[derive(Debug, Default)]
struct RecordingInjector {
    cut: Mutex<Vec<(IsolatedPeers, Option<Duration>)>>,
    crashes: Mutex<usize>,
}

impl FaultSwitch for RecordingInjector {
    fn cut(&self, from: IsolatedPeers, heal_after: Option<Duration>) {
        self.cut.lock().unwrap().push((from, heal_after));
    }

    fn cut_off(&self) -> IsolatedPeers {
        let cut = self.cut.lock().unwrap();
        cut.last().map_or(IsolatedPeers::Nobody, |(from, _)| from.clone())
    }

    fn crash(&self) {
        *self.crashes.lock().unwrap() += 1;
    }
}

async fn server(faults: Option<Arc<dyn FaultSwitch>>) -> (TestServer, AdminClient<Channel>) {
    let server = TestServer::with(Config {
        faults,
        ..Config::default()
    })
    .await;
    let admin = AdminClient::new(server.channel().await);
    (server, admin)
}

fn isolate(peers: &[u64], heal_after_ms: u64) -> own::IsolateRequest {
    own::IsolateRequest {
        peers: peers.to_vec(),
        heal_after_ms,
    }
}

#[tokio::test]
async fn fault_requests_reach_injector() {
    let noted = Arc::new(RecordingInjector::default());
    let (mut server, mut admin) = server(Some(noted.clone())).await;
    let answer = admin.isolate(isolate(&[OTHER], 1500)).await.unwrap().into_inner();
    assert_eq!(
        (answer.enabled, answer.isolated, answer.cut_from),
        (true, false, vec![OTHER])
    );
    assert_eq!(answer.member_id, MEMBER.get());
    let answer = admin.isolate(isolate(&[], 0)).await.unwrap().into_inner();
    assert_eq!((answer.isolated, answer.cut_from), (true, Vec::new()));
    let status = server.maintenance.status(pb::StatusRequest {}).await.unwrap();
    let told = status.into_inner().errors.join("\n");
    assert!(
        told.contains("cut off from peers") && told.contains("--enable-fault-injection"),
        "{told}"
    );
    let answer = admin.heal(own::HealRequest {}).await.unwrap().into_inner();
    assert_eq!((answer.enabled, answer.isolated), (true, false));
    admin.crash(own::CrashRequest {}).await.unwrap();
    let expected = [
        (
            IsolatedPeers::Some([MemberId(OTHER)].into()),
            Some(Duration::from_millis(1500)),
        ),
        (IsolatedPeers::All, None),
        (IsolatedPeers::Nobody, None),
    ];
    assert_eq!(*noted.cut.lock().unwrap(), expected);
    assert_eq!(*noted.crashes.lock().unwrap(), 1);
}

#[tokio::test]
async fn invalid_fault_requests_are_rejected() {
    let noted = Arc::new(RecordingInjector::default());
    let (_scene, mut admin) = server(Some(noted.clone())).await;
    let many: Vec<u64> = (1..=65).collect();
    for (request, code, words) in [
        (isolate(&[99], 0), Code::NotFound, "not found"),
        (isolate(&[MEMBER.get()], 0), Code::InvalidArgument, "from itself"),
        (
            isolate(&many, 0),
            Code::InvalidArgument,
            "too many peers (limit 64)",
        ),
        (isolate(&[], DAY_MS + 1), Code::InvalidArgument, "24 hours"),
    ] {
        let (found, text) = refusal(admin.isolate(request).await);
        assert!(found == code && text.contains(words), "{found:?}: {text}");
    }
    assert_eq!(*noted.cut.lock().unwrap(), []);
    assert!(
        admin.isolate(isolate(&[], DAY_MS)).await.is_ok(),
        "a day itself is allowed"
    );
}

/// Each error names the flag that enables fault injection, and the status shows no error.
#[tokio::test]
async fn fault_injection_is_disabled_by_default() {
    let (mut server, mut admin) = server(None).await;
    for answer in [
        refusal(admin.isolate(isolate(&[], 0)).await),
        refusal(admin.heal(own::HealRequest {}).await),
        refusal(admin.crash(own::CrashRequest {}).await),
    ] {
        assert_eq!(answer.0, Code::FailedPrecondition);
        assert!(answer.1.contains("--enable-fault-injection"), "{}", answer.1);
    }
    let told = admin.faults(own::FaultsRequest {}).await.unwrap().into_inner();
    assert!(!told.enabled && !told.isolated);
    let status = server.maintenance.status(pb::StatusRequest {}).await.unwrap();
    assert_eq!(status.into_inner().errors, Vec::<String>::new());
}
