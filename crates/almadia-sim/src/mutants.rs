//! Validates the checks by mutation testing: a recorded run must detect each injected bug.
//!
//! `mutants.txt` maps each bug to the run and the check that detect it, and a replay executes only those runs. If a
//! recorded run no longer fails that check, other runs are tried. An undetected bug indicates a missing fault or check.

pub(crate) mod record;

use crate::run::Plan;
#[cfg(feature = "planted")]
use crate::run::run;
use crate::scenario::{ALL, Scenario};
#[cfg(feature = "planted")]
use almadia_command::planted::{Mutant, without_bugs};
use std::fmt;

#[doc(hidden)]
pub use self::{CaughtBug as Caught, MutantRun as Course};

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
    record::find(bug).map(|line| line.run)
}

/// Executes a run with the bug injected and returns the first failure, if any.
#[cfg(feature = "planted")]
pub fn attempt(bug: impl Into<Mutant>, by: MutantRun) -> Option<CaughtBug> {
    first_failure(bug.into(), by, None)
}

#[cfg(feature = "planted")]
fn first_failure(bug: Mutant, by: MutantRun, check: Option<&str>) -> Option<CaughtBug> {
    let plan = by.plan()?;
    let report = without_bugs(|| {
        bug.plant();
        run(&plan)
    });
    let mut failures = report.failures.into_iter();
    let failure = failures.find(|failure| check.is_none_or(|check| failure.check == check))?;
    Some(CaughtBug {
        by,
        check: failure.check.to_owned(),
        text: failure.text,
    })
}

/// Searches for a run in which the recorded check, or any check if none is recorded, detects the bug.
///
/// A replay begins with the recorded run, and `tries` seeds of the same kind. The scenarios follow, and then `tries`
/// seeds starting at `from`.
#[cfg(feature = "planted")]
pub fn catch(bug: impl Into<Mutant>, replay: bool, from: u64, tries: u64) -> Option<CaughtBug> {
    /// Seeds at this distance have the same kind of faults and the same theme.
    const KIND_PERIOD: u64 = 40;
    let bug = bug.into();
    // No other kind of run has the small budgets, the witness or the delays that such a bug needs.
    let special = [
        crate::amplification::SEEDS,
        crate::pair::SEEDS,
        crate::distance::SEEDS,
    ];
    let (replayed, from) = match recorded(bug.name()) {
        Some(MutantRun::Seed(seed)) => {
            let similar = (0..=tries).map(|step| MutantRun::Seed(seed + step * KIND_PERIOD));
            let range = special.iter().find(|seeds| seeds.contains(&seed));
            (
                similar.collect(),
                range.map_or(from, |seeds| from.max(seeds.start)),
            )
        }
        other => (Vec::from_iter(other), from),
    };
    let scenarios = ALL.iter().map(|(name, _)| MutantRun::Scenario(name));
    let seeds = (from..from + tries).map(MutantRun::Seed);
    let mut runs = replayed
        .into_iter()
        .filter(|_| replay)
        .chain(scenarios)
        .chain(seeds);
    runs.find_map(|by| first_failure(bug, by, record::recorded_check(bug.name())))
}

/// Returns whether the run passes without an injected bug. Otherwise, a failure cannot be attributed to the bug.
#[cfg(feature = "planted")]
pub fn is_clean(by: MutantRun) -> bool {
    by.plan()
        .is_some_and(|plan| without_bugs(|| run(&plan)).failures.is_empty())
}
