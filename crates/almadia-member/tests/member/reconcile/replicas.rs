//! Tests how read replicas join and leave a self-managed cluster.

use super::A_WHILE;
use almadia_command::MemberId;
use almadia_identity::Identity;
use almadia_member::Member;
use almadia_member::bootstrap::{Admission, AdmissionResult, MembershipQuery};
use almadia_member::membership::MembershipRefusal;
use almadia_member::node::StopReason;
use almadia_test_cluster::{PodCluster, ProcessId, REPLICA, get, put};
use std::time::Duration;
use tokio::time::sleep;

async fn serving(pods: &PodCluster, pod: u32) -> Member {
    let serves = |pods: &PodCluster| pods.member(pod).is_some_and(|one| !one.is_restricted_learner());
    pods.until("the replica serves", serves).await;
    pods.member(pod).unwrap()
}

async fn start(pods: &mut PodCluster, pod: u32) -> (ProcessId, Member) {
    (pods.start(pod), serving(pods, pod).await)
}

fn learners(pods: &PodCluster) -> Vec<MemberId> {
    let members = pods.leader().unwrap().members().into_iter();
    members.filter(|one| one.is_learner).map(|one| one.id).collect()
}

#[tokio::test(start_paused = true)]
async fn replica_joins_serves_and_is_never_promoted() {
    let mut pods = PodCluster::new(3);
    for pod in [REPLICA, 0, 1, 2] {
        pods.start(pod);
    }
    let replica = serving(&pods, REPLICA).await;
    replica.propose(put("k", "forwarded")).await.unwrap();
    pods.put("k", "newer").await;
    assert_eq!(get(&replica, "k").await.unwrap(), b"newer");
    pods.set_target_size(5);
    pods.kill(0).await;
    sleep(A_WHILE).await;
    let promoted = replica.promote_member(replica.id()).await;
    assert_eq!(promoted, Err(MembershipRefusal::NotLearner.into()));
    assert_eq!(learners(&pods), [replica.id()]);
}

#[tokio::test(start_paused = true)]
async fn replica_is_replaced_only_when_unreachable() {
    let mut pods = PodCluster::of(3).await;
    pods.put("k", "v").await;
    let (run, old) = start(&mut pods, REPLICA).await;
    sleep(A_WHILE).await;
    pods.wipe(REPLICA);
    pods.start(REPLICA);
    sleep(A_WHILE).await;
    assert_eq!(learners(&pods), [old.id()]);
    pods.end(run).await;
    let new = serving(&pods, REPLICA).await;
    assert_ne!(new.id(), old.id());
    assert_eq!(learners(&pods), [new.id()]);
    assert_eq!(get(&new, "k").await.unwrap(), b"v");
}

#[tokio::test(start_paused = true)]
async fn replicas_drain_and_leave_when_scaled_down_and_return_when_scaled_up() {
    let mut pods = PodCluster::of(1).await;
    let runs = [
        start(&mut pods, REPLICA).await.0,
        start(&mut pods, REPLICA + 1).await.0,
    ];
    for count in [1, 0] {
        pods.have_clients(true);
        pods.set_replica_count(count);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(
            learners(&pods).len(),
            count as usize + 1,
            "requests are in flight"
        );
        pods.have_clients(false);
        assert_eq!(pods.end_of(runs[count as usize]).await, StopReason::ScaledDown);
        assert_eq!(learners(&pods).len(), count as usize);
        assert_eq!(Identity::load(&pods.disks[&(REPLICA + count)]).unwrap(), None);
    }
    let run = pods.start(REPLICA);
    sleep(A_WHILE).await;
    assert_eq!((learners(&pods), pods.ending(run)), (vec![], None));
    pods.set_replica_count(1);
    serving(&pods, REPLICA).await;
}

#[tokio::test(start_paused = true)]
async fn dead_replica_is_removed_after_ten_minutes_and_can_join_again() {
    for has_new_leader in [false, true] {
        let mut pods = PodCluster::of(1).await;
        let (run, dead) = start(&mut pods, REPLICA).await;
        let (_, alive) = start(&mut pods, REPLICA + 1).await;
        pods.end(run).await;
        if has_new_leader {
            pods.kill(0).await;
            pods.start(0);
        }
        sleep(Duration::from_secs(590)).await;
        assert!(learners(&pods).contains(&dead.id()));
        sleep(A_WHILE).await;
        assert_eq!(learners(&pods), [alive.id()]);
        let run = pods.start(REPLICA);
        assert_eq!(pods.end_of(run).await, StopReason::Removed);
        start(&mut pods, REPLICA).await;
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_do_not_block_voter_replacement_or_scaling() {
    let mut pods = PodCluster::of(3).await;
    start(&mut pods, REPLICA).await;
    let (_, replica) = start(&mut pods, REPLICA + 1).await;
    pods.kill(REPLICA).await;
    pods.kill(1).await;
    pods.wipe(1);
    for pod in [1, 3, 4] {
        pods.start(pod);
    }
    for size in [3, 5, 1] {
        pods.set_target_size(size);
        pods.size_is(size).await;
        replica.propose(put("k", "v")).await.unwrap();
        assert_eq!(learners(&pods).len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn replica_with_invalid_name_or_duplicate_url_is_rejected() {
    let pods = PodCluster::of(1).await;
    sleep(A_WHILE).await;
    for (name, url, words) in [
        ("other-replica-0", "http://free:2380", "not a valid member name"),
        ("m-replica-0", "http://m-0.pods:2380", "same name or peer URL"),
    ] {
        let ask = MembershipQuery {
            member: MemberId(7),
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
        };
        let response = pods.leader().unwrap().admit(ask).await;
        assert!(
            matches!(&response, AdmissionResult::Waits(why) if why.contains(words)),
            "{response:?}"
        );
        sleep(A_WHILE).await;
        assert_eq!(learners(&pods), []);
    }
}
