//! Runs sets of pods without Kubernetes, on disks and networks that the test breaks.
//!
//! The sets bootstrap, join, grow, shrink and heal by themselves (C1, C2, C3, C14, C16, C17, C30).

mod replicas;

use almadia_disk::MemDisk;
use almadia_member::identity::Identity;
use almadia_member::node::Ending;
use almadia_test_cluster::{Pods, get, put};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longer than any silence that is taken for death, and than all pauses between two questions.
const A_WHILE: Duration = Duration::from_secs(20);

/// Founders start in any order, with pauses; some that are no founders are there first. One cluster, of the founders.
#[tokio::test(start_paused = true)]
async fn members_start_in_any_order() {
    for order in [[0, 1, 2, 3], [3, 2, 1, 0], [2, 3, 0, 1], [1, 0, 3, 2]] {
        let mut pods = Pods::new(3);
        for ordinal in order {
            pods.start(ordinal);
            sleep(Duration::from_secs(3)).await;
        }
        pods.size_is(3).await;
        assert_eq!(pods.clusters().len(), 1);
        assert!(pods.member(3).is_none(), "nobody has asked for a fourth");
        pods.set_target_size(4);
        pods.size_is(4).await;
        assert_eq!(pods.clusters().len(), 1);
    }
}

/// M5.6, C3, C16: the set grows and shrinks by the target size alone, one member at a time. The leader leaves too, and no write is lost.
#[tokio::test(start_paused = true)]
async fn it_grows_and_shrinks_as_wished() {
    let mut pods = Pods::of(1).await;
    pods.put("k", "1").await;
    let mut runs = BTreeMap::new();
    for (target_size, value) in [(3, "3"), (5, "5"), (3, "3 again"), (1, "1 again"), (2, "2")] {
        for ordinal in 0..target_size {
            if pods.member(ordinal).is_none() {
                runs.insert(ordinal, pods.start(ordinal));
            }
        }
        pods.set_target_size(target_size);
        pods.put("during", value).await;
        pods.size_is(target_size).await;
        pods.put("k", value).await;
        for ordinal in 0..target_size {
            let member = pods.member(ordinal).unwrap();
            assert_eq!(get(&member, "k").await.as_deref(), Some(value.as_bytes()));
        }
        for (ordinal, run) in runs.split_off(&target_size) {
            assert_eq!(pods.end_of(run).await, Ending::ScaledDown);
            assert_eq!(
                Identity::load(&pods.disks[&ordinal]).unwrap(),
                None,
                "its volume is empty"
            );
        }
    }
}

/// A target size of 0 stops all pods for a while: no member is removed, and none joins.
#[tokio::test(start_paused = true)]
async fn a_size_of_none_changes_nothing() {
    let pods = Pods::of(3).await;
    pods.set_target_size(0);
    sleep(A_WHILE).await;
    pods.size_is(3).await;
}

/// B4.1 and B4.3 beside the target size. A member that was added by hand under an address of its own is never surplus, whether the
/// set grows or shrinks; it is removed by hand. A pod within the target size that is removed by hand joins again as a new member.
#[tokio::test(start_paused = true)]
async fn changes_by_hand_go_on_beside_it() {
    let mut pods = Pods::of(3).await;
    let url = vec!["http://by-hand:2380".to_owned()];
    let added = pods.leader().unwrap().add_member(url, true).await.unwrap().member;
    let counts = |pods: &Pods| {
        let members = pods.leader().map(|leader| leader.members()).unwrap_or_default();
        let voters = members.iter().filter(|one| one.votes).count();
        (voters, members.iter().any(|one| one.id == added))
    };
    pods.start(3);
    for target_size in [4, 3] {
        pods.set_target_size(target_size);
        pods.until("the set has its size", |pods| {
            counts(pods).0 == target_size as usize
        })
        .await;
        sleep(A_WHILE).await;
        assert_eq!(counts(&pods), (target_size as usize, true));
    }
    pods.leader().unwrap().remove_member(added).await.unwrap();
    pods.size_is(3).await;
    let leader = pods.leader().unwrap();
    let removed = (0..3).find(|ordinal| pods.member(*ordinal).unwrap().id() != leader.id());
    let removed = removed.expect("somebody follows");
    let old = pods.member(removed).unwrap().id();
    leader.remove_member(old).await.unwrap();
    // Runs are counted from 1.
    assert_eq!(pods.end_of(u64::from(removed) + 1).await, Ending::Removed);
    pods.start(removed);
    pods.size_is(3).await;
    assert_ne!(pods.member(removed).unwrap().id(), old);
}

