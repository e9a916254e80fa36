//! Tests corruption of records that were evicted from memory.

use almadia_command::{Command, Compact, Kind, MemberId, Put, Range, Revision};
use almadia_disk::Disk;
use almadia_member::Member;
use almadia_store::{PagingBudget, Refusal};
use almadia_test_cluster::{TestCluster, TestStorage, delete, put};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Returns a cluster that has evicted the key "old", and its leader, on which that key's block is corrupt.
async fn damaged(size: u64) -> (TestCluster, MemberId) {
    let world = TestCluster::new(size);
    for id in world.ids() {
        world
            .start_with(id, TestStorage::paged(PagingBudget::eager(1)))
            .await;
    }
    let leader = world.leader().await;
    world.member(leader).propose(put("old", "right")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let disk = world.disk(leader);
    disk.flip_bit(&format!("seg/{}", disk.list("seg").unwrap()[0]), 40, 0);
    (world, leader)
}

fn read(member: &Member, key: &'static str) -> Result<Vec<u8>, Refusal> {
    let answer = member.view().range(&Range {
        key: key.into(),
        ..Range::default()
    })?;
    Ok(answer.records[0].value().to_vec())
}

fn keep_value() -> Command {
    Kind::Put(Put {
        key: "old".into(),
        ignore_value: true,
        ..Put::default()
    })
    .into()
}

#[tokio::test(start_paused = true)]
async fn read_of_corrupt_record_fails_until_repaired() {
    let (world, id) = damaged(3).await;
    assert_eq!(read(&world.member(id), "old"), Err(Refusal::Corrupt));
    sleep(Duration::from_secs(1)).await;
    assert!(!world.member(id).view().has_damage());
    assert_eq!(read(&world.member(id), "old").unwrap(), b"right");
    world.crash(id).await;
    assert_eq!(read(&world.start(id).await, "old").unwrap(), b"right");
}

#[tokio::test(start_paused = true)]
async fn apply_waits_for_repair_of_corrupt_record() {
    let (world, id) = damaged(3).await;
    let applied = world.member(id).propose(keep_value()).await.unwrap();
    assert!(applied.outcome.result.is_ok());
    assert_eq!(read(&world.member(id), "old").unwrap(), b"right");
}

#[tokio::test(start_paused = true)]
async fn single_member_recovers_when_corrupt_record_is_compacted() {
    let (world, id) = damaged(1).await;
    let member = world.member(id);
    sleep(Duration::from_secs(90)).await;
    assert!(member.view().has_damage(), "the scrub has found it");
    member.propose(put("old", "new")).await.unwrap();
    member
        .propose(
            Kind::Compact(Compact {
                revision: 3,
                physical: true,
            })
            .into(),
        )
        .await
        .unwrap();
    sleep(Duration::from_secs(30)).await;
    assert!(!member.view().has_damage());
    assert_eq!(read(&member, "old").unwrap(), b"new");
}

#[tokio::test(start_paused = true)]
async fn single_member_stops_instead_of_skipping_a_command() {
    let (world, id) = damaged(1).await;
    let member = world.member(id);
    assert!(member.propose(keep_value()).await.is_err());
    let ended = tokio::time::timeout(Duration::from_secs(90), member.ended())
        .await
        .unwrap();
    assert!(ended.0.contains("failed to read a value from disk"), "{ended}");
}

/// Returns a cluster whose evicted deletion at revision 3 is corrupt on the first `damaged_count` members.
async fn damaged_deletion(size: u64, damaged_count: usize) -> (TestCluster, Member) {
    let (world, origin) = (TestCluster::new(size), tokio::time::Instant::now());
    for id in world.ids() {
        let clock = move || 1_800_000_000_000 + origin.elapsed().as_millis() as u64;
        world.set_wall_clock(id, Arc::new(clock));
        world
            .start_with(id, TestStorage::paged(PagingBudget::eager(1)))
            .await;
    }
    let leader = world.member(world.leader().await);
    sleep(Duration::from_secs(10)).await;
    for command in [put("old", "value"), delete("old")] {
        leader.propose(command).await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
    assert!(is_deletion_dated(&leader));
    for id in world.ids().into_iter().take(damaged_count) {
        let names = world.disk(id).list("seg").unwrap().into_iter();
        let name = names.filter(|name| name.ends_with(".seg")).max().unwrap();
        world.disk(id).flip_bit(&format!("seg/{name}"), 40, 0);
    }
    let member = world.member(world.ids()[0]);
    assert!(!is_deletion_dated(&member) && member.view().has_damage());
    (world, member)
}

fn is_deletion_dated(member: &Member) -> bool {
    member.view().provenance(Revision(3)).time_ms > 0
}

#[tokio::test(start_paused = true)]
async fn repair_waits_for_only_peer_with_deletion_timestamp() {
    let (world, member) = damaged_deletion(3, 2).await;
    world.isolate(world.ids()[2], true);
    sleep(Duration::from_secs(120)).await;
    world.isolate(world.ids()[2], false);
    sleep(Duration::from_secs(30)).await;
    assert!(is_deletion_dated(&member) && !member.view().has_damage());
}

#[tokio::test(start_paused = true)]
async fn repair_drops_deletion_timestamp_missing_on_all_peers() {
    for (size, seconds) in [(1, 5), (3, 120)] {
        let (_world, member) = damaged_deletion(size, 3).await;
        sleep(Duration::from_secs(seconds)).await;
        assert!(
            !is_deletion_dated(&member) && !member.view().has_damage(),
            "{size} members"
        );
    }
}
