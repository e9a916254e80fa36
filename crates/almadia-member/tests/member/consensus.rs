//! Tests internal consensus behaviour: pre-votes, read batching and message sizes.

use almadia_command::{Kind, LeaseGrant, MemberId};
use almadia_consensus::Lane;
use almadia_member::Settings;
use almadia_test_cluster::{TestCluster, drop_log, get, put};
use std::time::Duration;

/// Maximum bytes of entries per append message. Matches the limit in the log storage.
const APPEND_BYTES_MAX: usize = 1024 * 1024;

/// Number of concurrent reads.
const READS: usize = 1000;

fn follower_of(world: &TestCluster, leader: MemberId) -> MemberId {
    let mut ids = world.ids().into_iter();
    ids.find(|id| *id != leader).expect("there are three")
}

/// With pre-vote, an isolated follower does not increase its term, so it causes no election when it reconnects.
#[tokio::test(start_paused = true)]
async fn rejoining_member_does_not_disrupt_leader() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let term = world.member(leader).standing().borrow().term;
    let away = follower_of(&world, leader);
    let elections = Duration::from_millis(10 * Settings::default().election_max_ms);
    for round in 0..3 {
        world.isolate(away, true);
        tokio::time::sleep(elections).await;
        assert_eq!(world.member(away).standing().borrow().term, term, "round {round}");
        let key = format!("k{round}");
        world
            .member(leader)
            .propose(put(&key, "v"))
            .await
            .expect("two are a majority");
        world.isolate(away, false);
        tokio::time::sleep(elections).await;
        for id in world.ids() {
            let standing = *world.member(id).standing().borrow();
            assert_eq!(
                (standing.leader, standing.term),
                (Some(leader), term),
                "round {round}, {id}"
            );
        }
    }
}

/// A stopped leader is replaced as soon as its lease expires, without an election timeout or a split vote.
#[tokio::test(start_paused = true)]
async fn stopped_leader_is_replaced_before_election_timeout() {
    let world = TestCluster::new(5);
    world.start_all().await;
    let settings = Settings::default();
    let lease = Duration::from_millis(settings.election_max_ms);
    let timeout = Duration::from_millis(settings.election_min_ms);
    for round in 0..20_u64 {
        let leader = world.leader().await;
        let before = world.member(leader).standing().borrow().term;
        // At any time between two heartbeats.
        tokio::time::sleep(Duration::from_millis(1000 + 7 * round)).await;
        let ended = tokio::time::Instant::now();
        world.crash(leader).await;
        let heir = world.leader().await;
        let gap = ended.elapsed();
        assert!(gap < lease + timeout / 4, "round {round}: {gap:?}");
        let terms = world.member(heir).standing().borrow().term.0 - before.0;
        assert_eq!(terms, 1, "round {round}");
        world.start(leader).await;
    }
}

