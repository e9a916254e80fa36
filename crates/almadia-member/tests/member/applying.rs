//! Tests leadership and leases while the leader applies slowly or not at all.

use crate::leases::keep_trying;
use almadia_command::{
    DeleteRange, Kind, LeaseGrant, LeaseId, MemberId, Operation, OperationKind, Put, Range, Txn,
};
use almadia_consensus::ApplyThread;
use almadia_member::{HealthProblem, Member};
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, get, put};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: u64 = 300;

/// Returns a cluster with [`KEYS`] keys, its leader, a follower, and the leader's apply time for a full key scan.
async fn start() -> (TestCluster, Member, Member, SyncLatency) {
    let (world, mut times) = (TestCluster::new(3), BTreeMap::<MemberId, SyncLatency>::new());
    for id in world.ids() {
        let time = times.entry(id).or_default().clone();
        let tasks = TestStorage::with_apply_pace(Arc::new(move |cost, thread| {
            let time = time.clone();
            Box::pin(async move {
                if cost >= KEYS {
                    assert_eq!(thread, ApplyThread::Apply);
                    time.pass().await;
                }
            })
        }));
        world.start_with(id, tasks).await;
    }
    let leader = world.member(world.leader().await);
    for key in 0..KEYS {
        leader.propose(put(&format!("k{key}"), "v")).await.unwrap();
    }
    let time = times.remove(&leader.id()).unwrap();
    let follower = world.member(*times.keys().next().unwrap());
    (world, leader, follower, time)
}

async fn delete_all(member: &Member) {
    let delete = DeleteRange {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    member.propose(Kind::DeleteRange(delete).into()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn wait_for_earlier_entry_counts_as_apply_time() {
    let (_world, leader, follower, time) = start().await;
    time.set(SECOND);
    delete_all(&follower).await;
    let stages = leader.stages(leader.propose(put("other", "v")).await.unwrap().index);
    assert!(
        stages.applied.unwrap() - stages.committed.unwrap() > SECOND / 2,
        "{stages:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn long_apply_causes_no_election_or_lease_expiry() {
    let (_world, leader, follower, time) = start().await;
    leader
        .propose(Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 3 }).into())
        .await
        .unwrap();
    let (_holder, term) = (keep_trying(follower.clone()), leader.term());
    time.set(25 * SECOND);
    let scan = Range {
        key: "k".into(),
        range_end: "l".into(),
        limit: 1,
        ..Range::default()
    };
    let success = vec![
        Operation {
            kind: Some(OperationKind::Range(scan))
        };
        1000
    ];
    leader
        .propose(
            Kind::Txn(Txn {
                success,
                ..Txn::default()
            })
            .into(),
        )
        .await
        .unwrap_err();
    // Each of these commits waits in openraft's queue on the leader.
    let applied = leader.view().applied();
    for _ in 0..1500 {
        follower.propose(put("other", "v")).await.unwrap();
    }
    assert_eq!(leader.view().applied(), applied);
    sleep(30 * SECOND).await;
    assert!(get(&leader, "other").await.is_some());
    assert_eq!(follower.term(), term);
    assert_eq!(follower.keep_lease_alive(LeaseId(7)).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn stalled_apply_triggers_leadership_transfer() {
    let (world, leader, follower, time) = start().await;
    time.set(3600 * SECOND);
    delete_all(&follower).await;
    sleep(5 * SECOND).await;
    assert_eq!(leader.health().problem, Some(HealthProblem::ApplyStalled));
    assert!(!leader.health().is_ready());
    assert_ne!(world.leader().await, leader.id());
    time.set(Duration::ZERO);
    sleep(SECOND).await;
    assert_eq!((leader.health().problem, get(&leader, "k1").await), (None, None));
}

#[tokio::test(start_paused = true)]
async fn puts_pass_a_deletion_that_overlaps_a_pending_one() {
    let (_world, leader, _, _) = start().await;
    let puts = (0..5000).map(|key| Operation {
        kind: Some(OperationKind::Put(Put {
            key: format!("k{key}").into(),
            ..Put::default()
        })),
    });
    let fill = Txn {
        success: puts.collect(),
        ..Txn::default()
    };
    leader.propose(Kind::Txn(fill).into()).await.unwrap();
    delete_all(&leader).await;
    leader.propose(put("k1", "again")).await.unwrap();
    let other = async {
        leader.propose(put("other", "v")).await.unwrap();
        assert!(leader.view().deletion_pending());
    };
    tokio::join!(biased; delete_all(&leader), other);
    assert_eq!(leader.view().sizes().keys, 1);
}
