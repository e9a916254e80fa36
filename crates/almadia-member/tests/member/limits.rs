//! Tests the limits on memory and live data.
//!
//! At a limit, only commands that store data are rejected, and freeing space is enough to recover.

use almadia_command::{Command, Compact, Kind, LeaseGrant, MemberId, Operation, OperationKind, Txn};
use almadia_member::{COMMAND_BYTES_MAX, Limits, Member, MemoryBudget, ProposeError};
use almadia_test_cluster::{TestCluster, delete, get, put};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const MIB: u64 = 1024 * 1024;

fn compact(revision: i64) -> Command {
    let physical = false;
    Kind::Compact(Compact { revision, physical }).into()
}

fn grant() -> Command {
    Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 60 }).into()
}

/// A physical compaction returns after all compacted revisions are dropped. A normal one returns earlier.
#[tokio::test(start_paused = true)]
async fn physical_compaction_waits_for_completion() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let member = world.member(world.leader().await);
    for physical in [false, true] {
        // More than the first slices of a compaction drop.
        for number in 0..3000 {
            let command = put(&format!("key-{}", number % 1500), "v");
            member.propose(command).await.unwrap();
        }
        let revision = member.view().revision().0;
        let compact = Kind::Compact(Compact { revision, physical });
        let applied = member.propose(compact.into()).await.unwrap();
        assert!(applied.outcome.result.is_ok());
        assert_eq!(member.view().compaction_pending(), !physical);
    }
}

/// A maximum-size command proposed on a follower reaches every member within the frame size limit. A larger command
/// would stall replication on all members.
#[tokio::test(start_paused = true)]
async fn command_larger_than_a_frame_is_rejected() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = world.ids().into_iter().find(|id| *id != leader).unwrap();
    let member = world.member(follower);
    let put_of = |bytes| put("k", &"v".repeat(bytes));
    let around = put_of(COMMAND_BYTES_MAX).encode_bytes().len() - COMMAND_BYTES_MAX;
    let bytes = COMMAND_BYTES_MAX - around;
    member.propose(put_of(bytes)).await.unwrap();
    assert_eq!(get(&member, "k").await.map(|value| value.len()), Some(bytes));
    let refused = member.propose(put_of(bytes + 1)).await.unwrap_err();
    assert!(matches!(refused, ProposeError::TooLarge), "{refused}");
    member.propose(put("k", "v")).await.unwrap();
}

/// The transaction must be rejected, because no member could decode it from the log.
#[tokio::test(start_paused = true)]
async fn deeply_nested_transaction_is_rejected() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let member = world.member(world.leader().await);
    for is_in_success in [true, false] {
        let wrap = |inner| {
            let mut txn = Txn::default();
            let branch = if is_in_success {
                &mut txn.success
            } else {
                &mut txn.failure
            };
            let kind = Some(OperationKind::Txn(inner));
            branch.push(Operation { kind });
            txn
        };
        let nested = |levels| Kind::Txn((0..levels).fold(Txn::default(), |txn, _| wrap(txn))).into();
        assert_eq!(
            member.propose(nested(60)).await.unwrap_err(),
            ProposeError::Malformed
        );
        member.propose(nested(40)).await.unwrap();
    }
}

/// Asserts that commands that store data are rejected, and that all others are accepted.
async fn check_closed(member: &Member, number: u32) {
    for command in [put("more", "x"), grant()] {
        let refused = member.propose(command).await.unwrap_err();
        assert!(matches!(refused, ProposeError::NoSpace), "{refused}");
    }
    assert!(
        member.status().no_space,
        "a status and the list of alarms show it"
    );
    member.propose(delete(&format!("key-{number}"))).await.unwrap();
    assert_eq!(get(member, &format!("key-{number}")).await, None);
    member.propose(compact(member.view().revision().0)).await.unwrap();
}

/// Puts keys until one is rejected, and returns the number accepted.
async fn fill(member: &Member) -> u32 {
    for number in 0..10_000 {
        let value = "v".repeat(1000);
        match member.propose(put(&format!("key-{number}"), &value)).await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(2)).await,
            Err(ProposeError::NoSpace) => return number,
            Err(other) => panic!("{other}"),
        }
    }
    panic!("the limit is never reached");
}

