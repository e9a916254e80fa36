//! Tests a follower that restarts from an older copy of its disk.

use almadia_command::MemberId;
use almadia_consensus::Lane;
use almadia_test_cluster::{TestCluster, drop_log, get, put};
use std::time::Duration;
use tokio::time::sleep;

/// Returns the leader and two stopped followers: one lost the acknowledged key `lost`, and the other never had it.
async fn roll_back(drops_log: bool) -> (TestCluster, [MemberId; 3]) {
    let mut world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let followers: Vec<_> = world.ids().into_iter().filter(|id| *id != leader.id()).collect();
    sleep(Duration::from_secs(1)).await;
    let copy = world.disk(followers[0]).copy();
    world.crash(followers[1]).await;
    leader.propose(put("lost", "v")).await.unwrap();
    if drops_log {
        drop_log(&leader).await;
    }
    world.crash(followers[0]).await;
    world.replace_disk(followers[0], copy);
    (world, [leader.id(), followers[0], followers[1]])
}

#[tokio::test(start_paused = true)]
async fn rolled_back_follower_is_repaired_from_log_or_snapshot() {
    for drops_log in [false, true] {
        let (world, [leader, rolled_back, _]) = roll_back(drops_log).await;
        let term = world.member(leader).term();
        let member = world.start(rolled_back).await;
        assert!(get(&member, "lost").await.is_some());
        assert_eq!(member.propose(put("k", "v")).await.unwrap().term, term);
    }
}

#[tokio::test(start_paused = true)]
async fn rolled_back_follower_does_not_elect_stale_candidate() {
    let (world, [leader, rolled_back, behind]) = roll_back(false).await;
    world.slow_down(Lane::Append, Duration::from_secs(60));
    // The second process learns of the loss too, although the leader has reset the follower's progress by then.
    world.start(rolled_back).await;
    sleep(Duration::from_millis(400)).await;
    world.crash(rolled_back).await;
    let member = world.start(rolled_back).await;
    sleep(Duration::from_millis(400)).await;
    world.crash(leader).await;
    world.slow_down(Lane::Append, Duration::ZERO);
    world.start(behind).await;
    assert!(member.propose(put("k", "v")).await.is_err());
    world.start(leader).await;
    assert!(get(&member, "lost").await.is_some());
}
