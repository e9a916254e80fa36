//! Tests snapshot transfers with link failures and nearly full volumes.

use crate::random_fills::compact_all;
use almadia_command::{Compact, Kind, MemberId, Put};
use almadia_consensus::Lane;
use almadia_disk::{Disk, MemDisk};
use almadia_member::Member;
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, drop_log, get, put};
use almadia_test_support::TestRng;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub const VALUE_BYTES: u64 = 256 * 1024;

/// Generates incompressible bytes.
pub fn noise(seed: u64) -> Vec<u8> {
    TestRng::new(seed).bytes(VALUE_BYTES as usize)
}

/// Returns the leader and an isolated follower that missed a large put to each of `keys`. The entries are purged.
async fn left_behind(keys: impl Iterator<Item = u64>) -> (TestCluster, Member, MemberId) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let id = world.leader().await;
    let follower = world.ids().into_iter().find(|other| *other != id).unwrap();
    let leader = world.member(id);
    world.isolate(follower, true);
    put_noise(&leader, keys).await;
    drop_log(&leader).await;
    world.record_frames();
    (world, leader, follower)
}

async fn put_noise(leader: &Member, keys: impl Iterator<Item = u64>) {
    for key in keys {
        let put = Put {
            key: key.to_string().into(),
            value: noise(key).into(),
            ..Put::default()
        };
        leader.propose(Kind::Put(put).into()).await.unwrap();
    }
}

fn bytes_on(world: &TestCluster, lane: Lane) -> u64 {
    let frames = world.recorded_frames().into_iter();
    let frames = frames.filter(|frame| frame.lane == lane);
    frames.map(|frame| frame.bytes as u64).sum()
}

fn snapshot_bytes(world: &TestCluster) -> u64 {
    bytes_on(world, Lane::Snapshot)
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), wait).await.expect(what);
}

#[tokio::test(start_paused = true)]
async fn snapshot_transfer_resumes_after_receiver_crash() {
    const BYTES: u64 = 24 * VALUE_BYTES;
    let (world, leader, follower) = left_behind(0..24).await;
    world.slow_down(Lane::Snapshot, Duration::from_millis(100));
    world.isolate(follower, false);
    until("two thirds are sent", || snapshot_bytes(&world) > BYTES / 3 * 2).await;
    world.crash(follower).await;
    let member = world.start(follower).await;
    assert!(member.view().revision() < leader.view().revision());
    until("the follower catches up", || {
        member.view().revision() == leader.view().revision()
    })
    .await;
    assert!(get(&member, "23").await == Some(noise(23)));
    let sent = snapshot_bytes(&world);
    assert!(sent < BYTES / 4 * 5, "{sent} bytes were sent for {BYTES}");
}

/// The snapshot is newer than the checkpoint after which openraft resumes replication.
#[tokio::test(start_paused = true)]
async fn entries_in_a_snapshot_are_not_sent_again() {
    let (world, leader, follower) = left_behind(0..24).await;
    put_noise(&leader, 24..48).await;
    sleep(Duration::from_secs(1)).await;
    let before = bytes_on(&world, Lane::Append);
    world.isolate(follower, false);
    let member = world.member(follower);
    let has_caught_up = || member.view().revision() == leader.view().revision();
    until("the snapshot is installed", has_caught_up).await;
    leader.propose(put("after", "the snapshot")).await.unwrap();
    until("replication resumes", has_caught_up).await;
    assert!(snapshot_bytes(&world) > 48 * VALUE_BYTES);
    let appended = bytes_on(&world, Lane::Append) - before;
    assert!(
        appended < 6 * VALUE_BYTES,
        "{appended} bytes of entries were sent"
    );
}

/// Returns the leader and a new learner that has begun to install its first snapshot.
async fn during_first_installation() -> (TestCluster, Member, Member) {
    let (mut world, job_time) = (TestCluster::new(3), SyncLatency::default());
    world.start_all().await;
    let leader = world.member(world.leader().await);
    drop_log(&leader).await;
    let id = crate::membership::add(&leader, 1, true).await.member;
    world.admit(id);
    job_time.set(Duration::from_millis(700));
    let learner = world
        .start_with(id, TestStorage::default().with_job_time(job_time))
        .await;
    until("the installation has begun", || learner.committed().0 > 0).await;
    (world, leader, learner)
}

