//! Tests when a newly added voter starts to count towards the quorum.

use crate::membership::{add, join};
use almadia_command::MemberId;
use almadia_member::Member;
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sets up the two voters that remain while a third is replaced. Returns the leader and the follower.
async fn two_voters() -> (TestCluster, Member, MemberId) {
    let world = TestCluster::new(2);
    // Joint consensus then lasts longer than the pause between two checks for the vote.
    world.set_round_trip(Duration::from_millis(100));
    world.start_all().await;
    let leader = world.member(world.leader().await);
    sleep(Duration::from_secs(3)).await;
    let follower = world.ids().into_iter().find(|id| *id != leader.id()).unwrap();
    (world, leader, follower)
}

#[tokio::test(start_paused = true)]
async fn cluster_tolerates_a_failure_once_new_voter_is_promoted() {
    for leader_fails in [false, true] {
        let (mut world, leader, follower) = two_voters().await;
        let id = add(&leader, 1, false).await.member;
        let new = join(&mut world, &leader, id, 1).await;
        assert!(new.awaits_vote() && !leader.awaits_vote());
        timeout(TIMEOUT, new.wait_for_vote()).await.unwrap();
        world
            .crash(if leader_fails { leader.id() } else { follower })
            .await;
        new.propose(put("k", "v")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn published_name_is_listed_on_every_member() {
    let (mut world, leader, _) = two_voters().await;
    let id = add(&leader, 1, true).await.member;
    let new = join(&mut world, &leader, id, 1).await;
    let name_on = |member: &Member| Some(member.members().into_iter().find(|one| one.id == id)?.info.name);
    while name_on(&new).is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    assert_ne!(name_on(&new), Some(new.status().name));
    new.wait_until_published().await;
    for member in [&leader, &new] {
        assert_eq!(name_on(member), Some(new.status().name));
    }
}

/// kubeadm promotes a learner only after it has started.
#[tokio::test(start_paused = true)]
async fn learner_does_not_wait_for_promotion() {
    let (mut world, leader, _) = two_voters().await;
    let id = add(&leader, 1, true).await.member;
    let learner = join(&mut world, &leader, id, 1).await;
    timeout(TIMEOUT, learner.wait_for_vote()).await.unwrap();
    assert!(learner.is_learner());
}

#[tokio::test(start_paused = true)]
async fn failure_before_new_voter_starts_is_recoverable() {
    let (mut world, leader, follower) = two_voters().await;
    let id = add(&leader, 1, false).await.member;
    world.crash(follower).await;
    world.admit(id);
    let new = world.start(id).await;
    assert!(leader.propose(put("k", "v")).await.is_err() && new.awaits_vote());
    world.start(follower).await;
    timeout(TIMEOUT, new.wait_for_vote()).await.unwrap();
    new.propose(put("k", "v")).await.unwrap();
}