/// C2: each in turn loses its disk, the leader too: the old identity leaves, a new one votes, nothing is lost.
#[tokio::test(start_paused = true)]
async fn a_lost_disk_heals() {
    let mut pods = Pods::of(3).await;
    for round in 0..3 {
        pods.put("k", &round.to_string()).await;
        let old = pods.member(round).unwrap().id();
        pods.kill(round).await;
        pods.wipe(round);
        pods.start(round);
        pods.size_is(3).await;
        let healed = pods.member(round).unwrap();
        assert_ne!(healed.id(), old);
        assert!(
            pods.leader().unwrap().is_removed(old),
            "the old identity never votes again"
        );
        assert_eq!(get(&healed, "k").await.unwrap(), round.to_string().as_bytes());
    }
    assert_eq!(pods.clusters().len(), 1);
}

/// The new pod dies half-way, again and again, with its disk or without it.
#[tokio::test(start_paused = true)]
async fn a_joining_member_may_die_half_way() {
    let mut pods = Pods::of(3).await;
    pods.put("k", "v").await;
    for (pause_ms, wipes) in [
        (10, true),
        (60, false),
        (150, true),
        (400, false),
        (1200, true),
        (2500, false),
    ] {
        pods.kill(1).await;
        if wipes {
            pods.wipe(1);
        }
        pods.start(1);
        sleep(Duration::from_millis(pause_ms)).await;
    }
    pods.kill(1).await;
    pods.wipe(1);
    pods.start(1);
    pods.size_is(3).await;
    assert_eq!(
        get(&pods.member(1).unwrap(), "k").await.as_deref(),
        Some(&b"v"[..])
    );
    assert_eq!(pods.clusters().len(), 1);
}

/// The leader dies at every stage of a replacement: the next leader goes on with it, a joint configuration included.
#[tokio::test(start_paused = true)]
async fn the_leader_dies_while_a_member_is_replaced() {
    for pause_ms in [0, 100, 200, 400, 800, 1200, 1300, 1400, 1600, 2000] {
        let mut pods = Pods::of(5).await;
        pods.put("k", "v").await;
        let leader = pods.leader().unwrap().id();
        let is_leader = |ordinal: &u32| pods.member(*ordinal).unwrap().id() == leader;
        let leads = (0..5).find(is_leader).unwrap();
        let lost = (leads + 1) % 5;
        pods.kill(lost).await;
        pods.wipe(lost);
        pods.start(lost);
        sleep(Duration::from_millis(pause_ms)).await;
        pods.kill(leads).await;
        sleep(Duration::from_secs(3)).await;
        pods.start(leads);
        pods.size_is(5).await;
        assert_eq!(
            get(&pods.member(lost).unwrap(), "k").await.as_deref(),
            Some(&b"v"[..])
        );
    }
}

/// A machine is cut off, its pod runs on, and the node controller lets a predecessor start elsewhere with an empty volume. The
/// cluster replaces the one that it does not hear; when the old one can be heard again, it learns that it was removed.
#[tokio::test(start_paused = true)]
async fn an_old_pod_runs_on_while_its_namesake_starts() {
    let mut pods = Pods::of(3).await;
    pods.put("k", "v").await;
    let old = pods.member(1).unwrap();
    let run = 2;
    pods.isolate(run, true);
    pods.wipe(1);
    pods.start(1);
    pods.size_is(3).await;
    assert!(pods.leader().unwrap().is_removed(old.id()));
    pods.isolate(run, false);
    assert_eq!(pods.end_of(run).await, Ending::Removed);
    pods.size_is(3).await;
    pods.put("k", "after").await;
    assert_eq!(pods.clusters().len(), 1);
}

