//! Tests that a full disk rejects puts safely, and that writes resume with free space.
//!
//! The volumes are small enough for a few hundred writes to fill them. The tests run in virtual time.

use crate::captured_log::CapturedLog;
use crate::random_fills::{compact_all, delete_range};
use almadia_command::{Command, Compact, Kind};
use almadia_disk::{Disk, MemDisk};
use almadia_member::{ClientId, HealthProblem, Member, ProposeError, SubmitError};
use almadia_test_cluster::{TestCluster, TestStorage, delete, drop_log, get, put};
use almadia_test_support::TestRng;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

const MIB: u64 = 1024 * 1024;

/// Generates incompressible text, so that the volume fills despite segment compression.
fn noise(seed: u64, bytes: usize) -> String {
    TestRng::new(seed).text(bytes)
}

/// Puts 64 KiB values until one is rejected, and returns the number accepted.
async fn fill(member: &Member, round: &str) -> usize {
    for number in 0..10_000 {
        let value = noise(number as u64, 64 * 1024);
        match member.propose(put(&format!("{round}-{number}"), &value)).await {
            Ok(_) => sleep(Duration::from_millis(2)).await,
            Err(ProposeError::NoSpace) => return number,
            Err(other) => panic!("{other}"),
        }
    }
    panic!("the volume does not get full");
}

