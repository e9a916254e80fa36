//! Tests that corrupt segments are detected and repaired.
//!
//! A running member finds corruption within one scrub cycle and repairs it from memory. A starting member never serves
//! corrupt data, and falls back to the previous manifest and the log.

use almadia_command::MemberId;
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{DiskStore, Options, StorageError};
use almadia_test_cluster::{TestCluster, drop_log, get, put};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

fn segments(disk: &MemDisk) -> BTreeSet<String> {
    let names = disk.list("seg").unwrap();
    let segments = names.into_iter().filter(|name| name.ends_with(".seg"));
    segments.map(|name| format!("seg/{name}")).collect()
}

/// Flips one bit in the middle of a file, in the values between two block headers.
fn rot(disk: &MemDisk, name: &str) {
    let middle = disk.contents(name).unwrap().len() as u64 / 2;
    disk.flip_bit(name, middle, 3);
}

/// Returns the number of corruptions that a start on this disk would find.
fn damages(disk: &MemDisk) -> usize {
    let disk: Arc<dyn Disk> = Arc::new(disk.copy());
    let (keeper, _) = DiskStore::open(disk, Options::deterministic()).unwrap();
    keeper.damages().len()
}

/// Prepares a three-member cluster in which `victim` has two checkpoints followed by more log entries.
async fn with_checkpoints(world: &TestCluster) -> (MemberId, MemberId) {
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    for round in 0..3 {
        for number in 0..50 {
            let key = format!("key-{round}-{number}");
            world.member(leader).propose(put(&key, "right")).await.unwrap();
        }
        world.member(victim).read_barrier().await.unwrap();
        if round < 2 {
            drop(world.member(victim).backup().await.unwrap()); // makes a checkpoint
        }
    }
    (leader, victim)
}

async fn check_content(world: &TestCluster, id: MemberId) {
    for round in 0..3 {
        for number in 0..50 {
            let value = get(&world.member(id), &format!("key-{round}-{number}")).await;
            assert_eq!(value.as_deref(), Some(&b"right"[..]), "key-{round}-{number}");
        }
    }
}

/// Corruption is found within a minute per segment, and repaired while the correct data is still in memory. Corrupt
/// data is never served, and a later start finds intact files.
#[tokio::test(start_paused = true)]
async fn bit_rot_is_repaired_online() {
    let world = TestCluster::new(3);
    let (leader, victim) = with_checkpoints(&world).await;
    let disk = world.disk(victim);
    let before = segments(disk);
    assert!(before.len() >= 2, "{before:?}");
    let rotten = before.first().unwrap().clone();
    rot(disk, &rotten);
    let start = DiskStore::open(Arc::new(disk.copy()), Options::deterministic());
    assert!(start.is_err(), "a start would have met it");

    let rounds = u64::try_from(before.len()).unwrap() + 3;
    for _ in 0..rounds {
        check_content(&world, victim).await;
        tokio::time::sleep(Duration::from_secs(61)).await;
    }
    assert!(
        !segments(disk).contains(&rotten),
        "nobody names the rotten file any more"
    );
    assert_eq!(damages(disk), 0);

    world.crash(victim).await;
    world.start(victim).await;
    world.leader().await;
    check_content(&world, victim).await;
    world.member(leader).propose(put("after", "x")).await.unwrap();
}

/// A start with a corrupt segment falls back to the previous manifest and the log, and serves correct data.
#[tokio::test(start_paused = true)]
async fn startup_recovers_from_corrupt_segment() {
    let world = TestCluster::new(3);
    let (_, victim) = with_checkpoints(&world).await;
    let disk = world.disk(victim);
    let newest = segments(disk).last().unwrap().clone();
    world.crash(victim).await;
    rot(disk, &newest);
    assert_eq!(damages(disk), 1);
    world.start(victim).await;
    world.leader().await;
    check_content(&world, victim).await;
}

/// If both manifests need the corrupt segment, the start fails with an error.
#[tokio::test(start_paused = true)]
async fn startup_fails_without_an_intact_manifest() {
    let world = TestCluster::new(3);
    let (_, victim) = with_checkpoints(&world).await;
    let disk = world.disk(victim);
    let oldest = segments(disk).first().unwrap().clone();
    world.crash(victim).await;
    rot(disk, &oldest);
    let opened = DiskStore::open(Arc::new(disk.copy()), Options::deterministic());
    match opened.map(|_| ()) {
        Err(StorageError::NothingValid(damages)) => {
            let told = StorageError::NothingValid(damages).to_string();
            assert!(told.contains(&oldest), "{told}");
        }
        other => panic!("{other:?}"),
    }
}

/// Corruption on the leader's disk is detected when the file is read and repaired from memory, so the next snapshot or
/// backup attempt succeeds.
#[tokio::test(start_paused = true)]
async fn corruption_does_not_spread_to_peers_or_backups() {
    let world = TestCluster::new(3);
    let (leader, late) = with_checkpoints(&world).await;
    drop_log(&world.member(leader)).await;
    for flipped in 0..2 {
        let disk = world.disk(leader);
        if flipped == 0 {
            let rotten = segments(disk).first().unwrap().clone();
            rot(disk, &rotten);
            let saved = read_all(&world, leader).await;
            assert!(saved.is_err(), "a rotten backup was taken for whole");
            read_all(&world, leader).await.expect("it was mended");
        } else {
            world.crash(late).await;
            drop_log(&world.member(leader)).await;
            let rotten = segments(disk).first().unwrap().clone();
            rot(disk, &rotten);
            world.start(late).await;
            check_content(&world, late).await;
        }
        assert_eq!(damages(world.disk(leader)), 0);
        assert_eq!(damages(world.disk(late)), 0);
    }
}

async fn read_all(world: &TestCluster, id: MemberId) -> Result<u64, String> {
    let backup = world.member(id).backup().await?;
    let mut offset = 0;
    while offset < backup.bytes() {
        offset += backup.read(offset, 1 << 20).await?.len() as u64;
    }
    Ok(offset)
}
