//! Tests that a resent command is applied exactly once.

use almadia_consensus::Lane;
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;

/// Maximum number of steps between the request and the leader's crash. The range covers every point from before the
/// leader receives the request until all members have applied it.
const STEPS_MAX: u32 = 80;
const STEP: Duration = Duration::from_micros(50);

/// The leader restarts before any other member is elected.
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

/// After an outage, the leader rejects proposals until a majority has responded to it again. No later term follows that
/// could decide them.
#[tokio::test(start_paused = true)]
async fn resent_command_is_proposed_again_if_leader_rejects_it() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let first_leader = world.leader().await;
    let mut running = world.ids();
    running.sort_by_key(|id| *id != first_leader);
    world.crash(running.pop().unwrap()).await;
    let mut rejected_count = 0;
    // A leader without a majority is silent from 1.2 to 2.4 s. An outage that ends then causes an election.
    for outage_ms in (2500..3000).step_by(25) {
        let leader = world.leader().await;
        let member = world.member(*running.iter().find(|id| **id != leader).unwrap());
        let before = member.propose(put("k", "v")).await.unwrap();
        let lost_count = || member.vitals().tally().proposals_lost.get();
        let lost_before = lost_count();
        world.slow_down(Lane::Forward, Duration::from_millis(20));
        let outage = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            world.isolate(leader, true);
            tokio::time::sleep(Duration::from_millis(outage_ms)).await;
            world.slow_down(Lane::Control, Duration::from_millis(20));
            world.isolate(leader, false);
        };
        let (applied, ()) = tokio::join!(member.propose(put("k", "v")), outage);
        rejected_count += u32::from(applied.unwrap().term == before.term && lost_count() > lost_before);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(member.view().revision().get(), before.outcome.revision.get() + 1);
    }
    assert!(rejected_count > 0, "no outage ended with a rejection");
}
