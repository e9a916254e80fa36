//! Tests the termination of streams that require a leader, in virtual time.

use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const LIMIT: Duration = Duration::from_secs(3);

/// Streams stay open while there is a leader, including across a leader change.
#[tokio::test(start_paused = true)]
async fn streams_stay_open_while_there_is_a_leader() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let old = world.leader().await;
    let others: Vec<_> = world.ids().into_iter().filter(|id| *id != old).collect();
    let ends = others
        .iter()
        .map(|id| tokio::spawn(world.member(*id).leaderless(LIMIT)));
    let ends: Vec<_> = ends.collect();
    let leading = tokio::spawn(world.member(old).leaderless(LIMIT));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!leading.is_finished());
    world.crash(old).await;
    let applied = world.member(others[0]).propose(put("k", "v")).await;
    applied.expect("the others elect a leader");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(ends.iter().all(|end| !end.is_finished()));
}

/// An isolated follower or leader terminates the streams after a timeout.
#[tokio::test(start_paused = true)]
async fn isolated_member_reports_no_leader() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = world.ids().into_iter().find(|id| *id != leader).unwrap();
    for id in [leader, follower] {
        let member = world.member(id);
        let mut end = std::pin::pin!(member.leaderless(LIMIT));
        assert!(timeout(Duration::from_secs(20), end.as_mut()).await.is_err());
        world.isolate(id, true);
        let begun = Instant::now();
        let told = timeout(Duration::from_secs(60), end.as_mut()).await;
        assert!(told.is_ok(), "a member that is cut off knows no leader");
        assert!(begun.elapsed() <= 4 * LIMIT, "after {:?}", begun.elapsed());
        world.isolate(id, false);
        let healed = timeout(Duration::from_secs(60), member.propose(put("k", "v"))).await;
        healed.expect("in time").expect("the cluster is whole again");
    }
}

/// After a quorum loss, neither the leader nor its followers report a leader.
#[tokio::test(start_paused = true)]
async fn has_leader_requires_recent_confirmation() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let all = world.ids();
    let [one, other] = all.iter().copied().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!("two follow");
    };
    world.member(one).propose(put("k", "v")).await.unwrap();
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for id in &all {
            assert!(world.member(*id).has_leader(), "{id}, in a cluster that rests");
        }
    }
    let soon = Duration::from_secs(2);
    world.isolate(leader, true);
    tokio::time::sleep(soon).await;
    assert!(!world.member(leader).has_leader(), "a leader that nobody follows");
    timeout(Duration::from_secs(20), async {
        while !(world.member(one).has_leader() && world.member(other).has_leader()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
    .expect("the others have a new one");
    world.isolate(leader, false);
    tokio::time::sleep(soon).await;
    assert!(world.member(leader).has_leader(), "it follows the new one");

    let heir = world.leader().await;
    let survivor = if heir == one { other } else { one };
    world.crash(heir).await;
    world.crash(leader).await;
    tokio::time::sleep(soon).await;
    assert!(!world.member(survivor).has_leader(), "nobody is left to lead");
    world.crash(survivor).await;
    world.start(survivor).await;
    for _ in 0..30 {
        assert!(
            !world.member(survivor).has_leader(),
            "what its disk says is no proof"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn single_member_has_a_leader() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let alone = world.leader().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.member(alone).has_leader());
}
