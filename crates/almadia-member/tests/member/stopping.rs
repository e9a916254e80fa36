//! Tests the errors of a member that ends or loses its leader (B9.7).
//!
//! "Stopping" and "no leader" promise that the command was not applied, so that a client may try again; every other case is "no outcome in
//! time".

use almadia_command::MemberId;
use almadia_member::{MemberChangeError, ProposeError, ReadError};
use almadia_test_cluster::{TestCluster, get, put};
use std::time::Duration;
use tokio::time::sleep;

fn others(world: &TestCluster, than: MemberId) -> Vec<MemberId> {
    world.ids().into_iter().filter(|id| *id != than).collect()
}

/// The command is in the leader's log when the leader ends, and may still be committed: here it is.
#[tokio::test(start_paused = true)]
async fn b9_7_what_stands_in_a_log_is_not_said_to_be_refused() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let member = world.member(leader);
    // A leader without an answer from any member takes nothing into its log.
    member.read_barrier().await.unwrap();
    for other in others(&world, leader) {
        world.crash(other).await;
    }
    let before = member.status().last_log;
    let asked = tokio::spawn({
        let member = member.clone();
        async move { member.propose(put("k", "v")).await }
    });
    while member.status().last_log == before {
        sleep(Duration::from_millis(1)).await;
    }
    // Long enough for the disk.
    sleep(Duration::from_millis(100)).await;
    world.crash(leader).await;
    assert_eq!(asked.await.unwrap().unwrap_err(), ProposeError::TimedOut);
    drop(member);
    // With only one of the others: it has the longer log, and wins.
    world.start(leader).await;
    world.start(others(&world, leader)[0]).await;
    let leader = world.leader().await;
    let found = get(&world.member(leader), "k").await;
    assert_eq!(found.as_deref(), Some(b"v".as_slice()));
}

/// A member that has just started and reaches no other keeps commands waiting. When it ends, commands that it never tried to propose are
/// refused, and no member applies them. It may have tried some: its log names a leader, which is not there.
#[tokio::test(start_paused = true)]
async fn b9_7_what_was_never_proposed_is_refused() {
    let world = TestCluster::new(3);
    world.start_all().await;
    world.leader().await;
    for id in world.ids() {
        world.crash(id).await;
    }
    let asked = world.ids()[0];
    let member = world.start(asked).await;
    let waits = ["a", "b", "c"].map(|key| {
        let member = member.clone();
        tokio::spawn(async move { member.propose(put(key, "v")).await })
    });
    sleep(Duration::from_millis(500)).await;
    world.crash(asked).await;
    for wait in waits {
        let error = wait.await.unwrap().unwrap_err();
        assert!(
            matches!(error, ProposeError::Stopped | ProposeError::TimedOut),
            "{error:?}"
        );
    }
    let late = member.propose(put("d", "v")).await;
    assert_eq!(late.unwrap_err(), ProposeError::Stopped);
    drop(member);
    world.start_all().await;
    let leader = world.leader().await;
    for key in ["a", "b", "c", "d"] {
        assert_eq!(get(&world.member(leader), key).await, None, "{key}");
    }
}

/// A follower forwards a membership change, and the leader ends this many steps later: before it receives it, after it has made it, and at
/// every moment between. "No leader" is the answer only if the leader certainly did not receive it.
#[test]
fn b9_7_no_leader_is_said_of_what_was_not_done() {
    let mut done_unheard = 0;
    for steps in 0..60 {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        done_unheard += u32::from(runtime.block_on(leader_gone_after(steps)));
    }
    assert!(done_unheard > 0, "the case that matters is among them");
}

/// True when the change was made and its answer lost.
async fn leader_gone_after(steps: u32) -> bool {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let [asked, other] = others(&world, leader)[..] else {
        panic!("two follow");
    };
    // The others hear from the leader, so that it has its majority without the asking member.
    sleep(Duration::from_secs(5)).await;
    let member = world.member(asked);
    let urls = vec!["http://new:2380".to_owned()];
    let answer = tokio::spawn({
        let (member, urls) = (member.clone(), urls.clone());
        async move { member.add_member(urls, true).await }
    });
    sleep(Duration::from_micros(100) * steps).await;
    world.part(leader, asked, true);
    sleep(Duration::from_millis(20)).await;
    world.crash(leader).await;
    world.crash(other).await;
    let answer = answer.await.unwrap();
    world.start(leader).await;
    world.start(other).await;
    world.part(leader, asked, false);
    let leader = world.leader().await;
    let leader = world.member(leader);
    leader.read_barrier().await.unwrap();
    let is_made = leader.members().iter().any(|one| one.info.peer_urls == urls);
    match answer {
        Ok(_) => assert!(is_made, "after {steps} steps"),
        Err(MemberChangeError::TimedOut) => return is_made,
        Err(error) => assert!(!is_made, "after {steps} steps: {error:?}"),
    }
    false
}

/// A member that has just started and reaches no other may have shown more before than it has applied by now. A read that waits for that
/// when the member ends is refused, not answered from the old state. Found by the simulator: seed 125 with 320 s of virtual time.
#[tokio::test(start_paused = true)]
async fn who_waits_for_what_was_shown_before_is_refused() {
    let world = TestCluster::new(3);
    world.start_all().await;
    world.leader().await;
    for id in world.ids() {
        world.crash(id).await;
    }
    let member = world.start(world.ids()[0]).await;
    let waits = tokio::spawn({
        let member = member.clone();
        async move { member.recovered().await }
    });
    sleep(Duration::from_millis(500)).await;
    assert!(!waits.is_finished());
    member.shutdown().await;
    let answer = waits.await.unwrap();
    assert!(matches!(answer, Err(ReadError::Stopped)), "{answer:?}");
}
