//! Tests that a member with a diverged store is detected and repaired.
//!
//! The divergence is found at the next compaction. The member then stops serving and installs the leader's state.

use almadia_command::{Command, Compact, Kind, LogIndex, MemberId};
use almadia_disk::MemDisk;
use almadia_store::disk::{DiskStore, Options};
use almadia_test_cluster::{TestCluster, get, put};
use almadia_wal::{RecoveredLog, Wal};
use std::sync::Arc;
use std::time::Duration;

fn compact(revision: i64) -> Command {
    Kind::Compact(Compact {
        revision,
        physical: false,
    })
    .into()
}

/// Modifies a member's on-disk state while keeping checksums valid, to simulate a divergent apply.
fn tamper(world: &TestCluster, id: MemberId) {
    let disk = Arc::new(world.disk(id).clone());
    let (mut keeper, mut store) = DiskStore::open(disk, Options::deterministic()).unwrap();
    let (applied, term) = store.publish().applied();
    let outcome = store.apply(LogIndex(applied.0 + 1), term, &put("key-3", "rogue"));
    assert!(outcome.result.is_ok());
    keeper.checkpoint(&store.publish()).unwrap();
}

async fn write(world: &TestCluster, id: MemberId, from: u32, to: u32) {
    for number in from..to {
        let command = put(&format!("key-{number}"), "right");
        world.member(id).propose(command).await.unwrap();
    }
}

/// Crashes `victim` with entries after its checkpoint, tampers with the checkpointed state, and restarts it.
async fn make_differ(world: &TestCluster, victim: MemberId, writer: MemberId) {
    write(world, writer, 0, 10).await;
    world.member(victim).read_barrier().await.unwrap();
    drop(world.member(victim).backup().await.unwrap()); // makes a checkpoint
    write(world, writer, 10, 20).await;
    world.member(victim).read_barrier().await.unwrap();
    world.crash(victim).await;
    tamper(world, victim);
    world.start(victim).await;
    world.leader().await;
    world.member(victim).read_barrier().await.unwrap();
}

fn hash(world: &TestCluster, id: MemberId) -> (i64, u64) {
    let view = world.member(id).view();
    (view.revision().0, view.hash_at(view.revision()).unwrap().get())
}

#[tokio::test(start_paused = true)]
async fn diverged_follower_is_repaired_during_writes() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    make_differ(&world, victim, leader).await;
    assert_eq!(
        get(&world.member(victim), "key-3").await.as_deref(),
        Some(b"rogue".as_slice())
    );
    assert_ne!(hash(&world, victim).1, hash(&world, leader).1);

    world.member(leader).propose(compact(12)).await.unwrap();
    let key = |id| {
        world
            .member(id)
            .view()
            .get(b"key-3")
            .map(|record| record.value().to_vec())
    };
    let set_right = async {
        let mut number = 20;
        while key(victim) != key(leader) || world.member(victim).status().corrupt {
            write(&world, leader, number, number + 1).await;
            number += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let done = tokio::time::timeout(Duration::from_secs(60), set_right).await;
    let status = world.member(victim).status();
    assert!(
        done.is_ok(),
        "it is set right: {status:?}, leader {:?}",
        world.member(leader).status()
    );
    assert_eq!(
        get(&world.member(victim), "key-3").await.as_deref(),
        Some(b"right".as_slice())
    );
    write(&world, victim, 500, 501).await;
    for id in world.ids() {
        world.member(id).read_barrier().await.unwrap();
        assert_eq!(hash(&world, id), hash(&world, leader));
    }
    assert_eq!(world.member(leader).view().alarms().raised().count(), 0);

    // It survives a restart, under its old id.
    world.crash(victim).await;
    world.start(victim).await;
    assert_eq!(
        get(&world.member(victim), "key-3").await.as_deref(),
        Some(b"right".as_slice())
    );
}

#[tokio::test(start_paused = true)]
async fn quarantined_member_rejects_client_requests() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    make_differ(&world, victim, leader).await;
    world.member(leader).propose(compact(12)).await.unwrap();
    let member = world.member(victim);
    let fenced = async {
        while !member.status().corrupt {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), fenced)
        .await
        .expect("it is found");
    assert!(member.propose(put("k", "v")).await.is_err());
    assert!(member.recovered().await.is_err());
    assert!(member.is_fenced());
}

