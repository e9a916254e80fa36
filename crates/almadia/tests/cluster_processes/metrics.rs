//! Compares the members' metrics with the list that dashboards and alerts rely on.

use crate::deployment::{Deployment, PATIENCE, STABLE_LEADER, succeeded};
use almadia_etcd::proto::almadia_v1::{Quota, QuotaSetRequest, quotas_client::QuotasClient};
use almadia_etcd::proto::etcdserverpb as pb;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Metrics that exist only in self-managed clusters or with TLS.
const SOMETIMES: [&str; 3] = [
    "almadia_certificate_expiry_timestamp_seconds{purpose=\"peer\"} ",
    "almadia_cluster_wished_size ",
    "almadia_membership_waiting ",
];

/// Returns the whole response to a GET, with its headers.
pub fn fetch(url: &str, path: &str) -> String {
    try_fetch(url, path).unwrap()
}

fn try_fetch(url: &str, path: &str) -> std::io::Result<String> {
    let authority = url.rsplit("//").next().unwrap();
    let mut connection = TcpStream::connect(authority)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {authority}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes())?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Like [`fetch`], but returns an error as text, for polling a member that may not be listening yet.
pub fn fetch_or_error(url: &str, path: &str) -> String {
    try_fetch(url, path).unwrap_or_else(|error| error.to_string())
}

/// Waits until a member's `/readyz` succeeds.
pub async fn wait_until_ready(deployment: &Deployment, ordinal: usize) {
    let probe = || fetch_or_error(&deployment.urls[ordinal], "/readyz");
    deployment.until_contains(&["HTTP/1.1 200"], probe).await;
}

/// Waits until a member's metric has this value; `start` is the beginning of its line.
pub async fn wait_for_value(deployment: &Deployment, ordinal: usize, start: &str, expected: f64) {
    let observe = || {
        let text = fetch_or_error(&deployment.urls[ordinal], "/metrics");
        let found = try_value(&text, start);
        let error = || format!("{start}is {found:?} at almadia-{ordinal}, not {expected}");
        (found == Some(expected)).then_some(()).ok_or_else(error)
    };
    deployment.until(observe).await;
}

/// Parses each metric's type and label names into a map keyed by metric name.
fn read(text: &str, into: &mut BTreeMap<String, String>) {
    let mut kind = "";
    let mut name = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            (name, kind) = rest.split_once(' ').unwrap();
        } else if line.starts_with(name) && !name.is_empty() && !into.contains_key(name) {
            let labels = line
                .split_once('{')
                .map_or("", |(_, rest)| rest.rsplit_once('}').unwrap().0);
            let mut labels: Vec<&str> = labels
                .split("\",")
                .filter_map(|pair| Some(pair.split_once('=')?.0))
                .filter(|label| *label != "le")
                .collect();
            labels.sort_unstable();
            let labels = if labels.is_empty() {
                String::new()
            } else {
                format!("{{{}}}", labels.join(","))
            };
            into.insert(name.to_owned(), format!("{kind} {name}{labels}"));
        }
    }
}

/// Detects removed metrics and changed labels. `UPDATE=1` regenerates the list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_match_golden_list() {
    let (deployment, _) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    deployment.client(0).await.put("k", "v").await.unwrap();
    deployment.client(1).await.get("k").await.unwrap();
    deployment.caught_up().await;
    let mut shown = BTreeMap::new();
    for (ordinal, url) in deployment.urls.iter().enumerate() {
        wait_until_ready(&deployment, ordinal).await;
        read(&fetch(url, "/metrics"), &mut shown);
    }
    read(&of_a_set().await, &mut shown);
    set_quota(&deployment).await;
    raise_alarm(&deployment).await;
    for url in &deployment.urls {
        let text = fetch(url, "/metrics");
        let raised = value(
            &text,
            "etcd_debugging_server_alarms{server_id=\"7\",alarm_type=\"NOSPACE\"} ",
        );
        assert_eq!(raised, 1.0, "it is raised on all members");
        read(&text, &mut shown);
    }
    let text: String = shown.values().map(|line| format!("{line}\n")).collect();
    let list = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/operating/metric-names.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&list, &text).unwrap();
    }
    let listed = std::fs::read_to_string(&list).unwrap_or_default();
    let missing: Vec<&str> = listed
        .lines()
        .filter(|line| !text.lines().any(|own| own == *line))
        .collect();
    let new: Vec<&str> = text
        .lines()
        .filter(|line| !listed.lines().any(|own| own == *line))
        .collect();
    assert!(
        missing.is_empty() && new.is_empty(),
        "metrics differ from docs/operating/metric-names.txt (UPDATE=1 writes it anew); gone: {missing:#?}; new: {new:#?}"
    );
}

