//! Tests the shutdown log messages and those listed in docs/operating/failure-modes.md.

use crate::captured_log::CapturedLog;
use almadia_member::{HealthProblem, Limits, MemoryBudget};
use almadia_test_cluster::{TestCluster, put};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn clean_stop_logs_no_problem() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let member = world.member(world.leader().await);
    member.propose(put("k", "v")).await.unwrap();
    sleep(2 * SECOND).await;
    let log = CapturedLog::start();
    world.stop(member.id()).await;
    // On a busy machine, background tasks outlive the WAL.
    sleep(5 * SECOND).await;
    log.expect_line(&["stopped"]);
    let text = log.text();
    let mut own = text.lines().filter(|line| line.contains(" almadia_"));
    assert!(
        !own.any(|line| line.contains("ERROR") || line.contains("WARN")),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn leader_low_on_memory_steps_down_and_stays_ready() {
    const BUDGET_BYTES: u64 = 100 << 20;
    let (world, full_member) = (TestCluster::new(3), Arc::new(AtomicU64::new(0)));
    world.set_round_trip(SECOND / 10);
    for id in world.ids() {
        let full_member = full_member.clone();
        let used = move || Some(BUDGET_BYTES * u64::from(full_member.load(Ordering::Relaxed) == id.0));
        let memory = Some(MemoryBudget {
            bytes_max: BUDGET_BYTES,
            used: Box::new(used),
        });
        world.limit(
            id,
            Limits {
                memory,
                ..Limits::default()
            },
        );
    }
    world.start_all().await;
    sleep(5 * SECOND).await;
    let (member, log) = (world.member(world.leader().await), CapturedLog::start());
    full_member.store(member.id().0, Ordering::Relaxed);
    sleep(10 * SECOND).await;
    assert_eq!(member.health().problem, Some(HealthProblem::LowOnMemory));
    assert!(member.health().is_ready() && world.leader().await != member.id());
    log.expect_line(&["member is unhealthy", "low_on_memory"]);
    log.expect_line(&["leadership transfer starting", "cause="]);
    log.expect_line(&["starting a new election"]);
    log.expect_line(&["elected leader", "leaderless_ms="]);

    full_member.store(0, Ordering::Relaxed);
    sleep(20 * SECOND).await;
    assert!(member.health().problem.is_none() && !log.text().contains("problem cleared"));
    sleep(20 * SECOND).await;
    log.expect_line(&["member health problem cleared"]);
}

#[tokio::test(start_paused = true)]
async fn leader_logs_peer_recovery() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = world.ids().into_iter().find(|id| *id != leader).unwrap();
    world.isolate(follower, true);
    sleep(10 * SECOND).await;
    let log = CapturedLog::start();
    world.isolate(follower, false);
    sleep(10 * SECOND).await;
    log.expect_line(&["peer became active", &format!("m{follower}")]);
}