/// Recovers a disk as at startup, and returns its log and the store's applied index.
fn held(disk: MemDisk) -> (RecoveredLog, LogIndex) {
    let disk = Arc::new(disk);
    let options = almadia_wal::Options::new(Box::new(|| 1), Box::new(|_| {}));
    let log = Wal::open(disk.clone(), options).unwrap().2;
    let (_, store) = DiskStore::open(disk, Options::deterministic()).unwrap();
    (log, store.views().load().applied().0)
}

/// A repaired member keeps its log and vote. Otherwise, it could vote twice in a term, or for a candidate that lacks
/// acknowledged entries. Entries are purged only once a durable snapshot covers them, so the store and log together
/// lose no entries after a power loss at any point.
#[tokio::test(start_paused = true)]
async fn repair_preserves_log_and_vote() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    make_differ(&world, victim, leader).await;
    let disk = world.disk(victim);
    disk.start_recording();
    let leader = world.leader().await;
    world.member(leader).propose(compact(12)).await.unwrap();
    let member = world.member(victim);
    let set_right = async {
        member.fenced().await;
        while member.is_fenced() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let done = tokio::time::timeout(Duration::from_secs(60), set_right).await;
    done.expect("it is found, and set right");
    write(&world, leader, 20, 25).await;
    member.read_barrier().await.unwrap();

    let recording = disk.recording().expect("it was started");
    let mut before = held(recording.image_at_sync(0));
    let purged_first = before.0.purged;
    for sync in 1..=recording.syncs() {
        let (log, applied) = held(recording.image_at_sync(sync));
        let (vote, vote_before) = (log.vote.unwrap(), before.0.vote.unwrap());
        assert!(
            vote.term > vote_before.term
                || (vote.term, vote.member) == (vote_before.term, vote_before.member),
            "{vote:?} after {vote_before:?}, sync {sync}"
        );
        let reach = |log: &RecoveredLog, applied: LogIndex| log.last.unwrap().index.max(applied);
        assert!(
            reach(&log, applied) >= reach(&before.0, before.1),
            "{log:?} and a store up to {applied} after {before:?}, sync {sync}"
        );
        assert!(
            log.purged.is_none_or(|purged| purged.index <= applied),
            "{log:?} begins behind what the store holds, {applied}, sync {sync}"
        );
        before = (log, applied);
    }
    assert_ne!(
        before.0.purged, purged_first,
        "the state took the place of entries"
    );
}

/// A diverged member's streams end when the divergence is detected, and not before. Other members' streams continue.
#[tokio::test(start_paused = true)]
async fn fencing_terminates_streams() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    make_differ(&world, victim, leader).await;
    let others = world.ids().into_iter().filter(|id| *id != victim);
    let others: Vec<_> = others.map(|id| tokio::spawn(world.member(id).fenced())).collect();
    let mut fenced = std::pin::pin!(world.member(victim).fenced());
    let early = tokio::time::timeout(Duration::from_secs(5), fenced.as_mut()).await;
    assert!(early.is_err(), "nothing is known of it before a compaction");
    world.member(leader).propose(compact(12)).await.unwrap();
    let told = tokio::time::timeout(Duration::from_secs(60), fenced).await;
    assert!(told.is_ok(), "its streams are told");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(others.iter().all(|other| !other.is_finished()));
    assert!(
        !world.member(victim).is_fenced(),
        "it was set right and serves again"
    );
}

