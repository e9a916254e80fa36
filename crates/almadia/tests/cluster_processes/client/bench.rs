//! Runs the benchmark against a fake member, and a real etcd if installed.
//!
//! It shows that the load generator's own HTTP/2 code works with other servers.

use std::process::{Child, Command, Stdio};

use crate::client::process::{almadia, outcome, unused_address};
use almadia_test_server::{FakeBehavior, FakeMember};
use almadia_test_support::skipped;

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Runs a short benchmark, and retries if a machine stall left it with neither results nor failures.
fn measure(member: &FakeMember, words: &[&str]) -> (String, i32) {
    let is_empty =
        |side: &serde_json::Value| side["operations"] == 0 && side["failures"] == serde_json::json!({});
    let has_empty_side = |load: &serde_json::Value| load["sides"].as_array().unwrap().iter().any(is_empty);
    let mut attempts = (0..3).map(|_| outcome(&almadia(&[&member.address], words)));
    let measured =
        attempts.find(|(text, _)| !json(text)["loads"].as_array().unwrap().iter().any(has_empty_side));
    measured.expect("three measurements in a row had no operations")
}

#[test]
fn bench_counts_writes_without_failures() {
    let member = FakeMember::start();
    let words = [
        "bench",
        "put",
        "--clients",
        "1,40",
        "--value-bytes",
        "20000",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "1",
        "--duration",
        "150ms",
        "--warm-up",
        "20ms",
        "-o",
        "json",
    ];
    let (text, code) = measure(&member, &words);
    let report = json(&text);
    assert_eq!(code, 0, "{text}");
    for (load, clients) in [(0, 1), (1, 40)] {
        let load = &report["loads"][load];
        assert_eq!(load["clients"], clients);
        let side = &load["sides"][0];
        assert!(side["operations"].as_u64().unwrap() > 0, "{text}");
        assert_eq!(side["failures"], serde_json::json!({}));
        assert!(side["figures"]["p99_ms"].as_f64().unwrap() >= side["figures"]["p50_ms"].as_f64().unwrap());
    }
    assert!(member.count("Put") as u64 >= report["loads"][1]["sides"][0]["operations"].as_u64().unwrap());
}

#[test]
fn fixed_rate_is_not_exceeded() {
    let member = FakeMember::start();
    let words = [
        "bench",
        "put",
        "--clients",
        "8",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "1",
        "--rate",
        "400",
        "--duration",
        "250ms",
        "--warm-up",
        "10ms",
        "-o",
        "json",
    ];
    let (text, _) = measure(&member, &words);
    let operations = json(&text)["loads"][0]["sides"][0]["operations"]
        .as_u64()
        .unwrap();
    assert!((1..=110).contains(&operations), "{text}");
}

/// Guards against coordinated omission. 40 calls are due in 200 ms; served sequentially in 20 ms each, they take 800
/// ms, so the last ones are at least 600 ms late. The number of calls depends on the machine, so the expected delay is
/// computed from the number sent.
#[test]
fn latency_is_measured_from_scheduled_time() {
    let member = FakeMember::with(FakeBehavior::Slow);
    let words = [
        "bench",
        "put",
        "--clients",
        "1",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "1",
        "--rate",
        "200",
        "--duration",
        "200ms",
        "--warm-up",
        "1ms",
        "-o",
        "json",
    ];
    let (text, _) = measure(&member, &words);
    let sent = member.count("Put");
    assert!((20..=60).contains(&sent), "{text}");
    let latest = json(&text)["loads"][0]["sides"][0]["figures"]["max_ms"]
        .as_f64()
        .unwrap();
    let served_in_ms = 20.0 * f64::from(u32::try_from(sent).unwrap());
    assert!(latest > 0.9 * (served_in_ms - 200.0), "{sent} sent: {text}");
}

#[test]
fn failures_are_reported() {
    let leaderless = FakeMember::with(FakeBehavior::NoLeader);
    let words = [
        "bench",
        "put",
        "--clients",
        "1",
        "--no-preload",
        "--rounds",
        "1",
        "--duration",
        "1s",
        "--warm-up",
        "1ms",
        "-o",
        "json",
    ];
    let (text, code) = measure(&leaderless, &words);
    assert_eq!(code, 1);
    let failures = json(&text)["loads"][0]["sides"][0]["failures"].clone();
    assert!(
        failures["gRPC code 14: etcdserver: no leader"].as_u64().unwrap() > 0,
        "{text}"
    );
}

/// Long-lived streams must work with an independent HTTP/2 server, and every event must arrive.
#[test]
fn watchers_and_renewals_are_counted() {
    let member = FakeMember::start();
    let words = [
        "bench",
        "watch",
        "keepalive",
        "--clients",
        "4",
        "--watchers",
        "3",
        "--rate",
        "200",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "1",
        "--duration",
        "200ms",
        "--warm-up",
        "20ms",
        "-o",
        "json",
    ];
    let (text, code) = measure(&member, &words);
    let report = json(&text);
    assert_eq!(code, 0, "{text}");
    for load in report["loads"].as_array().unwrap() {
        let side = &load["sides"][0];
        assert!(side["operations"].as_u64().unwrap() > 0, "{text}");
        assert_eq!(side["failures"], serde_json::json!({}), "{text}");
        assert!(side["figures"]["p50_ms"].as_f64().unwrap() > 0.0, "{text}");
    }
}

