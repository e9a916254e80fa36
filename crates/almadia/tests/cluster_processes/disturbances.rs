//! Tests the guarantees to clients while a leader fails or stops.

use crate::deployment::{Deployment, STABLE_LEADER, succeeded};
use almadia_testbed::remote::{Leader, Statuses};
use almadia_testbed::writers::Writers;
use std::time::{Duration, Instant};

/// Maximum gap between acknowledged writes with default timers, and maximum number of new terms, after a leader fails.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const TERMS_MAX: u64 = 2;

/// Number of leader kills to measure. The median is used to reduce noise from concurrent tests.
const KILLS: usize = 3;

/// Number of writes to wait for before and after a fault.
const WRITES: i64 = 50;

/// Waits until the revision has advanced by `count`.
async fn written(deployment: &Deployment, count: i64) {
    let mut first = None;
    let revision = |statuses: &Statuses| {
        statuses
            .iter()
            .flatten()
            .filter_map(|status| Some(status.header.as_ref()?.revision))
            .max()
    };
    deployment
        .wait("writes", |statuses| {
            let now = revision(statuses)?;
            (now >= *first.get_or_insert(now) + count).then_some(())
        })
        .await;
}

/// Clients use only the surviving members. The write gap and the number of new terms must be bounded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_kill_causes_no_lost_writes_or_errors() {
    let (mut deployment, mut leader) = Deployment::of_three().await;
    let (mut silences, mut elections) = (Vec::new(), Vec::new());
    for round in 0..KILLS {
        let staying: Vec<String> = (0..3)
            .filter(|ordinal| *ordinal != leader.ordinal)
            .map(|ordinal| deployment.urls[ordinal].clone())
            .collect();
        let writers = Writers::start(&staying, &format!("w/{round}"), 4).unwrap();
        written(&deployment, WRITES).await;
        let killed = Instant::now();
        deployment.cluster.kill(&[leader.ordinal]);
        let next: Leader = deployment.leader_above(leader.term).await;
        elections.push(next.term - leader.term);
        written(&deployment, WRITES).await;
        let history = writers.stop().await;
        assert!(
            history.refused.is_empty() && history.unknown.is_empty(),
            "a client saw an error: {:?} {:?}",
            history.refused,
            history.unknown
        );
        silences.push(history.longest_silence_after(killed).expect("writes went on"));
        deployment.cluster.start(leader.ordinal).unwrap();
        deployment.caught_up().await;
        deployment.holds(&history, &format!("w/{round}/"), 3).await;
        leader = deployment.leader_above(0).await;
    }
    silences.sort_unstable();
    elections.sort_unstable();
    assert!(elections[KILLS / 2] <= TERMS_MAX, "new terms: {elections:?}");
    println!("writes stood still for {silences:?}");
    assert!(
        silences[KILLS / 2] <= SILENCE_MAX,
        "writes stood still for {silences:?}"
    );
}

/// The term must advance only once, and the process must exit successfully.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_transfers_leadership() {
    let (mut deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let staying: Vec<String> = (0..3)
        .filter(|ordinal| *ordinal != leader.ordinal)
        .map(|ordinal| deployment.urls[ordinal].clone())
        .collect();
    let writers = Writers::start(&staying, "w", 2).unwrap();
    written(&deployment, WRITES).await;
    let status = deployment
        .cluster
        .stop(leader.ordinal, Duration::from_secs(10))
        .unwrap();
    assert!(status.success(), "{status}\n{}", deployment.log_tails());
    let next = deployment.leader_above(leader.term).await;
    assert_eq!(
        next.term,
        leader.term + 1,
        "leadership was handed over, not fought for\n{}",
        deployment.log_tails()
    );
    written(&deployment, WRITES).await;
    let history = writers.stop().await;
    assert!(
        history.refused.is_empty() && history.unknown.is_empty(),
        "{:?} {:?}",
        history.refused,
        history.unknown
    );
    deployment.cluster.start(leader.ordinal).unwrap();
    deployment.caught_up().await;
    deployment.holds(&history, "w/", 3).await;
}

/// Succeeds if a signal has stopped every thread of the process.
fn has_stopped(pid: &str) -> Result<(), String> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        let status = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        if !status.contains("State:\tT") {
            return Err(status);
        }
    }
    Ok(())
}

/// The other members continue while the leader's process is paused. When it resumes, it must neither return stale data
/// (etcd#20418) nor disrupt the new leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumed_leader_serves_no_stale_reads() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let other = (0..3).find(|ordinal| *ordinal != leader.ordinal).unwrap();
    let (paused, awake) = (
        deployment.client(leader.ordinal).await,
        deployment.client(other).await,
    );
    awake.put("k", "before").await.unwrap();
    let pid = deployment.cluster.pid(leader.ordinal).unwrap().to_string();
    let signal = |name: &str| {
        let sent = std::process::Command::new("kill")
            .args([name, &pid])
            .status()
            .unwrap();
        assert!(sent.success());
    };
    signal("-STOP");
    // `kill` returns before the threads have stopped.
    deployment.until(|| has_stopped(&pid)).await;
    let written = awake.put("k", "after").await;
    // Sent after the write while the leader is still paused, and answered when it resumes. The pause only makes it likely
    // that the request is waiting by then; the result must be the same without it.
    let asked = tokio::spawn(async move { paused.get("k").await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    signal("-CONT");
    written.expect("the majority goes on");
    let found = asked.await.unwrap().unwrap().expect("the key is there");
    assert_eq!(found.value, "after", "the read began after the write had ended");
    assert!(deployment.leader_above(leader.term).await.term > leader.term);
    deployment.caught_up().await;
}

/// `almadia bench failover` kills the leader itself and reports how long no write was acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bench_failover_measures_write_gap() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let pids: Vec<String> = (0..3)
        .map(|ordinal| deployment.cluster.pid(ordinal).unwrap().to_string())
        .collect();
    let words = [
        "bench", "failover", "--before", "300ms", "--after", "4s", "--rate", "100", "-o", "json", "--pids",
    ];
    let text = succeeded(&deployment.almadia(&[&words[..], &[&pids.join(",")]].concat()));
    let running = (0..3).filter(|ordinal| deployment.cluster.is_running(*ordinal));
    assert_eq!(running.count(), 2, "{text}");
    // Leadership may have moved before the kill; without a new term, a follower was killed.
    deployment.leader_above(leader.term).await;
    let gap =
        serde_json::from_str::<serde_json::Value>(&text).unwrap()["runs"][0]["to_first_write_ms"].clone();
    assert!(
        gap.as_f64().is_some_and(|gap| (0.0..4000.0).contains(&gap)),
        "{text}"
    );
}