/// Scrapes a member of a self-managed cluster with peer TLS and a witness, once it exports the conditional metrics.
async fn of_a_set() -> String {
    let (_witness, url) = crate::witness::start_witness().await;
    let mut deployment = Deployment::of_set(1, 1);
    let peer_url = deployment.cluster.members()[0]
        .peer_url
        .replace("http://", "https://");
    let mut command = deployment.cluster.command(0);
    // The last of several flags counts.
    command
        .args(["--peer-auto-tls", "--listen-peer-urls", &peer_url])
        .args(["--witness", &url])
        .arg("--peer-pattern")
        .arg(format!("{}%d", peer_url.strip_suffix('0').unwrap()));
    deployment.cluster.start_as(0, command).unwrap();
    deployment.leader_above(0).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let text = fetch(&deployment.urls[0], "/metrics");
        let is_there = |start: &str| text.lines().any(|line| line.starts_with(start));
        if SOMETIMES.into_iter().all(is_there) {
            assert!(value(&text, SOMETIMES[0]) > 1.7e9, "a moment to come");
            assert_eq!(value(&text, SOMETIMES[1]), 1.0);
            return text;
        }
        assert!(Instant::now() < deadline, "not all of {SOMETIMES:?} in:\n{text}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Sets a quota, because quota metrics are exported only for configured prefixes.
async fn set_quota(deployment: &Deployment) {
    let mut request = QuotaSetRequest::default();
    let quota = request.quota.insert(Quota::default());
    (quota.prefix, quota.bytes, quota.keys) = ("k".into(), Some(100), Some(10));
    let channel = deployment.client(0).await.channel();
    QuotasClient::new(channel).set(request).await.unwrap();
}

async fn raise_alarm(deployment: &Deployment) {
    let channel = deployment.client(0).await.channel();
    let raise = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: 7,
        alarm: pb::AlarmType::Nospace as i32,
    };
    let raised = pb::maintenance_client::MaintenanceClient::new(channel)
        .alarm(raise)
        .await;
    raised.unwrap();
    deployment.caught_up().await;
}

/// Returns the value of a metric with these labels, as text.
pub fn value(text: &str, start: &str) -> f64 {
    try_value(text, start).unwrap_or_else(|| panic!("no {start} in:\n{text}"))
}

fn try_value(text: &str, start: &str) -> Option<f64> {
    let line = text.lines().find(|line| line.starts_with(start))?;
    Some(line.rsplit_once(' ').unwrap().1.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_reflect_requests() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let client = deployment.client(leader.ordinal).await;
    for number in 0..20 {
        client.put(&format!("k/{number}"), "v").await.unwrap();
    }
    deployment.caught_up().await;
    let leads = fetch(&deployment.urls[leader.ordinal], "/metrics");
    let follows = fetch(&deployment.urls[(leader.ordinal + 1) % 3], "/metrics");
    assert_eq!(value(&leads, "etcd_server_is_leader "), 1.0);
    assert_eq!(value(&follows, "etcd_server_is_leader "), 0.0);
    for text in [&leads, &follows] {
        assert_eq!(value(text, "etcd_server_has_leader "), 1.0);
        assert_eq!(value(text, "etcd_debugging_mvcc_keys_total "), 20.0);
        assert_eq!(value(text, "etcd_mvcc_put_total "), 20.0);
        assert_eq!(value(text, "almadia_cluster_voters "), 3.0);
        assert!(value(text, "etcd_server_leader_changes_seen_total ") >= 1.0);
        assert!(value(text, "etcd_disk_wal_fsync_duration_seconds_count ") >= 2.0);
        assert!(value(text, "process_resident_memory_bytes ") > 1e6);
        assert!(value(text, "almadia_disk_free_bytes ") > 0.0);
    }
    assert!(value(&leads, "almadia_proposals_batched_total ") >= 20.0);
    assert!(value(&leads, "etcd_network_peer_round_trip_time_seconds_count{") > 0.0);
    // A follower may apply an entry before the leader has its acknowledgement.
    wait_for_value(&deployment, leader.ordinal, "almadia_peer_lag_entries{", 0.0).await;
    let put = "grpc_server_handling_seconds_count{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} ";
    wait_for_value(&deployment, leader.ordinal, put, 20.0).await;
}

/// The surviving member must report a leader again once one is elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_reports_no_leader_after_quorum_loss() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let survivor = (leader.ordinal + 1) % 3;
    let others: Vec<usize> = (0..3).filter(|ordinal| *ordinal != survivor).collect();
    deployment.cluster.kill(&others);
    wait_for_value(&deployment, survivor, "etcd_server_has_leader ", 0.0).await;
    let said = deployment.almadia(&["status"]);
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    assert!(said.contains("no leader"), "{said}");
    for ordinal in others {
        deployment.cluster.start(ordinal).unwrap();
    }
    wait_for_value(&deployment, survivor, "etcd_server_has_leader ", 1.0).await;
}

/// A request blocked by quorum loss must appear in the log, in a counter and in `almadia status`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_request_is_reported_with_cause() {
    // Only the first slow request of a cause is logged in full, so no other request may reach the threshold.
    const THRESHOLD: Duration = Duration::from_secs(3);
    // The leader steps down only after more than twice the threshold.
    let flags = ["--slow-request-threshold=3s", "--election-timeout=10000"];
    let (mut deployment, leader) = Deployment::of_three_with(&flags).await;
    let client = deployment.client(leader.ordinal).await;
    client.put("k", "v").await.unwrap();
    deployment.caught_up().await;
    let others: Vec<usize> = (0..3).filter(|ordinal| *ordinal != leader.ordinal).collect();
    for ordinal in &others {
        signal(&mut deployment, *ordinal, "STOP");
    }
    let writing = tokio::spawn(async move { client.put("slow\"key", "v").await });
    wait_for_value(&deployment, leader.ordinal, "etcd_server_proposals_pending ", 1.0).await;
    tokio::time::sleep(THRESHOLD).await;
    for ordinal in &others {
        signal(&mut deployment, *ordinal, "CONT");
    }
    writing.await.unwrap().unwrap();
    let cause = almadia_etcd::slow::in_words("quorum");
    let parts = ["slow request", cause, "etcdserverpb.KV/Put", "key=slow"];
    deployment.says_all(leader.ordinal, &parts).await;
    let text = fetch(&deployment.urls[leader.ordinal], "/metrics");
    assert!(value(&text, "almadia_slow_requests_total{part=\"quorum\"} ") >= 1.0);
    let status = || String::from_utf8(deployment.almadia(&["status"]).stdout).unwrap();
    deployment.until_contains(&["slow request", cause], status).await;
}

