//! Proves that the checks work: each planted bug is caught by a recorded run.
//!
//! The record is `mutants.txt`: a bug, and the seed or scenario that catches it. A replay runs only these. Where the recorded run
//! no longer catches its bug, the scenarios are tried first, then seeds. A bug that no run catches means that a fault or a check is
//! missing.

use crate::run::Plan;
#[cfg(feature = "planted")]
use crate::run::run;
use crate::scenario::{ALL, Scenario};
#[cfg(feature = "planted")]
use almadia_command::planted::{Mutant, plant};
use std::fmt;

#[doc(hidden)]
pub use self::{CaughtBug as Caught, MutantRun as Course};

/// The recorded runs.
const RECORD: &str = include_str!("../mutants.txt");

/// Maximum number of seeds to try per bug.
pub const SEEDS_MAX: u64 = 500;

/// The length of each run.
pub const RUN_MS: u64 = 40_000;

/// A run that can catch a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MutantRun {
    /// The run of this seed.
    Seed(u64),
    /// The scenario of this name.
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

/// A bug that was caught.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtBug {
    /// The run that caught it.
    pub by: MutantRun,
    /// The check that failed.
    pub check: String,
    /// The message of the check.
    pub text: String,
}

/// The recorded run for a bug, by the bug's name.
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

/// Executes a run with the bug planted and returns the first failure, if any.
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

/// Catches a bug: with the recorded run, with a scenario, or with the first matching seed from `from` on. None when all pass.
#[cfg(feature = "planted")]
pub fn catch(bug: impl Into<Mutant>, replay: bool, from: u64, tries: u64) -> Option<CaughtBug> {
    let bug = bug.into();
    let recorded = recorded(bug.name()).filter(|_| replay);
    let scenarios = ALL.iter().map(|(name, _)| MutantRun::Scenario(name));
    let seeds = (from..from + tries).map(MutantRun::Seed);
    let mut courses = recorded.into_iter().chain(scenarios).chain(seeds);
    courses.find_map(|course| attempt(bug, course))
}

/// Whether the run passes without a bug. If not, it proves nothing about a planted one.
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
