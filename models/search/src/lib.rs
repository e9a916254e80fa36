//! Runs one exhaustive search of a model, prints its result and judges it.

use stateright::{Checker, HasDiscoveries, Model};
use std::fmt::Display;
use std::hash::Hash;
use std::time::Instant;

/// A model that can be searched, and whose steps can be printed.
pub trait Searchable:
    Model<State: Clone + Hash + PartialEq + Send + Sync, Action: Clone + Display + PartialEq>
    + Send
    + Sync
    + 'static
{
}

impl<M> Searchable for M where
    M: Model<State: Clone + Hash + PartialEq + Send + Sync, Action: Clone + Display + PartialEq>
        + Send
        + Sync
        + 'static
{
}

/// Returns whether every invariant holds, and every goal is reachable.
pub fn verify(label: &str, model: impl Searchable) -> bool {
    check_properties(&explore_timed(label, model, HasDiscoveries::AnyFailures))
}

/// Returns whether `broken` violates `property`, and `correct`, which lacks only its planted bug, violates nothing.
pub fn refute<M: Searchable>(
    label: &str,
    broken: M,
    correct: M,
    property: &'static str,
    prints_steps: bool,
) -> bool {
    let checker = explore_timed(label, broken, HasDiscoveries::AnyOf([property].into()));
    let Some(path) = checker.discovery(property) else {
        println!("  FAILED: no counterexample for \"{property}\"");
        return false;
    };
    println!("  violates \"{property}\", as expected");
    if prints_steps {
        print_steps(&path.into_actions());
    }
    check_properties(&explore(correct, HasDiscoveries::AnyFailures))
}

fn explore_timed<M: Searchable>(label: &str, model: M, end: HasDiscoveries) -> impl Checker<M> {
    let started = Instant::now();
    let checker = explore(model, end);
    let (states, seconds) = (checker.unique_state_count(), started.elapsed().as_secs_f64());
    println!("{label} {states:9} states {seconds:5.1} s");
    checker
}

/// Uses one thread, so that every run has the same result.
fn explore<M: Searchable>(model: M, end: HasDiscoveries) -> impl Checker<M> {
    model.checker().finish_when(end).spawn_bfs().join()
}

fn check_properties<M: Searchable>(checker: &impl Checker<M>) -> bool {
    checker.model().properties().iter().all(|property| {
        match (
            property.expectation.discovery_is_failure(),
            checker.discovery(property.name),
        ) {
            (true, None) | (false, Some(_)) => return true,
            (false, None) => println!("  FAILED: \"{}\" is unreachable", property.name),
            (true, Some(path)) => {
                println!("  FAILED: violates \"{}\" without a planted bug", property.name);
                print_steps(&path.into_actions());
            }
        }
        false
    })
}

fn print_steps(actions: &[impl Display]) {
    for action in actions {
        println!("    {action}");
    }
}
