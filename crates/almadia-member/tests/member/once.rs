//! Tests that a command is applied once when its leader dies and returns.
//!
//! The leader is back before any other member is elected.

use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;

/// The leader dies this many steps after the request at most; the steps include every moment from "the leader has not received it" to "all
/// members have applied it".
const STEPS_MAX: u32 = 80;
const STEP: Duration = Duration::from_micros(50);

#[test]
fn a_leader_that_dies_and_is_back_at_once_does_nothing_twice() {
    for steps in 0..STEPS_MAX {
        // Each run needs its own runtime: the members of one world would go on in the next.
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
    // All messages under way have arrived or failed by then.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let made = member.view().revision().get() - before.get();
    assert_eq!(
        made, 1,
        "revisions made by one put, leader gone after {steps} steps"
    );
    assert_eq!(applied.outcome.revision, member.view().revision());
}