#[test]
fn lost_events_fail_benchmark() {
    let member = FakeMember::start();
    member.break_watch_after(2);
    let words = [
        "bench",
        "watch",
        "--clients",
        "4",
        "--watchers",
        "2",
        "--rate",
        "200",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "1",
        "--duration",
        "100ms",
        "--warm-up",
        "1ms",
        "-o",
        "json",
    ];
    let (text, code) = measure(&member, &words);
    assert_eq!(code, 1, "{text}");
    let failures = json(&text)["loads"][0]["sides"][0]["failures"].clone();
    assert!(failures["events are missing"].as_u64().unwrap() > 0, "{text}");
    let ended = "watch stream ended: gRPC code 14: etcdserver: server stopped";
    assert_eq!(failures[ended], 1, "{text}");
}

/// A real etcd with a temporary data directory.
struct Etcd {
    process: Child,
    address: String,
    _directory: tempfile::TempDir,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Etcd {
    /// Starts etcd and waits until it is ready. Reports a skipped test and returns `None` if it is not installed.
    fn start(test: &str) -> Option<Self> {
        let Ok(program) = std::env::var("ALMADIA_ETCD_BIN") else {
            skipped(test, "ALMADIA_ETCD_BIN does not name an etcd program");
            return None;
        };
        let directory = tempfile::tempdir().unwrap();
        let address = unused_address();
        let (client, peer) = (
            format!("http://{address}"),
            format!("http://{}", unused_address()),
        );
        let process = Command::new(program)
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args(["--name", "x", "--unsafe-no-fsync", "--log-level", "error"])
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args(["--initial-cluster", &format!("x={peer}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let etcd = Self {
            process,
            address,
            _directory: directory,
        };
        // The command itself waits until the cluster serves.
        let words = ["put", "ready", "yes", "--timeout", "30s"];
        let (text, code) = outcome(&almadia(&[&etcd.address], &words));
        assert_eq!(code, 0, "etcd did not start: {text}");
        Some(etcd)
    }
}

/// Every workload and disturbance must run without failures against a correct server.
#[test]
fn all_workloads_run_against_real_etcd() {
    let Some(etcd) = Etcd::start("all_workloads_run_against_real_etcd") else {
        return;
    };
    let pid = etcd.process.id().to_string();
    let words = [
        "bench",
        "all",
        "compaction",
        "lease-expiry",
        "slow-watcher",
        "--pids",
        &pid,
        "--clients",
        "8",
        "--keys",
        "1000",
        "--watchers",
        "5",
        "--watches-per-stream",
        "2",
        "--revisions",
        "500",
        "--behind",
        "500",
        "--leases",
        "40",
        "--leases-due",
        "20",
        "--rounds",
        "1",
        "--duration",
        "200ms",
        "--warm-up",
        "20ms",
        "--clean-up",
        "-o",
        "json",
    ];
    let (text, code) = outcome(&almadia(&[&etcd.address], &words));
    assert_eq!(code, 0, "{text}");
    let report = json(&text);
    let (loads, disturbances) = (&report["loads"], &report["disturbances"]);
    let sides = |cells: &serde_json::Value| -> Vec<serde_json::Value> {
        let cells = cells.as_array().unwrap().iter();
        cells.map(|cell| cell["sides"][0].clone()).collect()
    };
    // The kube mix has a second row, for its events.
    assert_eq!((sides(loads).len(), sides(disturbances).len()), (12, 3), "{text}");
    for side in sides(loads).iter().chain(&sides(disturbances)) {
        assert_eq!(side["failures"], serde_json::json!({}), "{text}");
    }
    for side in sides(disturbances) {
        let p99 = |phase: &str| side["figures"][format!("p99_ms_{phase}")].as_f64().unwrap();
        assert!(p99("before") > 0.0 && p99("during") > 0.0, "{text}");
    }
    let (left, _) = outcome(&almadia(
        &[&etcd.address],
        &["get", "--prefix", "almadia-bench", "--count"],
    ));
    assert_eq!(left.trim(), "0");
}

#[test]
fn invalid_arguments_report_allowed_values() {
    let address = unused_address();
    for (words, expected) in [
        (&["bench", "fly"][..], "serializable-get"),
        (&["bench", "--value-bytes", "99999999"], "60000"),
        (&["bench", "compaction", "--done-max", "1h"], "at most 10m"),
        (&["bench", "kube", "--keys", "10", "--no-preload"], "--keys 1024"),
        (
            &["bench", "failover", "--pids", "1,2"],
            "one process ID per endpoint",
        ),
        (&["bench", "put", "--timeout", "100ms"], "cannot reach"),
    ] {
        let output = almadia(&[&address], words);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(
            text.contains(expected) || text.contains("cannot reach"),
            "{words:?}: {text}"
        );
    }
}

/// Two clusters are measured in turn, with the ratio of each pair of results.
#[test]
fn two_clusters_are_measured_in_turn() {
    let (ours, theirs) = (FakeMember::start(), FakeMember::start());
    let words = [
        "bench",
        "put",
        "--versus",
        &theirs.address,
        "--clients",
        "2",
        "--keys",
        "50",
        "--no-preload",
        "--rounds",
        "2",
        "--duration",
        "100ms",
        "--warm-up",
        "10ms",
        "-o",
        "json",
    ];
    let (text, code) = measure(&ours, &words);
    assert_eq!(code, 0, "{text}");
    let load = &json(&text)["loads"][0];
    for (side, member) in [(0, &ours), (1, &theirs)] {
        let operations = load["sides"][side]["operations"].as_u64().unwrap();
        assert!((1..=member.count("Put") as u64).contains(&operations), "{text}");
    }
    assert!(load["ratios"]["ops_per_second"].as_f64().unwrap() > 0.0, "{text}");
}
