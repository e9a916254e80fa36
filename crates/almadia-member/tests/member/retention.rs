//! Tests that unhealthy followers and long terms do not pin the leader's disk space.

use crate::catching_up::{VALUE_BYTES, noise};
use almadia_command::{Compact, DeleteRange, Kind, Put};
use almadia_consensus::Lane;
use almadia_member::Member;
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, drop_log, get};
use bytes::Bytes;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::sleep;

const VOLUME_BYTES: u64 = 64 << 20;
static VALUE: LazyLock<Bytes> = LazyLock::new(|| noise(1).into());

async fn write(member: &Member, key: u64) {
    let put = Put {
        key: key.to_string().into(),
        value: VALUE.clone(),
        ..Put::default()
    };
    member.propose(Kind::Put(put).into()).await.unwrap();
}

async fn compact(member: &Member) {
    let compact = Compact {
        revision: member.view().revision().0,
        physical: false,
    };
    member.propose(Kind::Compact(compact).into()).await.unwrap();
}

#[derive(Clone, Copy, Debug)]
enum DiskFailure {
    FullDisk,
    HungDisk,
    SlowDisk,
    SlowSnapshot,
    Paused,
}

/// Checks that writing five times the volume size fails no put, and that the follower catches up afterwards.
async fn outlasts(sickness: DiskFailure) {
    let (world, sync_time) = (TestCluster::new(3), SyncLatency::default());
    let [sick, one, other] = world.ids()[..] else {
        unreachable!()
    };
    for id in [one, other] {
        world.disk(id).set_capacity(VOLUME_BYTES);
        world.start(id).await;
    }
    let leader = world.member(world.leader().await);
    let follower = world
        .start_with(sick, TestStorage::with_sync_time(sync_time.clone()))
        .await;
    get(&follower, "0").await;
    match sickness {
        DiskFailure::FullDisk => world.disk(sick).set_capacity(0),
        DiskFailure::HungDisk => sync_time.set(Duration::from_secs(3600)),
        DiskFailure::SlowDisk => sync_time.set(Duration::from_secs(4)),
        DiskFailure::Paused => world.silence(sick, true),
        DiskFailure::SlowSnapshot => {
            world.isolate(sick, true);
            drop_log(&leader).await;
            world.slow_down(Lane::Snapshot, Duration::from_secs(20));
            world.isolate(sick, false);
        }
    }
    let term = leader.term();
    for number in 0..5 * VOLUME_BYTES / VALUE_BYTES {
        write(&leader, number % 4).await;
        compact(&leader).await;
        sleep(Duration::from_millis(50)).await;
    }
    world.disk(sick).set_capacity(VOLUME_BYTES);
    sync_time.set(Duration::ZERO);
    world.silence(sick, false);
    world.slow_down(Lane::Snapshot, Duration::ZERO);
    sleep(Duration::from_secs(25)).await;
    assert_eq!(
        (follower.view().revision(), follower.term()),
        (leader.view().revision(), term)
    );
}

#[tokio::test(start_paused = true)]
async fn puts_continue_with_full_follower_disk() {
    outlasts(DiskFailure::FullDisk).await;
}

#[tokio::test(start_paused = true)]
async fn puts_continue_with_hung_follower_disk() {
    outlasts(DiskFailure::HungDisk).await;
}

#[tokio::test(start_paused = true)]
async fn puts_continue_with_slow_follower_disk() {
    outlasts(DiskFailure::SlowDisk).await;
}

#[tokio::test(start_paused = true)]
async fn puts_continue_during_slow_snapshot_transfer() {
    outlasts(DiskFailure::SlowSnapshot).await;
}

#[tokio::test(start_paused = true)]
async fn puts_continue_with_paused_follower() {
    outlasts(DiskFailure::Paused).await;
}

#[tokio::test(start_paused = true)]
async fn leader_does_not_pin_state_from_its_election() {
    let world = TestCluster::new(1);
    let member = world.start(world.ids()[0]).await;
    write(&member, 0).await;
    let held = member.view();
    sleep(Duration::from_secs(1)).await;
    let delete = DeleteRange {
        key: "0".into(),
        range_end: "a".into(),
        prev_kv: false,
    };
    member.propose(Kind::DeleteRange(delete).into()).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    assert!(oldest_view_age(&member) >= 9);
    drop(held);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(oldest_view_age(&member), 0);
}

fn oldest_view_age(member: &Member) -> u64 {
    let mut writer = almadia_metrics::MetricsWriter::default();
    member.write_metrics(&mut writer);
    let text = writer.into_text();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix("almadia_oldest_view_age_seconds "));
    value.unwrap().parse().unwrap()
}