async fn accepted(member: &Member, command: Command) {
    let attempt = async {
        while member.propose(command.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let limit = Duration::from_secs(2);
    tokio::time::timeout(limit, attempt)
        .await
        .expect("accepted again by itself");
}

async fn led_by_the_first(world: &TestCluster) -> (MemberId, Member) {
    let id = world.ids()[0];
    let member = world.start(id).await;
    world.leader().await;
    (id, member)
}

/// The quota counts live data, blocks and unblocks writes automatically, and is disabled by default.
#[tokio::test(start_paused = true)]
async fn quota_counts_only_live_data() {
    let world = TestCluster::new(1);
    world.limit(
        world.ids()[0],
        Limits {
            live_bytes_max: Some(MIB),
            ..Limits::default()
        },
    );
    let (id, member) = led_by_the_first(&world).await;
    // Overwriting the same key only adds history, which does not count.
    for _ in 0..2_000 {
        member.propose(put("key-0", &"v".repeat(1000))).await.unwrap();
    }
    assert!(member.view().sizes().bytes > MIB && !member.status().no_space);
    let size = member.database_size();
    assert!(
        size.total_bytes < MIB / 100 && size.quota_bytes == MIB,
        "{size:?}"
    );
    let count = fill(&member).await;
    assert!(
        (1_000..1_300).contains(&count),
        "{count} values of 1000 bytes in a MiB"
    );
    let size = member.database_size();
    assert!(
        size.total_bytes >= MIB && size.in_use_bytes == size.total_bytes,
        "{size:?}"
    );
    check_closed(&member, 0).await;
    for number in 1..100 {
        member.propose(delete(&format!("key-{number}"))).await.unwrap();
    }
    accepted(&member, put("more", "x")).await;
    assert!(!member.status().no_space);

    world.crash(id).await;
    let member = world.start(id).await;
    world.leader().await;
    for number in 0..300 {
        accepted(&member, put(&format!("more-{number}"), &"v".repeat(1000))).await;
    }
    assert!(member.view().sizes().live_bytes > MIB, "off unless set");
}

/// History counts as in use until it is compacted. Unused space has been freed when a defragmentation returns.
#[tokio::test(start_paused = true)]
async fn defragmentation_frees_unused_space() {
    let world = TestCluster::new(1);
    let (_, member) = led_by_the_first(&world).await;
    // Too little of it becomes garbage for the background to rewrite the segment.
    for number in 0..1000 {
        let command = put(&format!("key-{}", number % 700), &"v".repeat(1000));
        member.propose(command).await.unwrap();
    }
    member.checkpoint_and_purge_all().await.unwrap();
    member.defragment().await.unwrap();
    let with_history = member.database_size();
    assert!(with_history.in_use_bytes > 1_000_000, "{with_history:?}");
    assert_eq!(with_history.total_bytes, with_history.in_use_bytes);

    member.propose(compact(member.view().revision().0)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (compacted, files_before) = (member.database_size(), member.vitals().files.bytes);
    assert!(
        (700_000..800_000).contains(&compacted.in_use_bytes),
        "{compacted:?}"
    );
    member.defragment().await.unwrap();
    let (after, freed) = (member.database_size(), files_before - member.vitals().files.bytes);
    assert_eq!(
        (after.total_bytes, after.in_use_bytes),
        (compacted.in_use_bytes, compacted.in_use_bytes)
    );
    let announced = compacted.total_bytes - compacted.in_use_bytes;
    assert!(
        announced.abs_diff(freed) < freed / 4,
        "{announced} announced, {freed} freed"
    );
    assert_eq!(get(&member, "key-699").await.map(|value| value.len()), Some(1000));
}

/// Before memory runs out, writes are rejected with etcd's "no space" error while reads and deletions continue. Writes
/// resume as soon as memory is available.
#[tokio::test(start_paused = true)]
async fn writes_are_rejected_while_memory_is_full() {
    let world = TestCluster::new(1);
    let used = Arc::new(AtomicU64::new(50 * MIB));
    let tell = used.clone();
    world.limit(
        world.ids()[0],
        Limits {
            memory: Some(MemoryBudget {
                bytes_max: 100 * MIB,
                used: Box::new(move || Some(tell.load(Ordering::Relaxed))),
            }),
            ..Limits::default()
        },
    );
    let (_, member) = led_by_the_first(&world).await;
    accepted(&member, put("key-0", "x")).await;
    used.store(84 * MIB, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(1)).await;
    accepted(&member, put("key-1", "x")).await;
    used.store(86 * MIB, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(1)).await;
    check_closed(&member, 0).await;
    assert!(get(&member, "key-1").await.is_some());
    used.store(70 * MIB, Ordering::Relaxed);
    accepted(&member, put("key-2", "x")).await;
}
