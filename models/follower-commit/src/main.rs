//! Model-checks commits on followers, and the reads and renewals that must cover them.
//!
//! The rules are restated in `notice.rs` and `reads.rs`; no product code runs. Members campaign at any moment. Timers,
//! pre-votes, snapshots, the witness and openraft's own code are not modelled.

mod change;
mod log;
mod model;
mod notice;
mod properties;
mod raft;
mod reads;
mod scenario;
mod state;
mod suite;

use almadia_model_search::{refute, verify};
use scenario::Scenario;
use std::process::ExitCode;
use suite::Search;

const USAGE: &str = "usage: almadia-follower-commit-model [--deep | NAME [TERMS ENTRIES]]

Runs all searches, or the named one. A named bug prints its counterexample.";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(searches) = select(&arguments) else {
        eprintln!("{USAGE} The limit is {} entries.", log::ENTRIES_MAX - 1);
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
        if usize::from(scenario.index_max()) > log::ENTRIES_MAX {
            return None;
        }
    }
    (!searches.is_empty()).then_some(searches)
}

/// Prints the result of a search, and returns whether it is the expected one.
fn run(search: &Search, prints_steps: bool) -> bool {
    let scenario = search.scenario;
    let (terms, entries) = scenario.bounds;
    let label = format!("{:26} {terms} terms {entries} entries", search.name);
    let Some(property) = search.violates else {
        return verify(&label, scenario);
    };
    let correct = Scenario {
        bug: None,
        ..scenario
    };
    refute(&label, scenario, correct, property, prints_steps)
}