async fn accepted_within(member: &Member, command: Command, limit: Duration) {
    let attempt = async {
        while member.propose(command.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(limit, attempt)
        .await
        .expect("accepted again by itself");
}

/// On a full disk, puts fail while reads and deletes continue, and no member needs a restart. The harness panics if the
/// WAL writer fails.
#[tokio::test(start_paused = true)]
async fn full_disk_rejects_only_puts() {
    for capacity in [40 * MIB, 100 * MIB] {
        let world = TestCluster::new(1);
        let id = world.ids()[0];
        world.disk(id).set_capacity(capacity);
        let member = world.start(id).await;
        world.leader().await;
        let count = fill(&member, "a").await;
        assert!(count > 20, "{count} values of 64 KiB on {capacity} bytes");
        for number in 0..100 {
            assert!(get(&member, &format!("a-{}", number % count)).await.is_some());
            let deleted = member.propose(delete(&format!("b-{number}"))).await;
            assert!(
                deleted.is_ok(),
                "delete {number} on {capacity} bytes: {deleted:?}"
            );
        }
        member.propose(delete("a-0")).await.unwrap();
        assert_eq!(get(&member, "a-0").await, None);
        // Long enough for checkpoints, purges and many attempts to make spare files.
        sleep(Duration::from_secs(200)).await;
        assert!(get(&member, "a-1").await.is_some());

        world.disk(id).set_capacity(2 * capacity + 40 * MIB);
        accepted_within(&member, put("c", "there is room"), Duration::from_secs(2)).await;
        assert_eq!(get(&member, "c").await.as_deref(), Some(&b"there is room"[..]));
        assert!(fill(&member, "d").await > count);
    }
}

/// A member survives when another process fills its volume completely.
#[tokio::test(start_paused = true)]
async fn member_survives_completely_full_volume() {
    let world = TestCluster::new(1);
    let id = world.ids()[0];
    let member = world.start(id).await;
    world.leader().await;
    member.propose(put("before", "1")).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    let space = world.disk(id).space().unwrap();
    world.disk(id).set_capacity(space.total_bytes - space.free_bytes);
    sleep(Duration::from_secs(2)).await;
    for number in 0..2000 {
        let refused = member.propose(put("during", "2")).await.unwrap_err();
        assert!(matches!(refused, ProposeError::NoSpace), "{refused}");
        // Deletes go on as long as the log can: until its spare files are full, and then it reports that.
        match member.propose(delete(&format!("gone-{number}"))).await {
            Ok(_) | Err(ProposeError::NoSpace) => sleep(Duration::from_millis(20)).await,
            Err(other) => panic!("{other}"),
        }
    }
    sleep(Duration::from_secs(100)).await;
    assert!(get(&member, "before").await.is_some());
    world.disk(id).set_capacity(u64::MAX);
    accepted_within(&member, put("after", "3"), Duration::from_secs(2)).await;
}

/// Deleting and compacting frees a volume that was too full for a checkpoint, although freeing files requires one.
#[tokio::test(start_paused = true)]
async fn deletion_frees_volume_too_full_for_a_checkpoint() {
    let (log, world) = (CapturedLog::start(), TestCluster::new(1));
    let id = world.ids()[0];
    world.disk(id).set_capacity(200 * MIB);
    let member = world.start(id).await;
    world.leader().await;
    let leave_free = |bytes| leave_free(world.disk(id), bytes);
    let write = async |numbers: Range<u64>| {
        for number in numbers {
            let command = put(&format!("key-{number}"), &noise(number, 64 * 1024));
            member.propose(command).await.unwrap();
        }
    };
    write(0..600).await;
    // Two checkpoints while space is short leave no log to purge.
    for _ in 0..3 {
        member.propose(delete("absent")).await.unwrap();
        sleep(Duration::from_secs(70)).await;
        leave_free(MIB);
    }
    leave_free(100 * MIB);
    sleep(Duration::from_secs(2)).await;
    write(600..660).await;
    for _ in 0..700 {
        leave_free(MIB);
        sleep(Duration::from_millis(100)).await;
    }
    log.expect_line(&["failed to write a checkpoint"]);

    // In two steps: the second compaction frees nothing that the checkpointed revision shows.
    for numbers in [0..10, 10..660] {
        sleep(Duration::from_secs(2)).await;
        let refused = member.propose(put("key", "value")).await;
        assert!(matches!(refused, Err(ProposeError::NoSpace)), "{refused:?}");
        for number in numbers {
            member.propose(delete(&format!("key-{number}"))).await.unwrap();
        }
        let compact = Compact {
            revision: member.view().revision().0,
            physical: true,
        };
        member.propose(Kind::Compact(compact).into()).await.unwrap();
    }
    accepted_within(&member, put("key", "value"), Duration::from_secs(5)).await;

    world.crash(id).await;
    let member = world.start(id).await;
    world.leader().await;
    assert!(get(&member, "key").await.is_some());
    for number in [0, 599, 600, 659] {
        assert_eq!(get(&member, &format!("key-{number}")).await, None);
    }
}

/// A small WAL volume does not limit the store size, and puts are rejected if either volume is full.
#[tokio::test(start_paused = true)]
async fn separate_wal_volume_is_checked_independently() {
    let (mut world, wal) = (TestCluster::new(1), MemDisk::new());
    let id = world.ids()[0];
    wal.set_capacity(32 * MIB);
    world.wal_disks.insert(id, wal.clone());
    let member = world.start(id).await;
    world.leader().await;
    let value = noise(0, 64 * 1024);
    for number in 0..1000 {
        member.propose(put(&format!("a-{number}"), &value)).await.unwrap();
        sleep(Duration::from_millis(20)).await;
    }
    for disk in [&wal, world.disk(id)] {
        sleep(Duration::from_secs(70)).await;
        let space = disk.space().unwrap();
        disk.set_capacity(space.total_bytes - space.free_bytes);
        sleep(Duration::from_secs(1)).await;
        let refused = member.propose(put("during", "1")).await;
        assert!(matches!(refused, Err(ProposeError::NoSpace)), "{refused:?}");
        disk.set_capacity(u64::MAX);
        accepted_within(&member, put("after", "2"), Duration::from_secs(2)).await;
    }
}

/// Waits in virtual time until the condition holds.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait)
        .await
        .unwrap_or_else(|_| panic!("{what} within a minute"));
}

/// A full disk on a follower affects only that follower. It acknowledges no unsynced entry, rejects commands that store
/// data, and catches up once space is freed. The harness panics if a WAL writer fails.
#[tokio::test(start_paused = true)]
async fn full_follower_disk_does_not_affect_other_members() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = world.ids().into_iter().find(|id| *id != leader).unwrap();
    let (leading, full) = (world.member(leader), world.member(follower));
    leading.propose(put("before", "1")).await.unwrap();
    get(&full, "before").await.unwrap();
    // Another program fills the volume to the last byte.
    let disk = world.disk(follower);
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes);
    let mut written = 0;
    while !full.log_waits_for_room() {
        let value = noise(written, 64 * 1024);
        leading
            .propose(put(&format!("during-{written}"), &value))
            .await
            .unwrap();
        written += 1;
        assert!(written < 2_000, "the follower's log never gets full");
    }
    // It forwards writes until it has measured its free space (every 500 ms) and checked its health (every 100 ms).
    sleep(Duration::from_millis(700)).await;
    assert!(full.status().no_space);
    assert_eq!(full.health().problem, Some(HealthProblem::DiskFull));
    let refused = full.propose(put("refused", "2")).await.unwrap_err();
    assert!(matches!(refused, ProposeError::NoSpace), "{refused}");

    // A long time later the others still go on, and the follower still serves reads.
    sleep(Duration::from_secs(100)).await;
    assert_eq!(world.leader().await, leader, "nobody stood for election");
    for number in 0..20 {
        leading
            .propose(put(&format!("later-{number}"), "3"))
            .await
            .unwrap();
    }
    assert!(full.log_waits_for_room() && full.view().get(b"before").is_some());
    for id in world.ids() {
        assert_eq!(world.member(id).members_unable_to_write().await, [follower]);
    }

    // After a power loss now, its disk still has everything that it ever acknowledged: it starts and catches up.
    let after = disk.after_power_loss(almadia_disk::PowerLossMode::DropUnsynced);
    let (wal, ..) = almadia_wal::Wal::open(
        std::sync::Arc::new(after),
        almadia_wal::Options::new(Box::new(|| 77), Box::new(|error| panic!("{error}"))),
    )
    .unwrap();
    let (synced, asked) = (wal.last().unwrap().index, full.status().last_log);
    assert!(synced < asked, "{synced} of {asked} are on the disk");

    disk.set_capacity(u64::MAX);
    until("the log goes on", || !full.log_waits_for_room()).await;
    let revision = leading.view().revision();
    until("the follower has it all", || full.view().revision() >= revision).await;
    assert_eq!(get(&full, "later-19").await.as_deref(), Some(&b"3"[..]));
    accepted_within(&full, put("after", "4"), Duration::from_secs(2)).await;

    // It is a full member again: with it alone, the leader has a majority.
    let other = world
        .ids()
        .into_iter()
        .find(|id| ![leader, follower].contains(id))
        .unwrap();
    world.crash(other).await;
    accepted_within(&leading, put("with-two", "5"), Duration::from_secs(10)).await;
}

