//! Tests which requests learners serve, and that learners never count towards a quorum.

use crate::membership::{add, join};
use almadia_command::MemberId;
use almadia_member::Member;
use almadia_test_cluster::{TestCluster, drop_log, get, put};
use std::time::Duration;
use tokio::time::sleep;

/// Starts three voters and a learner. Returns the leader, the followers and the learner.
async fn cluster() -> (TestCluster, Member, Vec<MemberId>, Member) {
    let mut world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let followers = world.ids().into_iter().filter(|id| *id != leader.id()).collect();
    let id = add(&leader, 1, true).await.member;
    let learner = join(&mut world, &leader, id, 1).await;
    sleep(Duration::from_secs(5)).await;
    leader.propose(put("k", "old")).await.unwrap();
    assert_eq!(get(&learner, "k").await.unwrap(), b"old");
    (world, leader, followers, learner)
}

#[tokio::test(start_paused = true)]
async fn ordinary_learner_stays_restricted() {
    let (_world, leader, _, learner) = cluster().await;
    assert!(learner.is_restricted_learner() && !leader.is_restricted_learner());
}

#[tokio::test(start_paused = true)]
async fn isolated_learner_fails_linearizable_reads() {
    let (world, leader, _, learner) = cluster().await;
    world.isolate(learner.id(), true);
    leader.propose(put("k", "new")).await.unwrap();
    assert!(learner.read_barrier().await.is_err());
    world.isolate(learner.id(), false);
    assert_eq!(get(&learner, "k").await.unwrap(), b"new");
}

#[tokio::test(start_paused = true)]
async fn learner_and_deposed_leader_do_not_form_a_quorum() {
    let (world, leader, followers, learner) = cluster().await;
    let partition = |cut| {
        for id in &followers {
            world.part(leader.id(), *id, cut);
            world.part(learner.id(), *id, cut);
        }
    };
    partition(true);
    // The leader has not noticed anything yet, so it would confirm the read of a follower.
    let (at_learner, at_leader) = tokio::join!(learner.read_barrier(), leader.read_barrier());
    assert!(at_learner.is_err() && at_leader.is_err());
    world.member(followers[0]).propose(put("k", "new")).await.unwrap();
    assert!(learner.read_barrier().await.is_err());
    assert!(learner.propose(put("other", "v")).await.is_err());
    partition(false);
    assert_eq!(get(&learner, "k").await.unwrap(), b"new");
}

#[tokio::test(start_paused = true)]
async fn dead_learner_blocks_neither_writes_nor_log_purge() {
    let (world, leader, followers, learner) = cluster().await;
    world.vanish(learner.id()).await;
    world.crash(followers[0]).await;
    for _ in 0..100 {
        leader.propose(put("k", "new")).await.unwrap();
    }
    assert_eq!(get(&leader, "k").await.unwrap(), b"new");
    drop_log(&leader).await;
    let learner = world.start(learner.id()).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(get(&learner, "k").await.unwrap(), b"new");
}
