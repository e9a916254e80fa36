//! Tests leadership transfers in which the transferee fails to become leader.

use almadia_member::MoveLeaderError;
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn transfer_to_a_dead_member_causes_no_election() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let term = leader.propose(put("k", "v")).await.unwrap().term;
    let dead = world.ids().into_iter().find(|id| *id != leader.id()).unwrap();
    sleep(Duration::from_secs(1)).await;
    world.crash(dead).await;
    assert_eq!(leader.move_leader(dead).await, Err(MoveLeaderError::TimedOut));
    assert_eq!(leader.propose(put("k", "w")).await.unwrap().term, term);
}

#[tokio::test(start_paused = true)]
async fn removing_the_transferee_does_not_block_writes() {
    for delay_ms in (0..24).step_by(2) {
        let world = TestCluster::new(2);
        world.set_round_trip(Duration::from_millis(2));
        world.start_all().await;
        sleep(Duration::from_secs(3)).await;
        let leader = world.member(world.leader().await);
        let other = world.ids().into_iter().find(|id| *id != leader.id()).unwrap();
        let transfer = async {
            sleep(Duration::from_millis(delay_ms)).await;
            leader.move_leader(other).await
        };
        let _ = tokio::join!(leader.remove_member(other), transfer);
        assert!(leader.propose(put("k", "v")).await.is_ok(), "after {delay_ms} ms");
        for id in world.ids() {
            world.crash(id).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn undelivered_transfer_ends_with_an_election() {
    let world = TestCluster::new(2);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let term = leader.propose(put("k", "v")).await.unwrap().term;
    world.isolate(leader.id(), true);
    leader.resign().await;
    assert!(leader.is_transferring_leadership() && !leader.has_leader());
    world.isolate(leader.id(), false);
    assert!(leader.propose(put("k", "w")).await.unwrap().term > term);
}
