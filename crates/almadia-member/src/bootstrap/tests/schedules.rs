//! Tests the bootstrap model with random schedules and known rare ones.

use super::world::{BootstrapModel, ModelConfig, PlantedBug, ScheduleEvent};
use almadia_identity::Identity;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner};

/// Generates a random event, biased towards the first member because it creates the cluster and sends the offers.
fn any_event() -> impl Strategy<Value = ScheduleEvent> {
    let member = || prop_oneof![2 => Just(0usize), 3 => 0usize..60];
    let any = any::<usize>();
    prop_oneof![
        2 => member().prop_map(ScheduleEvent::Start),
        1 => member().prop_map(ScheduleEvent::Crash),
        1 => member().prop_map(ScheduleEvent::Wipe),
        3 => member().prop_map(ScheduleEvent::Renew),
        2 => (member(), member()).prop_map(|(from, to)| ScheduleEvent::Converse(from, to)),
        6 => Just(ScheduleEvent::ConverseAll),
        6 => (member(), member()).prop_map(|(from, to)| ScheduleEvent::Ask(from, to)),
        12 => any.prop_map(ScheduleEvent::Deliver),
        1 => any.prop_map(ScheduleEvent::Break),
        4 => member().prop_map(ScheduleEvent::Decide),
        2 => member().prop_map(ScheduleEvent::Found),
        1 => member().prop_map(ScheduleEvent::DecideAndCrash),
    ]
}

fn any_schedule() -> impl Strategy<Value = (usize, Vec<ScheduleEvent>)> {
    (1usize..=5, proptest::collection::vec(any_event(), 0..100))
}

/// Starts the first `begins_with` members, applies `events`, and returns the resulting model.
fn after(manner: ModelConfig, count: usize, events: &[ScheduleEvent], begins_with: usize) -> BootstrapModel {
    let mut world = BootstrapModel::new(count, manner);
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

/// Returns a majority of the members, starting at `from` and wrapping around.
fn some(count: usize, from: usize) -> Vec<usize> {
    (0..count / 2 + 1).map(|member| (from + member) % count).collect()
}

/// An offer from the third member arrives after the first and third members have been wiped. Without the comparison of
/// instance IDs ([`super::WaitReason::View`]), this schedule creates two clusters.
#[test]
fn delayed_offer_does_not_create_second_cluster() {
    use ScheduleEvent::{Ask, Converse, ConverseAll, Deliver, Found, Renew, Start};
    let mut world = BootstrapModel::new(3, ModelConfig::default());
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

/// A majority accepts a cluster that includes a wiped member, but a later ballot abandons that cluster before its
/// proposer receives the responses. The proposer must not announce the cluster.
#[test]
fn abandoned_proposal_is_not_announced() {
    use ScheduleEvent::{Converse, ConverseAll, Decide, Deliver, Found, Renew};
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
    let manner = ModelConfig {
        by_majority: true,
        ..ModelConfig::default()
    };
    let events: Vec<ScheduleEvent> = accepted.into_iter().chain(late).collect();
    after(manner, 2, &events, 2).heal(&all(2));
}

/// The third member accepts a cluster, loses its disk, and forms another cluster with the first. When the third is down
/// and the first has also lost its disk, the earlier proposal is revived. This is allowed, because no participant knows
/// of the other cluster.
#[test]
fn earlier_proposal_may_be_revived_after_disk_loss() {
    use ScheduleEvent::{ConverseAll, Crash, Decide, Deliver, Found, Renew, Start};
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
    let manner = ModelConfig {
        by_majority: true,
        ..ModelConfig::default()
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

    /// If all members must respond, they never create two clusters, regardless of disk losses.
    #[test]
    fn unanimous_bootstrap_creates_exactly_one_cluster((count, events) in any_schedule()) {
        let mut world = after(ModelConfig::default(), count, &events, count);
        world.heal(&all(count));
        prop_assert_eq!(world.clusters().len(), 1);
    }

    /// Any majority can create a cluster, and no second cluster is created unless a disk is lost.
    #[test]
    fn majority_bootstrap_creates_exactly_one_cluster((count, events) in any_schedule(), up in 0usize..5, first in 1usize..=5) {
        let manner = ModelConfig { by_majority: true, keeps_disks: true, ..ModelConfig::default() };
        let mut world = after(manner, count, &events, first);
        world.heal(&some(count, up));
        world.heal(&all(count));
        prop_assert_eq!(world.clusters().len(), 1);
    }

    /// Once a cluster has served, a second one requires all members of the first to be unreachable or wiped.
    #[test]
    fn second_cluster_requires_disk_loss((count, events) in any_schedule(), first in 1usize..=5) {
        let manner = ModelConfig { by_majority: true, ..ModelConfig::default() };
        after(manner, count, &events, first).heal(&all(count));
    }

    /// Members of an earlier release bootstrap without ballots, and never in addition to a successful ballot.
    #[test]
    fn mixed_version_bootstrap_is_safe((count, events) in any_schedule(), old in 0usize..32) {
        let manner = ModelConfig { by_majority: true, keeps_disks: true, old, ..ModelConfig::default() };
        after(manner, count, &events, count);
    }
}

/// Verifies that the model's checks are able to detect bugs.
#[test]
fn random_schedules_find_planted_bugs() {
    for (mistake, old) in [
        (PlantedBug::PromisesForgotten, 0),
        (PlantedBug::AcceptedUntold, 0),
        (PlantedBug::AcceptsLate, 0),
        (PlantedBug::NotAwaited, 0),
        (PlantedBug::Unbound, 1),
    ] {
        let manner = ModelConfig {
            by_majority: true,
            keeps_disks: true,
            old,
            mistake: Some(mistake),
        };
        let config = Config {
            cases: 100_000,
            max_shrink_iters: 0,
            failure_persistence: None,
            // Some bugs need a rare schedule, which not every seed generates.
            rng_seed: RngSeed::Fixed(1),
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