fn signal(deployment: &mut Deployment, ordinal: usize, signal: &str) {
    let pid = deployment.cluster.pid(ordinal).unwrap().to_string();
    let sent = std::process::Command::new("kill")
        .args(["-s", signal, &pid])
        .status();
    assert!(sent.unwrap().success());
}

/// `Status` and the metrics report the same sizes, history does not count against a quota, and `defrag` returns when
/// the files have shrunk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn db_sizes_follow_etcd_semantics() {
    const VALUE_BYTES: i64 = 100_000;
    for (flags, versions_counted) in [(&[][..], 20), (&["--quota-backend-bytes", "1000000"], 1)] {
        let mut deployment = Deployment::planned_with(1, flags);
        deployment.cluster.start_all().unwrap();
        deployment.leader_above(0).await;
        let client = deployment.client(0).await;
        let metric = |name: &str| -> i64 {
            let text = fetch(&deployment.urls[0], "/metrics");
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.unwrap().parse::<f64>().unwrap() as i64
        };
        let check = async |versions: i64| {
            succeeded(&deployment.almadia(&["defrag", "--timeout", "1m"]));
            let status = client.status().await.unwrap();
            assert_eq!(status.db_size / VALUE_BYTES, versions, "{flags:?}: {status:?}");
            assert_eq!(status.db_size, status.db_size_in_use);
            assert_eq!(status.db_size, metric("etcd_mvcc_db_total_size_in_bytes"));
            assert_eq!(status.db_size, metric("etcd_mvcc_db_total_size_in_use_in_bytes"));
            assert!(status.db_size < status.db_size_quota / 2, "{status:?}");
        };
        // Numbers that hardly compress.
        let numbers = (1..).map(|number: u64| format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        let value: String = numbers.take(VALUE_BYTES as usize / 16).collect();
        for _ in 0..20 {
            client.put("key", &value).await.unwrap();
        }
        check(versions_counted).await;
        succeeded(&deployment.almadia(&["compact", "21"]));
        check(1).await;
        assert!((VALUE_BYTES / 2..2 * VALUE_BYTES).contains(&metric("almadia_data_files_bytes")));
    }
}
