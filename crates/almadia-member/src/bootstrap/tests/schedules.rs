//! Tests random schedules of the small world, and known rare ones.

use super::world::{Event, Manner, Mistake, World};
use almadia_identity::Identity;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestError, TestRunner};

/// The first member makes the cluster, and a question to it may be answered with an offer: both come up more often.
fn any_event() -> impl Strategy<Value = Event> {
    let member = || prop_oneof![2 => Just(0usize), 3 => 0usize..60];
    let any = any::<usize>();
    prop_oneof![
        2 => member().prop_map(Event::Start),
        1 => member().prop_map(Event::Crash),
        1 => member().prop_map(Event::Wipe),
        3 => member().prop_map(Event::Renew),
        2 => (member(), member()).prop_map(|(from, to)| Event::Converse(from, to)),
        6 => Just(Event::ConverseAll),
        6 => (member(), member()).prop_map(|(from, to)| Event::Ask(from, to)),
        12 => any.prop_map(Event::Deliver),
        1 => any.prop_map(Event::Break),
        4 => member().prop_map(Event::Decide),
        2 => member().prop_map(Event::Found),
        1 => member().prop_map(Event::DecideAndCrash),
    ]
}

fn any_schedule() -> impl Strategy<Value = (usize, Vec<Event>)> {
    (1usize..=5, proptest::collection::vec(any_event(), 0..100))
}

/// Returns the world after a schedule that began with all members, or with a few.
fn after(manner: Manner, count: usize, events: &[Event], begins_with: usize) -> World {
    let mut world = World::new(count, manner);
    for member in 0..begins_with.min(count) {
        world.start(member);
    }
    for event in events {
        world.happen(*event);
    }
    world
}

fn all(count: usize) -> Vec<usize> {
    (0..count).collect()
}

/// A majority, with or without the last member.
fn some(count: usize, from: usize) -> Vec<usize> {
    (0..count / 2 + 1).map(|member| (from + member) % count).collect()
}

/// An offer of a third member arrives late, after the first member and the third have been wiped. This is why the first member compares
/// which instances the others know: without [`super::WaitReason::View`] this makes two clusters.
#[test]
fn a_late_offer_of_a_third_member_is_harmless() {
    use Event::{Ask, Converse, ConverseAll, Deliver, Found, Renew, Start};
    let mut world = World::new(3, Manner::default());
    let found = [Start(0), Start(1), Start(2), ConverseAll, ConverseAll, Found(0)];
    let offer_underway = [Renew(1), Ask(1, 2), Deliver(0)];
    let wiped = [Renew(0), Renew(2), Converse(0, 1), Converse(0, 2), Found(0)];
    let late = [Deliver(0), Converse(2, 1), Converse(0, 2)];
    for event in found.into_iter().chain(offer_underway).chain(wiped).chain(late) {
        world.happen(event);
    }
    world.heal(&all(3));
    assert!(world.machines[1].disk.as_ref().is_some_and(Identity::is_founded));
}

/// A majority accepts a cluster with a member that has lost its disk, and its proposer learns that only after a later ballot has given the
/// cluster up: the proposer must not announce it any more.
#[test]
fn a_cluster_that_was_given_up_stays_so() {
    use Event::{Converse, ConverseAll, Decide, Deliver, Found, Renew};
    let accepted = [
        ConverseAll,
        Renew(0),
        Decide(1),
        Deliver(0),
        Converse(0, 1),
        Deliver(0),
        Deliver(0),
    ];
    let late = [Found(0), Deliver(0)];
    let manner = Manner {
        by_majority: true,
        ..Manner::default()
    };
    let events: Vec<Event> = accepted.into_iter().chain(late).collect();
    after(manner, 2, &events, 2).heal(&all(2));
}

/// The third member accepts a cluster, loses its disk, and forms another with the first. When it is silent and the first has lost its disk,
/// too, the earlier cluster is taken up again. No member that takes part has known the other one, so this is allowed.
#[test]
fn a_member_may_have_accepted_another_cluster_on_a_lost_disk() {
    use Event::{ConverseAll, Crash, Decide, Deliver, Found, Renew, Start};
    let accepted = [
        Crash(0),
        ConverseAll,
        Decide(1),
        Deliver(0),
        Deliver(0),
        Deliver(0),
        Crash(1),
    ];
    let other = [Renew(0), Renew(2), ConverseAll, Found(0)];
    let again = [Renew(0), Start(1), Crash(2), ConverseAll, Found(0)];
    let manner = Manner {
        by_majority: true,
        ..Manner::default()
    };
    let mut world = after(manner, 3, &[&accepted[..], &other, &again].concat(), 3);
    let earlier = world.machines[1]
        .promises
        .accepted
        .as_ref()
        .unwrap()
        .found
        .cluster;
    assert_eq!(world.machines[0].promises.known, earlier);
    assert!(world.clusters().iter().any(|other| *other != earlier));
    world.heal(&all(3));
}

proptest! {
    #![proptest_config(Config { cases: 3000, ..Config::default() })]

    /// Guards "where all members must answer, one list never makes two clusters, whatever disks are lost".
    #[test]
    fn all_found_one_cluster((count, events) in any_schedule()) {
        let mut world = after(Manner::default(), count, &events, count);
        world.heal(&all(count));
        prop_assert_eq!(world.clusters().len(), 1);
    }

    /// Guards "a majority makes a cluster, and as long as no disk is lost there is never a second one"; then any majority serves.
    #[test]
    fn a_majority_founds_one_cluster((count, events) in any_schedule(), up in 0usize..5, first in 1usize..=5) {
        let manner = Manner { by_majority: true, keeps_disks: true, ..Manner::default() };
        let mut world = after(manner, count, &events, first);
        world.heal(&some(count, up));
        world.heal(&all(count));
        prop_assert_eq!(world.clusters().len(), 1);
    }

    /// Guards "a second cluster beside one that has served needs all members of that one to be silent or without their disks".
    #[test]
    fn a_second_cluster_needs_lost_disks((count, events) in any_schedule(), first in 1usize..=5) {
        let manner = Manner { by_majority: true, ..Manner::default() };
        after(manner, count, &events, first).heal(&all(count));
    }

    /// Guards "members of an earlier release bootstrap by their rule, and never beside a ballot".
    #[test]
    fn earlier_releases_take_part((count, events) in any_schedule(), old in 0usize..32) {
        let manner = Manner { by_majority: true, keeps_disks: true, old, ..Manner::default() };
        after(manner, count, &events, count);
    }
}

/// A check that has never found a bug proves nothing.
#[test]
fn random_schedules_find_what_is_wrong() {
    for (mistake, old) in [
        (Mistake::PromisesForgotten, 0),
        (Mistake::AcceptedUntold, 0),
        (Mistake::AcceptsLate, 0),
        (Mistake::NotAwaited, 0),
        (Mistake::Unbound, 1),
    ] {
        let manner = Manner {
            by_majority: true,
            keeps_disks: true,
            old,
            mistake: Some(mistake),
        };
        let config = Config {
            cases: 100_000,
            max_shrink_iters: 0,
            failure_persistence: None,
            ..Config::default()
        };
        let found = TestRunner::new(config).run(&any_schedule(), |(count, events)| {
            let run = || drop(after(manner, count, &events, count));
            let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
            ended.map_err(|_| TestCaseError::fail("caught"))
        });
        assert!(
            matches!(found, Err(TestError::Fail(..))),
            "{mistake:?} is not found"
        );
    }
}
