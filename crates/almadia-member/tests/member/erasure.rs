//! Tests that a defragmentation removes compacted values from the WAL, and the snapshots that result.

use crate::captured_log::CapturedLog;
use crate::lost_files::all_files;
use crate::membership::until;
use almadia_command::{Compact, Kind};
use almadia_disk::{Failure, Fault, MemDisk, Operation};
use almadia_member::{DefragmentError, Member};
use almadia_test_cluster::{TestCluster, TestStorage, delete, get, put};
use std::time::Duration;

const SECRET: &str = "q7Zp1xKd93LmWv0b";

fn has_secret(disk: &MemDisk) -> bool {
    let mut contents = all_files(disk)
        .into_iter()
        .filter_map(|name| disk.contents(&name));
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET))
}

/// Returns the leader, a follower, and a follower that is down.
async fn two_of_three() -> (TestCluster, [Member; 3]) {
    let world = TestCluster::new(3);
    for id in world.ids() {
        world
            .start_with(id, TestStorage::default().with_small_wal())
            .await;
    }
    let (leader, mut ids) = (world.leader().await, world.ids());
    ids.sort_by_key(|id| *id != leader);
    let members = [0, 1, 2].map(|at| world.member(ids[at]));
    members[0].propose(put("kept", "v")).await.unwrap();
    world.crash(ids[2]).await;
    (world, members)
}

#[tokio::test(start_paused = true)]
async fn value_leaves_all_files_under_load_and_reaches_no_returning_member() {
    let (log, (world, [leader, follower, down])) = (CapturedLog::start(), two_of_three().await);
    leader.propose(put("secret", SECRET)).await.unwrap();
    let revision = leader.propose(delete("secret")).await.unwrap().outcome.revision.0;
    assert!(has_secret(world.disk(leader.id())));
    leader
        .propose(
            Kind::Compact(Compact {
                revision,
                physical: false,
            })
            .into(),
        )
        .await
        .unwrap();
    let load = async {
        loop {
            leader.propose(put("load", "v")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let all = async { tokio::try_join!(follower.defragment(), leader.defragment(), leader.defragment()) };
    tokio::select! {
        () = load => {}
        defragmented = all => assert!(defragmented.is_ok(), "{defragmented:?}"),
    }
    assert!(
        !log.text().contains("sending snapshot"),
        "a follower that keeps up needs none"
    );
    assert!(get(&world.start(down.id()).await, "kept").await.is_some());
    for id in world.ids() {
        assert!(!has_secret(world.disk(id)), "{id}");
    }
    until("the leader's log line", || log.text().contains("sent snapshot")).await;
    for (message, peer) in [("sent snapshot", &down), ("received snapshot", &leader)] {
        log.expect_line(&[message, &format!("peer={}", peer.id()), "bytes=", "duration_ms="]);
    }
    log.expect_line(&["installed snapshot", "duration_ms="]);
}

#[tokio::test(start_paused = true)]
async fn briefly_lagging_follower_needs_no_snapshot() {
    let (log, (world, [leader, follower, down])) = (CapturedLog::start(), two_of_three().await);
    assert!(get(&world.start(down.id()).await, "kept").await.is_some());
    world.isolate(follower.id(), true);
    leader.propose(put("missed", "v")).await.unwrap();
    let reconnect = async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        world.isolate(follower.id(), false);
    };
    tokio::join!(leader.defragment(), reconnect).0.unwrap();
    assert!(get(&follower, "missed").await.is_some());
    assert!(!log.text().contains("sending snapshot"));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_only_committed_entries_are_erased() {
    let (world, [leader, follower, _]) = two_of_three().await;
    world.crash(follower.id()).await;
    leader.propose(put("secret", SECRET)).await.unwrap_err();
    assert!(matches!(
        leader.defragment().await,
        Err(DefragmentError::Uncommitted)
    ));
    assert!(has_secret(world.disk(leader.id())));
}

/// The text of the injected error is not the operating system's.
#[tokio::test(start_paused = true)]
async fn volume_that_fills_during_a_transfer_is_reported_on_both_sides() {
    let (log, (world, [leader, _, down])) = (CapturedLog::start(), two_of_three().await);
    leader.propose(put("missed", "v")).await.unwrap();
    leader.defragment().await.unwrap();
    world.disk(down.id()).inject(Fault {
        prefix: "snap-in/".to_owned(),
        ..Fault::once(Operation::Write, 0, Failure::NoSpace)
    });
    assert!(get(&world.start(down.id()).await, "missed").await.is_some());
    log.expect_line(&["a snapshot does not fit on this volume", "available_bytes=0"]);
    log.expect_line(&[
        "failed to send a snapshot",
        "does not fit",
        "bytes=",
        "duration_ms=",
    ]);
}
