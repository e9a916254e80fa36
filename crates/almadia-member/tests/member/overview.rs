//! Tests that every member reports the correct status of the whole cluster.
//!
//! The console shows these reports.

use almadia_command::MemberId;
use almadia_member::event_log::Isolation;
use almadia_member::overview::{ClusterMonitor, EventKind, MemberObservation};
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;

fn of(seen: &[MemberObservation], id: MemberId) -> &MemberObservation {
    seen.iter()
        .find(|observation| observation.member.id == id)
        .unwrap()
}

/// Polls until the condition holds, like the console.
async fn look_until(
    cluster_monitor: &mut ClusterMonitor,
    is_so: impl Fn(&[MemberObservation]) -> bool,
) -> Vec<MemberObservation> {
    let looking = async {
        loop {
            let seen = cluster_monitor.look().await;
            if is_so(&seen) {
                return seen;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), looking)
        .await
        .expect("it becomes so")
}

/// Any member reports every member's role, term, log progress and log tail.
#[tokio::test(start_paused = true)]
async fn follower_reports_all_members() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let follower = *world.ids().iter().find(|id| **id != leader).unwrap();
    for number in 0..50 {
        world
            .member(follower)
            .propose(put("k", &number.to_string()))
            .await
            .unwrap();
    }
    let last = world.member(leader).status().last_log.get();
    let mut cluster_monitor = world.member(follower).cluster_monitor();
    let seen = look_until(&mut cluster_monitor, |seen| {
        seen.iter().all(|one| {
            let report = one.report.as_ref();
            report.is_some_and(|report| report.committed == last)
        })
    })
    .await;
    assert_eq!(seen.len(), 3);
    for observation in &seen {
        let report = observation.report.as_ref().unwrap();
        let is_leader = observation.member.id == leader;
        assert_eq!(report.role, if is_leader { 3 } else { 1 });
        assert_eq!((report.leader, report.keys), (leader.get(), 1));
        assert_eq!(report.tail_terms.len(), 40);
        assert_eq!(report.tail_terms.last(), Some(&report.term));
        assert_eq!(report.followers.len(), if is_leader { 2 } else { 0 });
        assert_eq!(
            observation.round_trip.is_none(),
            observation.member.id == follower
        );
    }
}

/// The reports show the leader's isolation, a new leader in a higher term, and the old leader's return, each once.
#[tokio::test(start_paused = true)]
async fn leader_change_is_reported_once() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let old = world.leader().await;
    let watcher = *world.ids().iter().find(|id| **id != old).unwrap();
    let mut cluster_monitor = world.member(watcher).cluster_monitor();
    let before = cluster_monitor.look().await;
    let term = of(&before, watcher).report.as_ref().unwrap().term;
    world.isolate(old, true);
    let seen = look_until(&mut cluster_monitor, |seen| {
        let leads = |one: &MemberObservation| one.report.as_ref().is_some_and(|report| report.role == 3);
        of(seen, old).report.is_none() && seen.iter().any(leads)
    })
    .await;
    let new = seen
        .iter()
        .find(|one| one.report.as_ref().is_some_and(|report| report.role == 3))
        .unwrap();
    assert!(new.report.as_ref().unwrap().term > term);
    assert!(of(&seen, old).silent_for.is_some(), "it was heard before");
    world.isolate(old, false);
    let seen = look_until(&mut cluster_monitor, |seen| {
        of(seen, old)
            .report
            .as_ref()
            .is_some_and(|report| report.role == 1)
    })
    .await;
    let told = &of(&seen, old).report.as_ref().unwrap().events;
    let stepped_down = told.iter().any(|event| event.kind == EventKind::Follower as i32);
    assert!(stepped_down, "{told:?}");
    let again = cluster_monitor.look().await;
    assert!(
        again
            .iter()
            .all(|one| one.report.as_ref().unwrap().events.is_empty()),
        "what was told is not told again"
    );
    // A new observer gets all events from the beginning.
    let anew = world.member(watcher).cluster_monitor().look().await;
    let numbers: Vec<u64> = of(&anew, new.member.id)
        .report
        .as_ref()
        .unwrap()
        .events
        .iter()
        .map(|event| event.number)
        .collect();
    assert_eq!(numbers.first(), Some(&1));
    assert!(numbers.is_sorted());
}

/// A deliberately isolated member reports its isolation locally at once, and to peers after reconnecting. If it is
/// isolated from a single peer, the report names that peer.
#[tokio::test(start_paused = true)]
async fn isolation_is_reported() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let [one, other] = world
        .ids()
        .into_iter()
        .filter(|id| *id != leader)
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();
    let mut cluster_monitor = world.member(one).cluster_monitor();
    look_until(&mut cluster_monitor, |seen| of(seen, other).report.is_some()).await;
    world.isolate(other, true);
    world.member(other).note_isolation(Isolation::From(Vec::new()));
    look_until(&mut cluster_monitor, |seen| of(seen, other).report.is_none()).await;
    let links = |seen: &[MemberObservation]| {
        let report = of(seen, other).report.as_ref().unwrap();
        (report.isolated, report.cut_from.clone(), report.hears_leader)
    };
    let mut own = world.member(other).cluster_monitor();
    let alone = |seen: &[MemberObservation]| links(seen) == (true, Vec::new(), Some(false));
    look_until(&mut own, alone).await;
    world.isolate(other, false);
    world.member(other).note_isolation(Isolation::Over);
    look_until(&mut own, |seen| links(seen) == (false, Vec::new(), Some(true))).await;
    world.member(other).note_isolation(Isolation::From(vec![leader]));
    let seen = look_until(&mut cluster_monitor, |seen| of(seen, other).report.is_some()).await;
    let (isolated, cut_from, _) = links(&seen);
    assert_eq!((isolated, cut_from), (false, vec![leader.get()]));
    let events = &of(&seen, other).report.as_ref().unwrap().events;
    let told: Vec<(i32, &str)> = events
        .iter()
        .filter(|event| event.kind == EventKind::Isolated as i32 || event.kind == EventKind::Healed as i32)
        .map(|event| (event.kind, event.words.as_str()))
        .collect();
    let named = world.member(leader).status().name;
    assert_eq!(
        told,
        [
            (EventKind::Isolated as i32, ""),
            (EventKind::Healed as i32, ""),
            (EventKind::Isolated as i32, named.as_str()),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn restarted_member_reports_all_new_events() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let [one, other] = world
        .ids()
        .into_iter()
        .filter(|id| *id != leader)
        .collect::<Vec<_>>()
        .try_into()
        .unwrap();
    let mut cluster_monitor = world.member(one).cluster_monitor();
    let first = look_until(&mut cluster_monitor, |seen| of(seen, other).report.is_some()).await;
    let life = of(&first, other).report.as_ref().unwrap().life;
    world.crash(other).await;
    look_until(&mut cluster_monitor, |seen| of(seen, other).report.is_none()).await;
    world.start(other).await;
    let seen = look_until(&mut cluster_monitor, |seen| {
        let report = of(seen, other).report.as_ref();
        report.is_some_and(|report| report.life != life && !report.events.is_empty())
    })
    .await;
    let events = &of(&seen, other).report.as_ref().unwrap().events;
    assert_eq!((events[0].number, events[0].kind), (1, EventKind::Started as i32));
}
