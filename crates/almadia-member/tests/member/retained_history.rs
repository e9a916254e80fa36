//! Tests that members complete their retained history, and that it never costs a put.

use crate::random_fills::compact_all;
use almadia_command::Revision;
use almadia_consensus::Lane;
use almadia_disk::Disk;
use almadia_member::Member;
use almadia_member::internal::{MembershipChange, RequestError, change_membership, is_history_incomplete};
use almadia_store::ChangeQuery;
use almadia_test_cluster::{TestCluster, drop_log, put};
use almadia_test_support::TestRng;
use std::time::Duration;
use tokio::time::sleep;

const KEY: &str = "/registry/secrets/a";
const VALUE_BYTES: usize = 64 << 10;

async fn overwrite(member: &Member, count: u64) {
    for seed in 0..count {
        member
            .propose(put(KEY, &TestRng::new(seed).text(VALUE_BYTES)))
            .await
            .unwrap();
        sleep(Duration::from_millis(20)).await;
    }
    member.propose(compact_all(member)).await.unwrap();
}

fn count_retained(member: &Member) -> usize {
    let (view, mut count) = (member.view(), 0);
    let mut query = ChangeQuery::new(KEY.into(), "".into(), (Revision(2), 0));
    while query.from.0 <= view.compacted() {
        let page = view.read_retained_changes(&query, |_| true).unwrap();
        (count, query.from) = (count + page.changes.len(), page.next);
    }
    count
}

#[tokio::test(start_paused = true)]
async fn member_that_received_a_snapshot_copies_the_history_from_any_peer() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let first = world.leader().await;
    let leader = world.member(first);
    let late = world.ids().into_iter().find(|id| *id != first).unwrap();
    overwrite(&leader, 2).await;
    world.crash(late).await;
    overwrite(&leader, 10).await;
    drop_log(&leader).await;
    let member = world.start(late).await;
    while member.view().compacted() < leader.view().compacted() {
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(member.view().oldest_retained_revision(), None);
    world.crash(first).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(count_retained(&member), 12);
}

#[tokio::test(start_paused = true)]
async fn last_member_with_the_history_is_removed_only_after_the_copy() {
    let world = TestCluster::new(2);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    overwrite(&leader, 300).await;
    let late = world.ids().into_iter().find(|id| *id != leader.id()).unwrap();
    drop_log(&world.member(late)).await;
    world.stop(late).await;
    for name in world.disk(late).list("retained").unwrap() {
        world.disk(late).remove(&format!("retained/{name}")).unwrap();
    }
    world.slow_down(Lane::Forward, Duration::from_millis(300));
    let member = world.start(late).await;
    world.leader().await;
    let remove = |through| change_membership(through, "".into(), MembershipChange::Remove(leader.id()));
    for through in [&leader, &member] {
        assert_eq!(remove(through).await.err(), Some(RequestError::HistoryNotCopied));
    }
    assert!(is_history_incomplete(&member) && !is_history_incomplete(&leader));
    sleep(Duration::from_secs(200)).await;
    assert!(!is_history_incomplete(&member));
    remove(&member).await.unwrap();
    assert_eq!(count_retained(&member), 300);
}

#[tokio::test(start_paused = true)]
async fn history_gives_way_when_the_volume_fills() {
    let world = TestCluster::new(1);
    let (id, capacity) = (world.ids()[0], 400 << 20);
    let disk = world.disk(id);
    disk.set_capacity(capacity);
    let member = world.start(id).await;
    world.leader().await;
    overwrite(&member, 100).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(count_retained(&member), 100);

    // Another program takes a MiB in every round.
    let filler = disk.create("filler").unwrap();
    for mib in 1.. {
        filler.set_len(mib << 20).unwrap();
        sleep(Duration::from_millis(50)).await;
        if member.propose(put("small", "v")).await.is_err() {
            break;
        }
    }
    assert_eq!(disk.list("retained").unwrap(), [""; 0]);

    // It now takes so much at once that puts fit only without the history.
    let headroom_bytes = disk.space().unwrap().free_bytes;
    filler.set_len(0).unwrap();
    sleep(Duration::from_secs(5)).await;
    overwrite(&member, 200).await;
    sleep(Duration::from_secs(200)).await;
    let left_bytes = headroom_bytes - member.view().retained_usage().bytes / 2;
    filler
        .set_len(disk.space().unwrap().free_bytes - left_bytes)
        .unwrap();
    for _ in 0..200 {
        member.propose(put("small", "v")).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
}
