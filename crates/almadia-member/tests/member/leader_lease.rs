//! Tests the leader lease with in-process clusters in virtual time.
//!
//! While a leader renews leases locally, no other member may lead. Without its leader lease, it must contact a quorum.

use almadia_command::{Kind, LeaseGrant, LeaseId, LeaseRevoke, MemberId, Term};
use almadia_member::Member;
use almadia_test_cluster::TestCluster;
use std::time::Duration;
use tokio::time::Instant;

const MS: Duration = Duration::from_millis(1);

/// A duration longer than the usable part of a leader lease, with the test cluster's settings.
const LEASE: Duration = Duration::from_millis(600);

async fn grant(member: &Member, id: i64, ttl: i64) {
    let granted = member
        .propose(Kind::LeaseGrant(LeaseGrant { id, ttl }).into())
        .await;
    granted.unwrap().outcome.result.unwrap();
}

/// Returns a three-member cluster with lease 7, its leader and its followers.
async fn three() -> (TestCluster, MemberId, [MemberId; 2]) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let followers: Vec<MemberId> = world.ids().into_iter().filter(|id| *id != leader).collect();
    grant(&world.member(leader), 7, 3600).await;
    (world, leader, [followers[0], followers[1]])
}

/// Returns true if the member renews leases locally, and then asserts that no member leads a later term.
fn renews(world: &TestCluster, id: MemberId, up: &[MemberId]) -> bool {
    let member = world.member(id);
    let Some(ttl) = member.renew_lease_at_once(LeaseId(7)) else {
        return false;
    };
    assert_eq!(ttl, 3600);
    let term = member.term();
    for other in up.iter().filter(|other| **other != id) {
        let standing = *world.member(*other).standing().borrow();
        assert!(
            !(standing.leading && standing.term > term),
            "{other} leads term {:?} while {id} renews on its own word in {term:?}",
            standing.term
        );
    }
    true
}

/// Polls every millisecond, and returns the number of local renewals on each member.
async fn watch(world: &TestCluster, up: &[MemberId], time: Duration) -> Vec<u32> {
    let mut counts = vec![0; up.len()];
    let end = Instant::now() + time;
    while Instant::now() < end {
        for (count, id) in counts.iter_mut().zip(up) {
            *count += u32::from(renews(world, *id, up));
        }
        tokio::time::sleep(MS).await;
    }
    counts
}

/// A healthy leader always renews locally, and no other member ever does.
#[tokio::test(start_paused = true)]
async fn healthy_leader_renews_without_round_trip() {
    let (world, leader, _) = three().await;
    tokio::time::sleep(LEASE).await;
    let ids = world.ids();
    let counts = watch(&world, &ids, Duration::from_secs(5)).await;
    for (id, count) in ids.iter().zip(&counts) {
        assert_eq!(*count > 4990, *id == leader, "{counts:?}");
        assert_eq!(*count == 0, *id != leader, "{counts:?}");
    }
}

/// An isolated leader stops renewing before the others can elect a new one, whenever the partition starts.
#[tokio::test(start_paused = true)]
async fn isolated_leader_loses_lease_before_election() {
    let (world, _, _) = three().await;
    let ids = world.ids();
    for round in 0..20 {
        let leader = world.leader().await;
        tokio::time::sleep(LEASE + round * 7 * MS).await;
        assert!(renews(&world, leader, &ids));
        world.isolate(leader, true);
        let counts = watch(&world, &ids, LEASE * 4).await;
        let own = counts[ids.iter().position(|id| *id == leader).unwrap()];
        assert!(own < 300, "half a lease at most: {own}");
        assert_ne!(world.leader().await, leader, "another leads");
        let member = world.member(leader);
        let kept = member.keep_lease_alive(LeaseId(7));
        let asked = tokio::time::timeout(Duration::from_secs(2), kept).await;
        assert!(
            asked.is_err(),
            "it has nobody to ask, and says nothing: {asked:?}"
        );
        world.isolate(leader, false);
    }
}

