//! Validates the checks by mutation testing: a recorded run must detect each injected bug.
//!
//! `mutants.txt` maps each bug to the seed or scenario that detects it, and a replay runs only those. If a recorded run
//! no longer detects its bug, all scenarios are tried, then seeds. An undetected bug indicates a missing fault or
//! check.

use crate::run::Plan;
#[cfg(feature = "planted")]
use crate::run::run;
use crate::scenario::{ALL, Scenario};
#[cfg(feature = "planted")]
use almadia_command::planted::{Mutant, plant};
use std::fmt;

#[doc(hidden)]
pub use self::{CaughtBug as Caught, MutantRun as Course};

/// The table of bugs and the runs that detect them.
const RECORD: &str = include_str!("../mutants.txt");

/// Maximum number of seeds to try per bug.
pub const SEEDS_MAX: u64 = 500;

/// Simulated duration of each run.
pub const RUN_MS: u64 = 40_000;

/// A seed or scenario used to detect an injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MutantRun {
    /// A run generated from this seed.
    Seed(u64),
    /// The scenario with this name.
    Scenario(&'static str),
}

impl fmt::Display for MutantRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MutantRun::Seed(seed) => write!(f, "{seed}"),
            MutantRun::Scenario(name) => f.write_str(name),
        }
    }
}

impl MutantRun {
    /// Returns the run's plan, or `None` if the scenario does not exist.
    pub fn plan(self) -> Option<Plan> {
        match self {
            MutantRun::Seed(seed) => Some(Plan::draw(seed, RUN_MS)),
            MutantRun::Scenario(wanted) => {
                let (name, text) = ALL.iter().find(|(name, _)| *name == wanted)?;
                Scenario::parse(name, text).ok().map(|scenario| scenario.plan)
            }
        }
    }
}

/// An injected bug that a check detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtBug {
    /// The run that detected the bug.
    pub by: MutantRun,
    /// The check that failed.
    pub check: String,
    /// The failure message.
    pub text: String,
}

/// Returns the recorded run for the named bug.
pub fn recorded(bug: &str) -> Option<MutantRun> {
    RECORD.lines().find_map(|line| {
        let (name, by) = line.split_once(' ')?;
        let course = match by.parse() {
            Ok(seed) => MutantRun::Seed(seed),
            Err(_) => MutantRun::Scenario(by),
        };
        (name == bug).then_some(course)
    })
}

/// Executes a run with the bug injected and returns the first failure, if any.
#[cfg(feature = "planted")]
pub fn attempt(bug: impl Into<Mutant>, by: MutantRun) -> Option<CaughtBug> {
    let plan = by.plan()?;
    bug.into().plant();
    let report = run(&plan);
    plant(None);
    let failure = report.failures.into_iter().next()?;
    Some(CaughtBug {
        by,
        check: failure.check.to_owned(),
        text: failure.text,
    })
}

/// Searches for a run that detects the bug: the recorded run, then the scenarios, then seeds starting at `from`.
#[cfg(feature = "planted")]
pub fn catch(bug: impl Into<Mutant>, replay: bool, from: u64, tries: u64) -> Option<CaughtBug> {
    let bug = bug.into();
    // No other kind of run has the small budgets, or the witness, that such a bug needs.
    let special = [crate::amplification::SEEDS, crate::pair::SEEDS];
    let from = match recorded(bug.name()) {
        Some(MutantRun::Seed(seed))
            if let Some(seeds) = special.iter().find(|seeds| seeds.contains(&seed)) =>
        {
            from.max(seeds.start)
        }
        _ => from,
    };
    let recorded = recorded(bug.name()).filter(|_| replay);
    let scenarios = ALL.iter().map(|(name, _)| MutantRun::Scenario(name));
    let seeds = (from..from + tries).map(MutantRun::Seed);
    let mut courses = recorded.into_iter().chain(scenarios).chain(seeds);
    courses.find_map(|course| attempt(bug, course))
}

/// Returns whether the run passes without an injected bug. Otherwise, a failure cannot be attributed to the bug.
#[cfg(feature = "planted")]
pub fn is_clean(by: MutantRun) -> bool {
    plant(None);
    by.plan().is_some_and(|plan| run(&plan).failures.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::planted::Mutant;

    #[test]
    fn recorded_runs_match_known_bugs() {
        for line in RECORD.lines() {
            let name = line.split_whitespace().next().unwrap_or_default();
            assert!(Mutant::ALL.iter().any(|bug| bug.name() == name), "{name}");
            let course = recorded(name).unwrap_or_else(|| panic!("{line}"));
            assert!(course.plan().is_some(), "{line}");
        }
        assert_eq!(RECORD.lines().count(), Mutant::ALL.len());
    }
}
