//! Model-checks the witness protocol, with the decision functions of `almadia-witness`.
//!
//! Members campaign and take over at any moment. Timers, pre-votes, snapshots, learners and openraft's own code are
//! not modelled.

mod change;
mod log;
mod model;
mod properties;
mod raft;
mod scenario;
mod state;
mod suite;
mod takeover;

use scenario::Scenario;
use stateright::{Checker, HasDiscoveries, Model};
use std::process::ExitCode;
use std::time::Instant;
use suite::Search;

const USAGE: &str = "usage: almadia-witness-model [--deep | NAME [TERMS ENTRIES]]

Runs all searches, or the named one. A named bug prints its counterexample.";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(searches) = select(&arguments) else {
        eprintln!(
            "{USAGE} With the initial state, the limits are {} terms and {} entries.",
            state::TERM_MAX,
            log::ENTRIES_MAX
        );
        return ExitCode::from(2);
    };
    let failed = searches
        .iter()
        .filter(|search| !run(search, arguments.contains(&search.name)));
    ExitCode::from(u8::from(failed.count() > 0))
}

fn select(arguments: &[String]) -> Option<Vec<Search>> {
    let (name, bounds) = match arguments {
        [] => return Some(suite::searches(false)),
        [flag] if flag == "--deep" => return Some(suite::searches(true)),
        [name] => (name, None),
        [name, terms, entries] => (name, Some((terms.parse().ok()?, entries.parse().ok()?))),
        _ => return None,
    };
    let mut searches = suite::searches(false);
    searches.retain(|search| search.name == *name);
    for Search { scenario, .. } in &mut searches {
        scenario.bounds = bounds.unwrap_or(scenario.bounds);
        if usize::from(scenario.term_max()) > state::TERM_MAX
            || usize::from(scenario.index_max()) > log::ENTRIES_MAX
        {
            return None;
        }
    }
    (!searches.is_empty()).then_some(searches)
}

/// Prints the result of a search, and returns whether it is the expected one.
fn run(search: &Search, prints_steps: bool) -> bool {
    let started = Instant::now();
    let checker = explore(search.scenario, search.violates);
    let (terms, entries) = search.scenario.bounds;
    let (states, seconds) = (checker.unique_state_count(), started.elapsed().as_secs_f64());
    println!(
        "{:20} {terms} terms {entries:2} entries {states:9} states {seconds:5.1} s",
        search.name
    );
    let Some(property) = search.violates else {
        return check_properties(&checker);
    };
    let Some(path) = checker.discovery(property) else {
        println!("  FAILED: no counterexample for \"{property}\"");
        return false;
    };
    println!("  violates \"{property}\", as expected");
    if prints_steps {
        print_steps(&path.into_actions());
    }
    // The counterexample must be due to the bug.
    check_properties(&explore(
        Scenario {
            bug: None,
            ..search.scenario
        },
        None,
    ))
}

/// Uses one thread, so that every run has the same result.
fn explore(scenario: Scenario, wanted: Option<&'static str>) -> impl Checker<Scenario> {
    let end = wanted.map_or(HasDiscoveries::AnyFailures, |name| {
        HasDiscoveries::AnyOf([name].into())
    });
    scenario.checker().finish_when(end).spawn_bfs().join()
}

fn check_properties(checker: &impl Checker<Scenario>) -> bool {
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

fn print_steps(actions: &[model::Action]) {
    for action in actions {
        let delay = action.delays.map(|own| format!(", delaying a request of {own}"));
        println!("    {:?}{}", action.step, delay.unwrap_or_default());
    }
}