/// A thousand concurrent reads need only a few confirmation rounds, on both the leader and a follower.
#[tokio::test(start_paused = true)]
async fn concurrent_reads_share_confirmation_rounds() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    world
        .member(leader)
        .propose(put("k", "v"))
        .await
        .expect("a put is carried out");
    for asked in [leader, follower_of(&world, leader)] {
        let member = world.member(asked);
        member.read_barrier().await.expect("a read is confirmed");
        world.record_frames();
        let reads = (0..READS).map(|_| {
            let member = member.clone();
            tokio::spawn(async move { member.read_barrier().await })
        });
        for read in reads.collect::<Vec<_>>() {
            read.await
                .expect("it does not panic")
                .expect("a read is confirmed");
        }
        let carried = world.recorded_frames();
        // Heartbeats go on meanwhile, both ways.
        assert!(
            carried.len() <= 32,
            "{} frames for {READS} reads at {asked}",
            carried.len()
        );
        if asked != leader {
            let asks = |frame: &&_| frame_is(frame, Lane::Forward, asked);
            let questions = carried.iter().filter(asks).count();
            assert!(
                (1..=3).contains(&questions),
                "{questions} questions for {READS} reads"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_on_follower_does_not_wait_for_forwarding_of_large_put() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let member = world.member(follower_of(&world, world.leader().await));
    member.propose(put("k", "v")).await.unwrap();
    // The put takes 200 ms to reach the leader.
    world.throttle(1000);
    let read = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        tokio::time::timeout(Duration::from_millis(100), member.read_barrier()).await
    };
    let (written, read) = tokio::join!(member.propose(put("k", &"v".repeat(200_000))), read);
    written.unwrap();
    read.expect("reads have their own connection").unwrap();
}

fn frame_is(frame: &almadia_test_cluster::RecordedFrame, lane: Lane, from: MemberId) -> bool {
    (frame.lane, frame.from) == (lane, from)
}

/// A lagging follower receives large entries in messages that exceed the size limit by at most one entry.
#[tokio::test(start_paused = true)]
async fn catch_up_appends_are_limited_by_size() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let away = follower_of(&world, leader);
    world.isolate(away, true);
    let (entries, bytes) = (64, 200 * 1024);
    let value = "v".repeat(bytes);
    for number in 0..entries {
        let command = put(&format!("k{number}"), &value);
        world
            .member(leader)
            .propose(command)
            .await
            .expect("two are a majority");
    }
    world.record_frames();
    world.isolate(away, false);
    let member = world.member(away);
    let limit = Duration::from_secs(30);
    let applied = async {
        let wanted = world.member(leader).view().revision();
        while member.view().revision() < wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(limit, applied).await.expect("it catches up");
    let carried = world.recorded_frames();
    assert!(
        carried.iter().all(|frame| frame.lane != Lane::Snapshot),
        "from the log alone"
    );
    let appended: Vec<usize> = carried
        .iter()
        .filter(|frame| frame_is(frame, Lane::Append, leader) && frame.to == away)
        .map(|frame| frame.bytes)
        .collect();
    let (total, largest) = (appended.iter().sum::<usize>(), appended.iter().max());
    assert!(
        total >= entries * bytes,
        "{total} bytes of entries have gone over"
    );
    // A little more for the headers of the entries and of the message.
    let bound = APPEND_BYTES_MAX + bytes + 16 * 1024;
    assert!(
        largest <= Some(&bound),
        "{largest:?} bytes in one message, not {bound}"
    );
    // And as many entries as fit go together.
    assert!(
        largest >= Some(&(APPEND_BYTES_MAX / 2)),
        "{largest:?} bytes at most"
    );
}

/// The entries after a snapshot are retained until the receiver has caught up, despite a slow transfer and concurrent
/// writes and purges. Otherwise, the follower would need new snapshots indefinitely.
#[tokio::test(start_paused = true)]
async fn slow_snapshot_is_sent_once() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let late = follower_of(&world, leader);
    let member = world.member(leader);
    // So large that few entries are kept for followers that are a little late.
    let value = "v".repeat(256 * 1024);
    world.crash(late).await;
    for number in 0..20 {
        member
            .propose(put(&format!("before-{number}"), &value))
            .await
            .unwrap();
    }
    drop_log(&member).await;
    let sent = || {
        let counted = member.vitals().consensus.snapshots_sent.read();
        counted.beyond + counted.buckets.iter().map(|(_, count)| count).sum::<u64>()
    };
    let before = sent();
    world.slow_down(Lane::Snapshot, Duration::from_secs(20));
    let late = world.start(late).await;
    // Several checkpoints are made during the transfer, and the log before them is purged.
    for number in 0..300 {
        member
            .propose(put(&format!("meanwhile-{number}"), &value))
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let caught_up = async {
        while late.view().revision() != member.view().revision() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let caught_up = tokio::time::timeout(Duration::from_secs(600), caught_up).await;
    assert!(caught_up.is_ok(), "it catches up");
    assert_eq!(sent(), before + 1);
    assert!(get(&late, "meanwhile-299").await.is_some());
}

/// The snapshot header contains all leases, and is chunked so that any number of them fits into frames.
#[tokio::test(start_paused = true)]
async fn snapshot_with_many_leases_respects_frame_size_limit() {
    const LEASES: i64 = 40_000;
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let late = follower_of(&world, leader);
    world.crash(late).await;
    let member = world.member(leader);
    for some in 0..LEASES / 1000 {
        let grants = (1..=1000).map(|number| {
            let id = some * 1000 + number;
            let grant = Kind::LeaseGrant(LeaseGrant { id, ttl: 100_000 });
            let member = member.clone();
            async move { member.propose(grant.into()).await.unwrap() }
        });
        futures_util::future::join_all(grants).await;
    }
    drop_log(&member).await;
    world.record_frames();
    let late = world.start(late).await;
    late.read_barrier().await.unwrap();
    assert_eq!(late.view().leases().len() as i64, LEASES);
    let snapshot = || {
        world
            .recorded_frames()
            .into_iter()
            .filter(|frame| frame.lane == Lane::Snapshot)
    };
    let all: usize = snapshot().map(|frame| frame.bytes).sum();
    let longest = snapshot().map(|frame| frame.bytes).max().unwrap();
    assert!(
        all > APPEND_BYTES_MAX / 2 && longest <= APPEND_BYTES_MAX,
        "{longest} of {all}"
    );
}

/// Dials to a dead host hang. A follower must still switch to the next leader as soon as there is one.
#[tokio::test(start_paused = true)]
async fn hanging_dial_does_not_delay_leader_switch() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let old = world.leader().await;
    let followers: Vec<MemberId> = world.ids().into_iter().filter(|id| *id != old).collect();
    for id in &followers {
        // Each has a connection to the leader.
        world.member(*id).propose(put("before", "v")).await.unwrap();
    }
    let began = tokio::time::Instant::now();
    world.vanish(old).await;
    let writes = followers.iter().map(|id| {
        let member = world.member(*id);
        async move { member.propose(put("after", "v")).await.unwrap() }
    });
    futures_util::future::join_all(writes).await;
    let took = began.elapsed();
    assert!(took < Duration::from_secs(2), "writes stood still for {took:?}");
}