/// A diverged leader transfers leadership, is quarantined as a follower, and installs the new leader's state. Client
/// writes continue, and no alarm is raised.
#[tokio::test(start_paused = true)]
async fn diverged_leader_steps_down_and_is_repaired() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let first = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != first).unwrap();
    make_differ(&world, victim, first).await;
    if world.leader().await != victim {
        let leader = world.member(world.leader().await);
        leader.move_leader(victim).await.expect("leadership is moved");
    }
    assert_eq!(world.leader().await, victim);
    // This leader's clients read wrong data, and no member knows it yet.
    let key = |id| {
        let view = world.member(id).view();
        view.get(b"key-3").map(|record| record.value().to_vec())
    };
    assert_eq!(key(victim).as_deref(), Some(b"rogue".as_slice()));
    let fenced = tokio::spawn(world.member(victim).fenced());
    world.member(victim).propose(compact(12)).await.unwrap();
    let other = world.ids().into_iter().find(|id| *id != victim).unwrap();
    let set_right = async {
        let mut number = 20;
        while key(victim).as_deref() != Some(b"right") || world.member(victim).status().corrupt {
            write(&world, other, number, number + 1).await;
            number += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let done = tokio::time::timeout(Duration::from_secs(60), set_right).await;
    assert!(
        done.is_ok(),
        "it is set right: {:?}",
        world.member(victim).status()
    );
    assert!(fenced.is_finished(), "it served nobody meanwhile");
    assert_ne!(world.leader().await, victim, "it leads no more");
    write(&world, victim, 500, 501).await;
    for id in world.ids() {
        world.member(id).read_barrier().await.unwrap();
        assert_eq!(hash(&world, id), hash(&world, other));
    }
    assert_eq!(world.member(other).view().alarms().raised().count(), 0);
}

/// With two members, the correct state is unknown, so the alarm is raised and writes are rejected.
#[tokio::test(start_paused = true)]
async fn divergence_without_majority_raises_alarm() {
    let world = TestCluster::new(2);
    world.start_all().await;
    let leader = world.leader().await;
    let victim = world.ids().into_iter().find(|id| *id != leader).unwrap();
    make_differ(&world, victim, leader).await;
    let leader = world.leader().await;
    world.member(leader).propose(compact(12)).await.unwrap();
    let raised = async {
        while world.member(leader).view().alarms().raised().count() == 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), raised)
        .await
        .expect("the alarm is raised");
    let refused = world.member(leader).propose(put("k", "v")).await.unwrap();
    assert_eq!(refused.outcome.result, Err(almadia_store::Refusal::Corrupt));
    let alarm = world.member(leader).view().alarms().raised().next().unwrap();
    assert!(world.ids().contains(&alarm.member));
}

#[tokio::test(start_paused = true)]
async fn consistent_members_are_never_quarantined() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    for round in 0..4 {
        write(&world, leader, 0, 10).await;
        world
            .member(leader)
            .propose(compact(5 + round * 10))
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        for id in world.ids() {
            assert!(!world.member(id).status().corrupt);
        }
    }
    assert_eq!(world.member(leader).view().alarms().raised().count(), 0);
}

/// A diverged member is not quarantined while the quorum depends on it, because it could not receive the correct state
/// without a quorum. It is repaired as soon as another member returns.
#[tokio::test(start_paused = true)]
async fn repair_is_deferred_while_quorum_needs_member() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let mut others = world.ids().into_iter().filter(|id| *id != leader);
    let (victim, third) = (others.next().unwrap(), others.next().unwrap());
    make_differ(&world, victim, leader).await;
    // The victim learns of the compaction only when the third member, which has reported its hash, is down.
    world.isolate(victim, true);
    world.member(leader).propose(compact(12)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    world.crash(third).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    world.isolate(victim, false);
    let leader = world.leader().await;
    for number in 0..60 {
        let command = put(&format!("on-{number}"), "v");
        let member = world.member(leader);
        let written = tokio::time::timeout(Duration::from_secs(5), member.propose(command)).await;
        assert!(
            written.is_ok_and(|written| written.is_ok()),
            "writes go on: {number}"
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    world.start(third).await;
    let leader = world.leader().await;
    world.member(leader).propose(compact(40)).await.unwrap();
    let right = async {
        while hash(&world, victim) != hash(&world, leader) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let right = tokio::time::timeout(Duration::from_secs(180), right).await;
    assert!(right.is_ok(), "it is set right");
}