/// In a transfer, the old leader stops renewing before the new one starts, even though its lease has not expired.
#[tokio::test(start_paused = true)]
async fn leader_leases_do_not_overlap_during_transfer() {
    let (world, _, _) = three().await;
    let ids = world.ids();
    for round in 0..30 {
        let leader = world.leader().await;
        tokio::time::sleep(LEASE + round * 3 * MS).await;
        assert!(renews(&world, leader, &ids));
        let heir = *ids.iter().find(|id| **id != leader).unwrap();
        let member = world.member(leader);
        let moving = tokio::spawn(async move { member.move_leader(heir).await });
        while !moving.is_finished() {
            // Poll many times per millisecond, because most of a transfer takes no virtual time.
            for _ in 0..50 {
                for id in &ids {
                    renews(&world, *id, &ids);
                }
                tokio::task::yield_now().await;
            }
            tokio::time::sleep(MS).await;
        }
        moving.await.unwrap().unwrap();
        watch(&world, &ids, LEASE).await;
    }
}

/// A restarted follower has forgotten its last response, which the leader may rely on. Here only that follower responds
/// to the leader. The other one is partitioned from the leader and keeps requesting votes.
#[tokio::test(start_paused = true)]
async fn restarted_follower_delays_its_vote() {
    let (world, leader, [witness, rival]) = three().await;
    let ids = world.ids();
    world.part(leader, rival, true);
    tokio::time::sleep(LEASE * 4).await;
    let mut renewed = 0;
    for round in 0..40 {
        world.leader().await;
        assert!(renews(&world, leader, &ids), "one of two followers is a majority");
        world.crash(witness).await;
        world.start(witness).await;
        renewed += watch(&world, &ids, LEASE + round * 11 * MS)
            .await
            .iter()
            .sum::<u32>();
        assert_eq!(
            world.leader().await,
            leader,
            "the witness hears the leader again before it may elect another"
        );
    }
    assert!(renewed > 0);
}

/// The vote delay after a restart does not prevent an election after a full cluster restart.
#[tokio::test(start_paused = true)]
async fn restarted_cluster_elects_leader_promptly() {
    let (world, _, _) = three().await;
    for _ in 0..10 {
        for id in world.ids() {
            world.crash(id).await;
        }
        let begun = Instant::now();
        world.start_all().await;
        world.leader().await;
        assert!(
            begun.elapsed() < Duration::from_millis(2500),
            "{:?}",
            begun.elapsed()
        );
    }
    let alone = TestCluster::new(1);
    let id = alone.ids()[0];
    alone.start(id).await;
    alone.leader().await;
    alone.crash(id).await;
    let begun = Instant::now();
    alone.start(id).await;
    alone.leader().await;
    assert!(
        begun.elapsed() < LEASE / 2,
        "who is alone waits for nobody: {:?}",
        begun.elapsed()
    );
}

/// Even when it renews locally, the leader sees every grant and revocation that a follower has acknowledged.
#[tokio::test(start_paused = true)]
async fn local_renewal_sees_changes_acknowledged_by_followers() {
    let (world, leader, followers) = three().await;
    tokio::time::sleep(LEASE).await;
    let leader = world.member(leader);
    let mut at_once = 0;
    for lease in 100..300 {
        let follower = world.member(followers[lease as usize % 2]);
        grant(&follower, lease, 60).await;
        at_once += u32::from(
            leader
                .renew_lease_at_once(LeaseId(lease))
                .is_some_and(|ttl| ttl == 60),
        );
        assert_ne!(
            leader.renew_lease_at_once(LeaseId(lease)),
            Some(0),
            "{lease} was granted"
        );
        assert_eq!(leader.keep_lease_alive(LeaseId(lease)).await, Ok(60));
        let revoke = LeaseRevoke {
            id: lease,
            expired_in_term: 0,
            granted: 0,
        };
        let revoked = follower.propose(Kind::LeaseRevoke(revoke).into()).await;
        revoked.unwrap().outcome.result.unwrap();
        assert_ne!(
            leader.renew_lease_at_once(LeaseId(lease)),
            Some(60),
            "{lease} was revoked"
        );
        assert_eq!(leader.keep_lease_alive(LeaseId(lease)).await, Ok(0));
    }
    assert!(at_once > 0, "it did renew without asking");
    assert!(leader.term() > Term(0));
}