/// An entry that only the leader and a follower with a full disk could store is not acknowledged until space is freed.
#[tokio::test(start_paused = true)]
async fn follower_with_full_disk_does_not_count_towards_quorum() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = world.ids().into_iter().find(|id| *id != leader).unwrap();
    let other = world
        .ids()
        .into_iter()
        .find(|id| ![leader, follower].contains(id))
        .unwrap();
    let (leading, full) = (world.member(leader), world.member(follower));
    let disk = world.disk(follower);
    sleep(Duration::from_secs(2)).await;
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes);
    let mut written = 0;
    while !full.log_waits_for_room() {
        let value = noise(written, 64 * 1024);
        leading
            .propose(put(&format!("during-{written}"), &value))
            .await
            .unwrap();
        written += 1;
        assert!(written < 2_000, "the follower's log never gets full");
    }
    world.crash(other).await;
    let unknown = leading.propose(put("alone", "1")).await.unwrap_err();
    assert!(!matches!(unknown, ProposeError::NoSpace), "{unknown}");
    assert_eq!(leading.view().get(b"alone"), None);

    disk.set_capacity(u64::MAX);
    accepted_within(&leading, put("together", "2"), Duration::from_secs(20)).await;
    for member in [&leading, &full] {
        assert_eq!(get(member, "together").await.as_deref(), Some(&b"2"[..]));
        assert_eq!(
            get(member, &format!("during-{}", written - 1))
                .await
                .map(|value| value.len()),
            Some(64 * 1024)
        );
    }
}

/// Lets other files take all free space except `bytes`.
fn leave_free(disk: &MemDisk, bytes: u64) {
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes + bytes);
}

/// Starts a member whose files hold 2 MiB of keys, spread evenly over the prefixes `a` to `p`.
async fn with_long_keys() -> (TestCluster, Member) {
    let world = TestCluster::new(1);
    let id = world.ids()[0];
    world.disk(id).set_capacity(16 * MIB);
    let member = world
        .start_with(id, TestStorage::default().with_small_wal())
        .await;
    for (prefix, number) in ('a'..='p').cycle().zip(0..256) {
        member
            .propose(put(&format!("{prefix}{}", noise(number, 8192)), ""))
            .await
            .unwrap();
    }
    member.checkpoint_and_purge_all().await.unwrap();
    // A shortage purges the log, so that the next one cannot be relieved in that way.
    leave_free(world.disk(id), 100_000);
    sleep(Duration::from_secs(4)).await;
    world.disk(id).set_capacity(16 * MIB);
    sleep(Duration::from_secs(1)).await;
    (world, member)
}

