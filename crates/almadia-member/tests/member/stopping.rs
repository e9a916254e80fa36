//! Tests the errors returned by a member that stops or loses its leader.
//!
//! "Stopping" and "no leader" guarantee that the command was not applied, so a client can safely retry. Every other
//! case is reported as a timeout.

use almadia_command::MemberId;
use almadia_member::{MemberChangeError, ProposeError, ReadError};
use almadia_test_cluster::{TestCluster, get, put};
use std::time::Duration;
use tokio::time::sleep;

fn others(world: &TestCluster, than: MemberId) -> Vec<MemberId> {
    world.ids().into_iter().filter(|id| *id != than).collect()
}

/// The command is in the leader's log when the leader stops, and is committed later.
#[tokio::test(start_paused = true)]
async fn appended_command_is_not_reported_as_rejected() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let member = world.member(leader);
    // A leader appends nothing until a member has responded to it.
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
    // Wait for the entry to be persisted.
    sleep(Duration::from_millis(100)).await;
    world.crash(leader).await;
    assert_eq!(asked.await.unwrap().unwrap_err(), ProposeError::TimedOut);
    drop(member);
    // Restart with only one peer, so that the old leader wins with its longer log.
    world.start(leader).await;
    world.start(others(&world, leader)[0]).await;
    let leader = world.leader().await;
    let found = get(&world.member(leader), "k").await;
    assert_eq!(found.as_deref(), Some(b"v".as_slice()));
}

/// An isolated member that has just started queues commands. When it stops, those that it never proposed are rejected
/// and never applied. It may have proposed some, because its log names a leader that is unreachable.
#[tokio::test(start_paused = true)]
async fn unproposed_command_is_rejected_on_stop() {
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

/// A follower forwards a membership change, and the leader stops at every point from before receiving it to after
/// applying it. "No leader" is returned only if the leader definitely did not receive the change.
#[test]
fn no_leader_error_implies_change_was_not_made() {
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

/// Returns true if the change was made but its response was lost.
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

/// An isolated member that has just started may have served newer data before its restart. A read that is waiting for
/// recovery when the member stops must fail instead of returning stale data. Found by simulator seed 125 with 320 s of
/// virtual time.
#[tokio::test(start_paused = true)]
async fn read_waiting_for_recovery_fails_on_stop() {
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

/// The main thread and several tasks wait like this, so each wake-up slows down every write.
#[tokio::test(start_paused = true)]
async fn writes_do_not_wake_a_task_that_waits_for_the_stop() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let follower = world.member(others(&world, leader.id())[0]);
    sleep(Duration::from_secs(3)).await;
    let waiting = follower.clone();
    let polls = tokio::spawn(async move {
        let (mut ended, mut polls) = (std::pin::pin!(waiting.ended()), 0);
        std::future::poll_fn(|context| {
            polls += 1;
            ended.as_mut().poll(context).map(|_| polls)
        })
        .await
    });
    for _ in 0..20 {
        leader.propose(put("k", "v")).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    follower.abandon().await;
    let polls = polls.await.unwrap();
    assert!(polls <= 3, "{polls} polls");
}
