//! Tests that a command is applied once if the leader crashes and restarts.
//!
//! The leader restarts before any other member is elected.

use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;

/// Maximum number of steps between the request and the leader's crash. The range covers every point from before the
/// leader receives the request until all members have applied it.
const STEPS_MAX: u32 = 80;
const STEP: Duration = Duration::from_micros(50);

#[test]
fn quick_leader_restart_does_not_apply_command_twice() {
    for steps in 0..STEPS_MAX {
        // Each run needs its own runtime, or its members would keep running during the next.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(leader_gone_after(steps));
    }
}

async fn leader_gone_after(steps: u32) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let asked = world.ids().into_iter().find(|id| *id != leader).unwrap();
    let member = world.member(asked);
    let before = member.view().revision();
    let asked = tokio::spawn({
        let member = member.clone();
        async move { member.propose(put("k", "v")).await }
    });
    tokio::time::sleep(STEP * steps).await;
    world.crash(leader).await;
    world.start(leader).await;
    let applied = asked.await.unwrap().unwrap();
    // All in-flight messages have been delivered or have failed by then.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let made = member.view().revision().get() - before.get();
    assert_eq!(
        made, 1,
        "revisions made by one put, leader gone after {steps} steps"
    );
    assert_eq!(applied.outcome.revision, member.view().revision());
}
