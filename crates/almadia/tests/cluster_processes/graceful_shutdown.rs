//! Tests that a member completes in-flight requests before it stops or leaves.
//!
//! Its clients see only a closed connection and fail over. They retry a call only if it was certainly not executed.

use crate::deployment::PATIENCE;
use crate::self_managed::StatefulSet;
use almadia_client::cluster::{Cluster, RetryPolicy, request};
use almadia_client::global::{GlobalOptions, Output};
use almadia_client::tls::TlsArguments;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Number of clients, half writers and half readers, so that some calls are always in flight.
const CLIENTS: u32 = 16;

/// Minimum number of calls that the member serves before it stops.
const CALLS_MIN: u32 = 200;

/// Clients that use one member for as long as it serves them.
struct LoadClients {
    stop: watch::Sender<bool>,
    calls: Arc<AtomicU32>,
    tasks: JoinSet<Vec<String>>,
}

impl LoadClients {
    /// Starts the clients, which connect to the first address.
    async fn of(urls: &[String]) -> Self {
        let (stop, calls) = (watch::Sender::new(false), Arc::<AtomicU32>::default());
        let mut tasks = JoinSet::new();
        for number in 0..CLIENTS {
            let global = GlobalOptions {
                etcdctl: Default::default(),
                endpoints: urls.to_vec(),
                timeout: PATIENCE,
                output: Output::Text,
                tls: TlsArguments::default(),
            };
            let cluster = Cluster::new(&global).unwrap();
            tasks.spawn(call_until_stopped(
                cluster,
                number,
                calls.clone(),
                stop.subscribe(),
            ));
        }
        let clients = Self { stop, calls, tasks };
        clients.have_called(CALLS_MIN).await;
        clients
    }

    /// Waits until the clients have made `more` additional calls.
    async fn have_called(&self, more: u32) {
        let enough = self.calls.load(Ordering::Relaxed) + more;
        let deadline = Instant::now() + PATIENCE;
        while self.calls.load(Ordering::Relaxed) < enough {
            assert!(Instant::now() < deadline, "the clients make no progress");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns all errors that the clients received.
    async fn complaints(self) -> Vec<String> {
        self.have_called(CALLS_MIN).await;
        self.stop.send_replace(true);
        self.tasks.join_all().await.concat()
    }
}

async fn call_until_stopped(
    cluster: Cluster,
    number: u32,
    calls: Arc<AtomicU32>,
    stopped: watch::Receiver<bool>,
) -> Vec<String> {
    let mut complaints = Vec::new();
    let key = format!("key-{number}");
    let put = PutRequest {
        key: key.clone().into(),
        value: "v".into(),
        ..PutRequest::default()
    };
    let range = RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    };
    while !*stopped.borrow() {
        let answer = if number.is_multiple_of(2) {
            let put = |channel| {
                let put = put.clone();
                async move { KvClient::new(channel).put(request(put)).await }
            };
            let answer = cluster.call(RetryPolicy::OnlyIfNotCarriedOut, put).await;
            answer.map(drop)
        } else {
            let range = |channel| {
                let range = range.clone();
                async move { KvClient::new(channel).range(request(range)).await }
            };
            let answer = cluster.call(RetryPolicy::OnlyIfNotCarriedOut, range).await;
            answer.map(drop)
        };
        calls.fetch_add(1, Ordering::Relaxed);
        complaints.extend(answer.err().map(|error| format!("client {number}: {error}")));
    }
    complaints
}

/// Stops a member under load with the action `goes`, both as leader and as follower. Clients must see no errors.
async fn check(goes: &str, comes_back: &str) {
    let mut set = StatefulSet::of(3, 3).await;
    let urls = [2, 0, 1].map(|ordinal: usize| set.deployment.urls[ordinal].clone());
    for leads in ["lead 2", "lead 0", "lead 2"] {
        set.does(leads).await;
        let clients = LoadClients::of(&urls).await;
        set.does(goes).await;
        let complaints = clients.complaints().await;
        assert_eq!(
            complaints,
            Vec::<String>::new(),
            "{leads}\n{}",
            set.deployment.log_tails()
        );
        set.does(comes_back).await;
        set.size_is(3).await;
    }
}

/// Simulates `kubectl scale`, which lowers the target size and sends SIGTERM to the pod.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scale_down_drains_in_flight_requests() {
    check("scale 2", "scale 3").await;
}

/// Only the target size changes, and the members see it before any of them gets a signal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_member_drains_requests_without_signal() {
    check("wish 2", "scale 3").await;
}

/// A restart does not change the membership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_drains_in_flight_requests() {
    check("stop 2", "start 2").await;
}