/// As long as the old one is heard of it is the member, and an empty one of its name waits; when it is gone, the new one joins.
#[tokio::test(start_paused = true)]
async fn a_namesake_that_is_heard_of_stays() {
    let mut pods = Pods::of(3).await;
    let old = pods.member(1).unwrap().id();
    let kept = pods.disks[&1].clone();
    pods.wipe(1);
    let new = pods.start(1);
    sleep(A_WHILE).await;
    assert!(pods.member(1).is_none(), "it has not been let in");
    let is_still =
        |members: Vec<almadia_member::ClusterMember>| members.iter().any(|one| one.id == old && one.votes);
    assert!(is_still(pods.leader().unwrap().members()));
    pods.end(2).await;
    pods.size_is(3).await;
    pods.end(new).await;
    // The old volume turns up again: its member has left, and says so instead of taking part.
    let run = pods.start_on(1, kept).unwrap();
    assert_eq!(pods.end_of(run).await, Ending::Removed);
}

/// C30: an empty member waits while there is no majority, and never bootstraps a second cluster. It joins when the majority is
/// back.
#[tokio::test(start_paused = true)]
async fn an_empty_member_waits_while_quorum_is_lost() {
    let mut pods = Pods::of(3).await;
    pods.put("k", "v").await;
    for ordinal in 0..3 {
        pods.kill(ordinal).await;
    }
    pods.wipe(0);
    pods.start(0);
    pods.start(1);
    sleep(10 * A_WHILE).await;
    assert!(pods.member(0).is_none() && pods.leader().is_none());
    assert_eq!(pods.clusters().len(), 1, "and nobody founds another one");
    pods.start(2);
    pods.size_is(3).await;
    assert_eq!(
        get(&pods.member(0).unwrap(), "k").await.as_deref(),
        Some(&b"v"[..])
    );
    assert_eq!(pods.clusters().len(), 1);
}

/// The same pod loses its disk again and again, also while there is no leader: questions of the data directories that are gone
/// arrive late and change nothing for those that came after.
#[tokio::test(start_paused = true)]
async fn a_disk_that_is_lost_again_and_again_heals() {
    for pause_ms in [200, 900, 2100, 4000, 9000] {
        let mut pods = Pods::of(3).await;
        pods.put("k", "v").await;
        for round in 0..3 {
            pods.kill(2).await;
            pods.wipe(2);
            pods.start(2);
            sleep(Duration::from_millis(pause_ms * round / 2)).await;
        }
        pods.kill(1).await;
        pods.kill(2).await;
        pods.wipe(2);
        let run = pods.start(2);
        sleep(Duration::from_millis(pause_ms)).await;
        pods.start(1);
        let began = Instant::now();
        pods.size_is(3).await;
        assert!(
            began.elapsed() < A_WHILE,
            "{:?} with {pause_ms} ms",
            began.elapsed()
        );
        assert_eq!(
            get(&pods.member(2).unwrap(), "k").await.as_deref(),
            Some(&b"v"[..])
        );
        assert_eq!(pods.ending(run), None, "a member that was admitted stays");
    }
}

/// Two volumes are bound to each other's pods: both pods refuse them, so no member runs under a wrong name. Bound as before, both
/// members go on.
#[tokio::test(start_paused = true)]
async fn swapped_volumes_are_refused() {
    let mut pods = Pods::of(3).await;
    pods.put("k", "v").await;
    let (one, two) = (pods.disks[&1].clone(), pods.disks[&2].clone());
    for ordinal in [1, 2] {
        pods.kill(ordinal).await;
    }
    for (ordinal, disk) in [(1, two), (2, one)] {
        let refused = pods.start_on(ordinal, disk).unwrap_err();
        assert!(
            refused.contains("the data directory belongs to member m-"),
            "{refused}"
        );
    }
    sleep(A_WHILE).await;
    pods.start(1);
    pods.start(2);
    pods.size_is(3).await;
    pods.put("k", "after").await;
}

