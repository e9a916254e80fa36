//! Tests that a member under attack keeps serving other clients in bounded memory.
//!
//! The tests are scaled down by default. For full-size runs that print their measurements, use `ALMADIA_TEST_FULL=1
//! cargo test --release -p almadia --test cluster_processes hostile -- --nocapture --test-threads 1`. Only those runs
//! assert latency bounds, because timings are meaningless in debug builds that run alongside other tests.

mod bystander;
mod connections;
mod floods;
mod messages;
mod passwords;
mod peer_ports;
mod readers;
mod unread_responses;

use crate::deployment::Deployment;
use crate::metrics::{fetch, value};
use almadia_etcd::proto::etcdserverpb::auth_client::AuthClient;
use almadia_etcd::proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
};
use almadia_test_server::http2::{self, END_HEADERS, HEADERS, content_block, frame, payload};
use almadia_testbed::client::MemberClient;
use bystander::{LatencyProbe, ProbeTarget};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::time::{Duration, Instant};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// Baseline memory for serving: buffers, the start of the log and allocator overhead. Each attack adds its own limit.
const SERVING_BYTES: u64 = 16 * MIB;

/// Allowed latency for other clients: three times the baseline or half a heartbeat interval (50 ms), whichever is
/// greater. An attack saturates both CPUs, and a put takes four thread hops (client runtime, consensus, WAL and back),
/// each waiting for about four other threads at 3 ms each. A 50 ms delay affects neither clients nor members.
const SLOWER_MAX: u32 = 3;
const SLOW_ANYHOW: Duration = Duration::from_millis(50);

/// Selects the value for a small or a full-size run.
fn sized<T>(small: T, full: T) -> T {
    if std::env::var_os("ALMADIA_TEST_FULL").is_some() {
        full
    } else {
        small
    }
}

/// Returns whether latencies are asserted, which requires a full-size run of a release build.
fn is_measured() -> bool {
    !cfg!(debug_assertions) && sized(false, true)
}

/// Raises the open file limit to its maximum, because the attacks need many sockets.
fn raise_open_files() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("up to the maximum anybody may");
}

/// The member under attack, and a well-behaved client that keeps writing to it.
struct MemberUnderAttack {
    deployment: Deployment,
    pid: u32,
    /// The well-behaved client.
    bystander: ProbeTarget,
}

impl MemberUnderAttack {
    async fn new() -> Self {
        Self::with(&[]).await
    }

    async fn with(flags: &[&str]) -> Self {
        let mut deployment = Deployment::planned_with(1, flags);
        deployment.cluster.start_all().unwrap();
        deployment.leader_above(0).await;
        let pid = deployment.cluster.pid(0).unwrap();
        raise_open_files();
        let bystander = ProbeTarget {
            url: deployment.urls[0].clone(),
            token: None,
        };
        Self {
            deployment,
            pid,
            bystander,
        }
    }

    /// Enables authentication. The well-behaved client logs in as root with the password "secret".
    async fn with_users(mut self) -> Self {
        let mut auth = AuthClient::new(self.client().await.channel());
        let root = AuthUserAddRequest {
            name: "root".to_owned(),
            password: "secret".to_owned(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(root).await.unwrap();
        let role = AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        };
        auth.user_grant_role(role).await.unwrap();
        auth.auth_enable(AuthEnableRequest {}).await.unwrap();
        let login = AuthenticateRequest {
            name: "root".to_owned(),
            password: "secret".to_owned(),
        };
        let token = auth.authenticate(login).await.unwrap().into_inner().token;
        self.bystander.token = Some(token.parse().unwrap());
        self
    }

    fn address(&self) -> String {
        self.deployment.urls[0].trim_start_matches("http://").to_owned()
    }

    async fn client(&self) -> MemberClient {
        self.deployment.client(0).await
    }

    fn resident_bytes(&self) -> u64 {
        resident_bytes(self.pid)
    }

    /// Returns the member's total user and system CPU time.
    fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).unwrap();
        // The process name may contain anything; the following fields are counted from the third.
        let (_, fields) = stat.rsplit_once(") ").unwrap();
        let ticks: u64 = fields
            .split(' ')
            .skip(11)
            .take(2)
            .map(|ticks| ticks.parse::<u64>().unwrap())
            .sum();
        Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
    }

    /// Returns the value of the metric whose line begins with `start`.
    async fn gauge(&self, start: &str) -> f64 {
        let url = self.deployment.urls[0].clone();
        // Outside of the runtime's tasks, because those are measured.
        let text = tokio::task::spawn_blocking(move || fetch(&url, "/metrics"));
        value(&text.await.unwrap(), start)
    }

    /// Runs `attack` at `begins`, measuring another client's p99 put latency and the member's memory growth. The growth
    /// must not exceed [`SERVING_BYTES`] plus `attack_bytes`.
    async fn watched<T>(
        &self,
        what: &str,
        attack_bytes: u64,
        begins: Instant,
        attack: impl Future<Output = T>,
    ) -> (AttackMeasurements, T) {
        let before = self.resident_bytes();
        let pid = self.pid;
        let quiet = LatencyProbe::in_quiet(&self.bystander, begins, move || resident_bytes(pid)).p99();
        tokio::time::sleep_until(begins.into()).await;
        let bystander = LatencyProbe::begin(&self.bystander, move || resident_bytes(pid));
        let result = attack.await;
        let mut puts = bystander.end();
        let (most, slow) = (puts.bytes_max, puts.p99());
        println!(
            "{what}: {} puts of another client meanwhile, p99 {slow:.1?} ({quiet:.1?} before); memory {} MiB before, {} MiB at most",
            puts.times.len(),
            before / MIB,
            most / MIB
        );
        let seen = AttackMeasurements {
            puts: puts.times.len(),
            grown_bytes: most.saturating_sub(before),
        };
        let grown_max = SERVING_BYTES + attack_bytes;
        assert!(
            seen.grown_bytes < grown_max,
            "{what}: {} bytes more, {grown_max} may be",
            seen.grown_bytes
        );
        if is_measured() {
            let slow_max = (SLOWER_MAX * quiet).max(SLOW_ANYHOW);
            assert!(slow <= slow_max, "{what}: p99 {slow:.1?}, {slow_max:.1?} may be");
        }
        (seen, result)
    }
}

/// Measurements of the member during an attack.
struct AttackMeasurements {
    /// Number of puts by the other client.
    puts: usize,
    /// Peak memory growth.
    grown_bytes: u64,
}

/// Returns the resident memory of a process.
fn resident_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// Encodes the HEADERS frame of a gRPC request.
fn headers(path: &str, stream: u32) -> Vec<u8> {
    let block = content_block(path, b"x", b"application/grpc");
    frame(HEADERS, END_HEADERS, stream, &block)
}

/// Returns a complete request with one short message.
fn request(path: &str, stream: u32, message: &impl prost::Message) -> Vec<u8> {
    let block = content_block(path, b"x", b"application/grpc");
    http2::request(stream, &block, &payload(message))
}