/// Deletes the keys of a prefix, and halves each range that the member rejects.
async fn delete_in_parts(member: &Member, prefix: u8) {
    let mut ranges = vec![(b'!', b'~')];
    while let Some((first, end)) = ranges.pop() {
        let (command, middle) = (
            delete_range(&[prefix, first], &[prefix, end]),
            first.midpoint(end),
        );
        match member.submit(command.into(), ClientId::default()).await {
            Err(SubmitError::DeletesTooMuch { .. }) if first < middle => {
                ranges.extend([(first, middle), (middle, end)])
            }
            result => assert!(result.is_ok(), "{result:?}"),
        }
    }
}

/// Follows "Writes are refused" in the manual, on a volume that other files have filled.
#[tokio::test(start_paused = true)]
async fn oversized_deletion_is_rejected_and_smaller_ones_free_the_volume() {
    for free_bytes in [150_000, 600_000] {
        let (world, member) = with_long_keys().await;
        leave_free(world.disk(world.ids()[0]), free_bytes);
        sleep(Duration::from_secs(1)).await;
        let refused = member
            .submit(delete_range(b"a", b"z").into(), ClientId::default())
            .await;
        assert!(
            matches!(refused, Err(SubmitError::DeletesTooMuch { .. })),
            "{refused:?}"
        );
        for prefix in b'a'..=b'p' {
            delete_in_parts(&member, prefix).await;
            member.propose(compact_all(&member)).await.unwrap();
            sleep(Duration::from_millis(500)).await;
        }
        sleep(Duration::from_secs(3)).await;
        member.propose(put("small", "")).await.unwrap();
        member.propose(compact_all(&member)).await.unwrap();
        until("puts resume", || !member.status().no_space).await;
    }
}

/// Follows the manual after a deletion whose tombstones do not fit, as an expired lease or an earlier release leaves it.
#[tokio::test(start_paused = true)]
async fn one_more_write_and_compaction_free_the_volume() {
    let (world, member) = with_long_keys().await;
    leave_free(world.disk(world.ids()[0]), 20_000);
    member.propose(delete_range(b"a", b"z")).await.unwrap();
    member.propose(compact_all(&member)).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    member.propose(put("first", "")).await.unwrap();
    member.propose(put("second", "")).await.unwrap_err();
    member.propose(compact_all(&member)).await.unwrap();
    accepted_within(&member, put("second", ""), Duration::from_secs(5)).await;
}

/// The last checkpoint and the log after it suffice, so the transfer needs no free space.
#[tokio::test(start_paused = true)]
async fn full_member_sends_snapshot() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let id = world.leader().await;
    let (leader, late) = (
        world.member(id),
        world.ids().into_iter().find(|other| *other != id).unwrap(),
    );
    world.isolate(late, true);
    drop_log(&leader).await;
    leader.propose(put("unsaved", "1")).await.unwrap();
    for id in world.ids().into_iter().filter(|id| *id != late) {
        leave_free(world.disk(id), 0);
    }
    sleep(Duration::from_secs(1)).await;
    world.isolate(late, false);
    until("the follower catches up", || {
        world.member(late).view().get(b"unsaved").is_some()
    })
    .await;
}

/// A follower whose WAL volume stays full continues in the files that it purges.
#[tokio::test(start_paused = true)]
async fn follower_with_full_wal_volume_reuses_its_files() {
    let mut world = TestCluster::new(3);
    world.wal_disks = world.ids().into_iter().map(|id| (id, MemDisk::new())).collect();
    world.start_all().await;
    let id = world.leader().await;
    let follower = world.ids().into_iter().find(|other| *other != id).unwrap();
    let (leader, full) = (world.member(id), world.member(follower));
    sleep(Duration::from_secs(1)).await;
    leave_free(&world.wal_disks[&follower], 0);
    let command = put("key", &noise(0, 256 * 1024));
    while !full.log_waits_for_room() {
        leader.propose(command.clone()).await.unwrap();
    }
    for _ in 0..60 {
        leader.propose(command.clone()).await.unwrap();
    }
    until("the follower catches up", || {
        !full.log_waits_for_room() && full.view().revision() == leader.view().revision()
    })
    .await;
}