/// All pods are killed at once and come back: the same members, the same data.
#[tokio::test(start_paused = true)]
async fn all_are_killed_at_once() {
    let mut pods = Pods::of(3).await;
    for round in 0..5 {
        pods.put("k", &round.to_string()).await;
        let before: Vec<_> = (0..3).map(|ordinal| pods.member(ordinal).unwrap().id()).collect();
        for ordinal in 0..3 {
            pods.kill(ordinal).await;
        }
        for ordinal in [2, 0, 1] {
            pods.start(ordinal);
        }
        pods.size_is(3).await;
        let after: Vec<_> = (0..3).map(|ordinal| pods.member(ordinal).unwrap().id()).collect();
        assert_eq!(before, after);
        assert_eq!(
            get(&pods.member(0).unwrap(), "k").await.unwrap(),
            round.to_string().as_bytes()
        );
    }
}

/// No call is cut off by a removal: a member that a scale-down removes serves its clients until the leader waits for nothing else, and
/// belongs until their calls have finished.
#[tokio::test(start_paused = true)]
async fn a_leaving_member_finishes_its_clients_calls() {
    let pods = Pods::of(3).await;
    pods.have_clients(true);
    let (leaves, closing) = pods.serving(2).unwrap();
    let call_on = |number: u32| {
        let (member, closing) = (leaves.clone(), closing.clone());
        async move {
            let mut calls = 0;
            while !*closing.borrow() {
                let key = format!("{number}/{calls}");
                member
                    .propose(put(&key, "v"))
                    .await
                    .expect("a put is carried out");
                member.read_barrier().await.expect("a read is confirmed");
                calls += 1;
            }
            calls
        }
    };
    let clients: Vec<_> = (0..8).map(|number| tokio::spawn(call_on(number))).collect();
    pods.set_target_size(2);
    let mut calls = Vec::new();
    for client in clients {
        calls.push(client.await.expect("no call has failed"));
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(pods.leader().unwrap().members().len(), 3, "it belongs until then");
    pods.have_clients(false);
    pods.size_is(2).await;
    for (number, calls) in calls.into_iter().enumerate() {
        assert!(calls > 0);
        let last = get(&pods.member(0).unwrap(), &format!("{number}/{}", calls - 1)).await;
        assert_eq!(last.as_deref(), Some(&b"v"[..]));
    }
}

/// Clients that do not go keep no member for ever.
#[tokio::test(start_paused = true)]
async fn a_leaving_member_waits_for_its_clients_for_a_while() {
    let pods = Pods::of(3).await;
    pods.have_clients(true);
    pods.set_target_size(1);
    let began = Instant::now();
    pods.size_is(1).await;
    let took = began.elapsed();
    assert!(took < 2 * A_WHILE, "{took:?}");
}

/// The size grows again while clients finish: the member that was the next to leave stays, and its process ends, since it serves no
/// clients any more. Started again it is the same member.
#[tokio::test(start_paused = true)]
async fn a_leaving_member_may_be_wanted_again() {
    let mut pods = Pods::of(3).await;
    pods.have_clients(true);
    let (member, mut closing) = pods.serving(2).unwrap();
    pods.set_target_size(2);
    closing.wait_for(|closes| *closes).await.unwrap();
    pods.set_target_size(3);
    pods.have_clients(false);
    assert_eq!(pods.end_of(3).await, Ending::ScaleDownCancelled);
    pods.start(2);
    pods.size_is(3).await;
    assert_eq!(pods.member(2).unwrap().id(), member.id(), "it is the same member");
}

/// The target size changes back: a pod joins and is removed before it has any of the log. It knows no member, and no member
/// connects to it. It asks by itself, learns of its removal, and does not wait for ever.
#[tokio::test(start_paused = true)]
async fn who_was_taken_out_before_it_had_anything_is_told() {
    let mut pods = Pods::of(1).await;
    pods.put("k", "v").await;
    pods.set_target_size(2);
    pods.start(1);
    while !has_cluster(&pods.disks[&1]) {
        sleep(Duration::from_millis(1)).await;
    }
    pods.kill(1).await;
    pods.set_target_size(1);
    pods.size_is(1).await;
    let run = pods.start(1);
    assert_eq!(pods.end_of(run).await, Ending::ScaledDown);
}

fn has_cluster(disk: &MemDisk) -> bool {
    let identity = Identity::load(disk).unwrap();
    identity.is_some_and(|identity| identity.is_founded())
}