#[tokio::test(start_paused = true)]
async fn joining_member_does_not_cancel_its_own_snapshot() {
    let (world, leader, learner) = during_first_installation().await;
    world.record_frames();
    let is_named = || leader.members().iter().all(|member| !member.info.name.is_empty());
    until("the learner has caught up", || {
        is_named() && learner.view().revision() == leader.view().revision()
    })
    .await;
    assert!(snapshot_bytes(&world) < 100, "more than the receipt was sent");
}

/// openraft drops its transfers when the membership changes.
#[tokio::test(start_paused = true)]
async fn cancelled_transfer_counts_as_failed() {
    let (_world, leader, learner) = during_first_installation().await;
    let failures = || leader.vitals().consensus.snapshots_failed.get();
    let (earlier, urls) = (failures(), vec!["http://moved:2380".to_owned()]);
    leader.update_member(learner.id(), urls).await.unwrap();
    sleep(Duration::from_millis(10)).await;
    assert_eq!(failures(), earlier + 1);
}

/// Clients would write more than the WAL volume during each installation. They are slowed down, but no put fails.
#[tokio::test(start_paused = true)]
async fn follower_catches_up_although_its_installation_outlasts_the_wal_volume() {
    let (mut world, job_time) = (TestCluster::new(3), SyncLatency::default());
    let [late, one, other] = world.ids()[..] else {
        unreachable!()
    };
    for id in [one, other] {
        world.wal_disks.insert(id, MemDisk::new());
        world.wal_disks[&id].set_capacity(8 << 20);
        world
            .start_with(id, TestStorage::default().with_small_wal())
            .await;
    }
    let leader = world.member(world.leader().await);
    drop_log(&leader).await;
    job_time.set(Duration::from_millis(700));
    let follower = world
        .start_with(late, TestStorage::default().with_job_time(job_time))
        .await;
    let command = put("key", &"x".repeat(100_000));
    let write = async {
        while follower.view().revision().0 + 1 < leader.view().revision().0 {
            leader.propose(command.clone()).await.unwrap();
            leader.propose(compact_all(&leader)).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(120), write)
        .await
        .expect("the follower catches up");
}

/// After the compaction, a third of the file data is garbage, which is below the garbage collection threshold.
#[tokio::test(start_paused = true)]
async fn oversized_snapshot_is_deferred_until_compaction() {
    let (world, leader, follower) = left_behind((0..8).chain(0..16)).await;
    let disk = world.disk(follower);
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes + 20 * VALUE_BYTES);
    world.isolate(follower, false);
    until("the leader learns of the shortage", || {
        leader.snapshot_bytes_max().is_some()
    })
    .await;
    sleep(Duration::from_secs(10)).await;
    assert!((16 * VALUE_BYTES..20 * VALUE_BYTES).contains(&leader.snapshot_bytes_max().unwrap()));
    assert!(snapshot_bytes(&world) < VALUE_BYTES);

    let compact = Compact {
        revision: leader.view().revision().0,
        physical: false,
    };
    leader.propose(Kind::Compact(compact).into()).await.unwrap();
    let member = world.member(follower);
    until("the follower catches up", || {
        member.view().revision() == leader.view().revision()
    })
    .await;
    until("the shortage is over", || leader.snapshot_bytes_max().is_none()).await;
    assert!(get(&member, "3").await == Some(noise(3)));
}

#[tokio::test(start_paused = true)]
async fn file_corrupted_between_attempts_is_resent() {
    let (world, leader, follower) = left_behind(0..4).await;
    let disk = world.disk(follower);
    let complete_file = || {
        let names = disk.list("snap-in").unwrap().into_iter();
        let mut paths = names.map(|name| format!("snap-in/{name}"));
        paths.find(|path| !path.ends_with(".part") && !disk.contents(path).unwrap().is_empty())
    };
    world.slow_down(Lane::Snapshot, Duration::from_millis(100));
    world.isolate(follower, false);
    until("a file is complete", || complete_file().is_some()).await;
    world.crash(follower).await;
    disk.flip_bit(&complete_file().unwrap(), 100, 0);
    let member = world.start(follower).await;
    until("the follower catches up", || {
        member.view().revision() == leader.view().revision()
    })
    .await;
    assert!(get(&member, "0").await == Some(noise(0)));
}
