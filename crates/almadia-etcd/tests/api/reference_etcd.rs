//! Starts a real etcd to compare with, if `ALMADIA_ETCD_BIN` names one.
//!
//! Supported releases are 3.7.1, which Almadia emulates, and 3.5.30.

use crate::server::kv_client;
use almadia_etcd::proto::etcdserverpb::{self as pb, kv_client::KvClient};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tonic::transport::Channel;

/// A behaviour in which etcd 3.5.30 differs from 3.7.1. Tests against 3.5.30 skip it or compensate for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownDifference {
    /// An unknown sort order is ignored, and an unknown sort target crashes the process. 3.7.1 rejects both.
    UnknownOrders,
    /// A transaction validates all puts before all ranges, and a put's key before its lease, so it may return a
    /// different error. 3.7.1 validates operations in order.
    PutsFirst,
    /// The valid downgrade target depends on the release, the HashKV response has no revision, and an unknown sort
    /// order is accepted.
    Maintenance,
    /// The root role lists only explicitly granted permissions. In 3.7.1 it reports full access.
    RootRole,
}

/// Returns whether the etcd binary is a release with this difference.
pub fn does(program: &str, _: KnownDifference) -> bool {
    let said = Command::new(program).arg("--version").output();
    let said = said.expect("the program named by ALMADIA_ETCD_BIN tells its version");
    String::from_utf8_lossy(&said.stdout).contains("etcd Version: 3.5.")
}

/// An etcd process with a temporary data directory.
pub struct Etcd {
    process: Child,
    /// The URL for clients.
    pub url: String,
    _directory: tempfile::TempDir,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Etcd {
    /// Starts etcd with an empty data directory.
    pub async fn start(program: &str) -> Self {
        Self::start_with(program, &[])
    }

    /// Like [`Etcd::start`], with additional flags.
    pub fn start_with(program: &str, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let (client, peer) = (free_port(), free_port());
        let (url, peer_url) = (
            format!("http://127.0.0.1:{client}"),
            format!("http://127.0.0.1:{peer}"),
        );
        let process = Command::new(program)
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args([
                "--name",
                "beside",
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args([
                "--initial-cluster",
                &format!("beside={peer_url}"),
                "--unsafe-no-fsync",
            ])
            .args(["--log-level", "error"])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the program named by ALMADIA_ETCD_BIN starts");
        Self {
            process,
            url,
            _directory: directory,
        }
    }

    /// Waits until etcd responds, and returns a client.
    pub async fn connect(&self) -> KvClient<Channel> {
        kv_client(self.channel().await)
    }

    /// Waits until etcd responds, and returns the connection.
    pub async fn channel(&self) -> Channel {
        let endpoint = tonic::transport::Endpoint::from_shared(self.url.clone()).expect("it is a URL");
        let mut pause = tokio::time::interval(Duration::from_millis(50));
        for _ in 0..600 {
            pause.tick().await;
            if let Ok(channel) = endpoint.connect().await {
                let mut client = kv_client(channel.clone());
                let probe = pb::RangeRequest {
                    key: "probe".into(),
                    ..Default::default()
                };
                if client.range(probe).await.is_ok() {
                    return channel;
                }
            }
        }
        panic!("etcd did not answer within 30 s");
    }
}

/// Picks a port, which etcd cannot do itself. It is below the ephemeral range, so no other test takes it first.
fn free_port() -> u16 {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let next =
        || 20_000 + ((std::process::id() * 100 + COUNT.fetch_add(1, Ordering::Relaxed)) % 10_000) as u16;
    let is_free = |port: &u16| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::iter::repeat_with(next)
        .take(10_000)
        .find(is_free)
        .expect("loopback has a free port")
}

/// Returns the path of the etcd binary. If there is none, prints a skip notice that bypasses output capture.
pub fn etcd_or_skip(test: &str) -> Option<String> {
    let program = std::env::var("ALMADIA_ETCD_BIN").ok();
    if program.is_none() {
        almadia_test_support::skipped(
            test,
            "ALMADIA_ETCD_BIN does not name an etcd program to compare with",
        );
    }
    program
}

/// Reads a number, such as the request count or the seed, from the environment.
pub fn number_from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(default)
}
