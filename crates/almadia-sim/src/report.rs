//! Prints aggregate run statistics and minimized failures.

use crate::checks::cluster::Failure;
use crate::faults::KINDS;
use crate::history::{Call, Outcome};
use crate::run::{Plan, Report};
use crate::shrink::shrink_within;
use crate::speed::SimulationSpeed;
use crate::waivers::WaiverTimes;
use almadia_command::planted::Mutant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

#[doc(hidden)]
pub use self::MinimumCoverage as Floors;

#[doc(hidden)]
pub use self::RunTotals as Sum;

/// Number of timeline lines printed with a failure.
const LINES_SHOWN: usize = 80;

/// Simulated time budget for shrinking a failure in a batch, about 30 s of real time. Fully shrinking a long run would
/// take longer than the whole batch.
const BATCH_SHRINK_MS_MAX: u64 = 1_600_000;

/// Totals over several runs.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunTotals {
    seeds: u64,
    failed: u64,
    simulated_ms: u64,
    calls: u64,
    watched: u64,
    entries: u64,
    checked: u64,
    terms: u64,
    at_once: usize,
    /// The longest time without a leader after the faults had stopped.
    leader_after_ms: u64,
    faults: BTreeMap<String, u64>,
    /// Simulation speed.
    pub pace: SimulationSpeed,
    /// The time for which the checks demanded less.
    #[serde(default)]
    pub waivers: WaiverTimes,
    /// Number of seeds that ran twice to check determinism.
    pub twice: u64,
    /// Number of injected bugs.
    pub planted: u64,
    /// Number of injected bugs that were detected.
    pub caught: u64,
}

impl RunTotals {
    /// Adds one run.
    pub fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.failed += u64::from(!report.failures.is_empty());
        self.simulated_ms += report.simulated_ms;
        self.calls += report
            .history
            .calls
            .iter()
            .filter(|call| says_something(call))
            .count() as u64;
        self.watched += report
            .history
            .watches
            .iter()
            .map(|watch| watch.responses.len() as u64)
            .sum::<u64>();
        self.entries += report.entries;
        self.checked += report.checked;
        self.terms += report.terms;
        self.at_once = self.at_once.max(report.faults_at_once);
        self.leader_after_ms = self.leader_after_ms.max(report.leader_after_ms.unwrap_or(0));
        for (kind, count) in &report.faults {
            *self.faults.entry((*kind).to_owned()).or_default() += count;
        }
    }

    /// Merges the totals from another process.
    pub fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.failed += other.failed;
        self.simulated_ms += other.simulated_ms;
        self.calls += other.calls;
        self.watched += other.watched;
        self.entries += other.entries;
        self.checked += other.checked;
        self.terms += other.terms;
        self.twice += other.twice;
        self.planted += other.planted;
        self.caught += other.caught;
        self.waivers.merge(&other.waivers);
        self.pace.merge(other.pace);
        self.at_once = self.at_once.max(other.at_once);
        self.leader_after_ms = self.leader_after_ms.max(other.leader_after_ms);
        for (kind, count) in other.faults {
            *self.faults.entry(kind).or_default() += count;
        }
    }
}

/// Returns whether a call counts toward coverage because it was or may have been executed.
fn says_something(call: &Call) -> bool {
    !matches!(call.outcome, Outcome::Refused(_))
}

/// The minimum coverage that a batch of runs must reach.
#[derive(Clone, Copy, Debug, Default)]
pub struct MinimumCoverage {
    /// Simulated hours.
    pub hours: u64,
    /// Client calls that were checked.
    pub operations: u64,
    /// Number of concurrent faults that at least one run must reach.
    pub at_once: usize,
    /// Whether every kind of fault must have been injected.
    pub every_fault: bool,
}

impl MinimumCoverage {
    /// Describes the first unmet minimum, if any.
    pub fn missing(self, sum: &RunTotals) -> Option<String> {
        if sum.simulated_ms < self.hours * 3_600_000 {
            let hours = sum.simulated_ms as f64 / 3_600_000.0;
            return Some(format!("{hours:.1} simulated hours of {}", self.hours));
        }
        if sum.calls < self.operations {
            return Some(format!("{} calls of {}", sum.calls, self.operations));
        }
        if sum.at_once < self.at_once {
            return Some(format!("{} concurrent faults of {}", sum.at_once, self.at_once));
        }
        let never = KINDS.iter().filter(|kind| !sum.faults.contains_key(**kind));
        let never: Vec<&str> = never.copied().collect();
        (self.every_fault && !never.is_empty()).then(|| format!("never happened: {}", never.join(", ")))
    }
}

impl fmt::Display for RunTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} seeds ({} of them twice), {:.1} simulated hours, {} failed",
            self.seeds,
            self.twice,
            self.simulated_ms as f64 / 3_600_000.0,
            self.failed
        )?;
        writeln!(
            f,
            "{} calls and {} watch responses checked, {} entries committed in {} terms, {} member states checked",
            self.calls, self.watched, self.entries, self.terms, self.checked
        )?;
        writeln!(
            f,
            "a leader was elected at most {} ms after the faults stopped",
            self.leader_after_ms
        )?;
        writeln!(f, "{}", self.pace)?;
        write!(f, "{}", self.waivers)?;
        writeln!(f, "up to {} concurrent faults:", self.at_once)?;
        for (kind, count) in &self.faults {
            writeln!(f, "  {count:>8}  {kind}")?;
        }
        Ok(())
    }
}

/// Returns the regression cases as (seed, fault phase in seconds, description).
pub fn regressions() -> Vec<(u64, u64, &'static str)> {
    let lines = include_str!("../regressions.txt").lines();
    let records = lines.filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (seed, rest) = line.split_once(' ')?;
        let (seconds, what) = rest.split_once(' ')?;
        Some((seed.parse().ok()?, seconds.parse().ok()?, what))
    });
    records.collect()
}

/// Prints the end of a timeline, newest line last.
pub fn print_timeline(report: &Report, lines_max: usize) {
    print!("{}", timeline(&report.timeline, lines_max));
}

fn timeline(lines: &[(u64, String)], lines_max: usize) -> String {
    let skipped = lines.len().saturating_sub(lines_max);
    let mut words = String::new();
    if skipped > 0 {
        words += &format!("  ... {skipped} lines before\n");
    }
    for (at_ms, line) in &lines[skipped..] {
        words += &format!("  {:>9.3} s  {line}\n", *at_ms as f64 / 1000.0);
    }
    words
}

/// Prints a failure with its seed, minimal faults and timeline.
pub fn print_failure(plan: &Plan, report: &Report) {
    print_shrunk(plan, report, u64::MAX);
}

/// Like [`print_failure`], but limits the shrinking, because other seeds are waiting.
pub fn print_batch_failure(plan: &Plan, report: &Report) {
    print_shrunk(plan, report, BATCH_SHRINK_MS_MAX);
}

fn print_shrunk(plan: &Plan, report: &Report, budget_ms: u64) {
    let Some(first) = report.failures.first() else {
        return;
    };
    // Shrinking takes a while, so print the failure first.
    println!(
        "{}\n  reproduce with: {}",
        headline(plan, first),
        command(plan, planted_bug())
    );
    println!("  searching for fewer faults that cause the same failure");
    let (smallest, small_report) = shrink_within(plan, first, budget_ms);
    let shown = small_report.as_ref().unwrap_or(report);
    let all = plan.faults.len();
    print!("{}", account(&smallest, all, &shown.timeline, &shown.failures));
    // Repeated, because the end of a log may be all that is kept.
    println!("  reproduce with: {}", command(plan, planted_bug()));
}

fn headline(plan: &Plan, first: &Failure) -> String {
    let Plan { seed, size, .. } = plan;
    format!(
        "seed {seed} FAILED with {size} members: {}: {}",
        first.check, first.text
    )
}

/// Returns instructions to reproduce a plan, even if it was not generated from its seed.
pub(crate) fn reproduction(plan: &Plan) -> String {
    if *plan == Plan::draw(plan.seed, plan.until_ms) {
        return format!("reproduce with: {}", command(plan, planted_bug()));
    }
    let bug = planted_bug().map_or(String::new(), |bug| format!("--bug {} and ", bug.name()));
    let mut lines = vec![format!("in a scenario or a shrunk plan, with {bug}these faults:")];
    lines.extend(plan.faults.iter().map(ToString::to_string));
    lines.join("\n    ")
}

/// Returns the command line that reproduces a plan.
fn command(plan: &Plan, bug: Option<Mutant>) -> String {
    let Plan { seed, until_ms, .. } = plan;
    let bug = bug.map_or(String::new(), |bug| format!(" --bug {}", bug.name()));
    format!(
        "cargo sim --seed {seed} --seconds {}{bug} --trace",
        until_ms / 1000
    )
}

fn planted_bug() -> Option<Mutant> {
    Mutant::ALL.iter().copied().find(|bug| bug.is_planted())
}

fn account(smallest: &Plan, all: usize, lines: &[(u64, String)], failures: &[Failure]) -> String {
    let mut words = format!("  {} of {all} faults are enough:\n", smallest.faults.len());
    for planned in &smallest.faults {
        words += &format!("    {planned}\n");
    }
    words += &timeline(lines, LINES_SHOWN);
    for failure in failures {
        words += &format!("  at {} ms {}: {}\n", failure.at_ms, failure.check, failure.text);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_combines_totals() {
        let part = |kind: &str, at_once| RunTotals {
            seeds: 2,
            calls: 5,
            at_once,
            faults: BTreeMap::from([(kind.to_owned(), 3)]),
            ..RunTotals::default()
        };
        let mut sum = part("crash", 4);
        sum.merge(part("pause", 3));
        sum.merge(part("crash", 1));
        let faults = BTreeMap::from([("crash".to_owned(), 6), ("pause".to_owned(), 3)]);
        assert_eq!((sum.seeds, sum.calls, sum.at_once), (6, 15, 4));
        assert_eq!(sum.faults, faults);
    }

    #[test]
    fn reports_insufficient_coverage() {
        let sum = RunTotals {
            simulated_ms: 7_200_000,
            calls: 50,
            at_once: 4,
            ..RunTotals::default()
        };
        let missing = |hours, operations| {
            let floors = MinimumCoverage {
                hours,
                operations,
                ..MinimumCoverage::default()
            };
            floors.missing(&sum)
        };
        let crowded = MinimumCoverage {
            at_once: 5,
            ..MinimumCoverage::default()
        };
        assert_eq!(crowded.missing(&sum).unwrap(), "4 concurrent faults of 5");
        assert_eq!(missing(2, 50), None);
        assert_eq!(missing(3, 50).unwrap(), "2.0 simulated hours of 3");
        assert_eq!(missing(2, 51).unwrap(), "50 calls of 51");
    }

    #[test]
    fn reports_fault_kind_never_injected() {
        let floors = MinimumCoverage {
            every_fault: true,
            ..MinimumCoverage::default()
        };
        let (last, others) = KINDS.split_last().unwrap();
        let mut sum = RunTotals {
            faults: others.iter().map(|kind| ((*kind).to_owned(), 1)).collect(),
            ..RunTotals::default()
        };
        assert_eq!(floors.missing(&sum).unwrap(), format!("never happened: {last}"));
        sum.faults.insert((*last).to_owned(), 1);
        assert_eq!(floors.missing(&sum), None);
    }

    #[test]
    fn failure_report_has_faults_and_timeline_tail() {
        let mut plan = Plan::draw(4, 60_000);
        let all = plan.faults.len();
        plan.faults.truncate(1);
        let failure = Failure {
            check: "commit",
            at_ms: 1_250,
            text: "m1: it went back".to_owned(),
        };
        let begins = format!(
            "seed 4 FAILED with {} members: commit: m1: it went back",
            plan.size
        );
        assert_eq!(headline(&plan, &failure), begins);
        assert_eq!(command(&plan, None), "cargo sim --seed 4 --seconds 60 --trace");
        let with_bug = command(&plan, Some(Mutant::SkipSync));
        assert_eq!(
            with_bug,
            "cargo sim --seed 4 --seconds 60 --bug skip-sync --trace"
        );
        let lines: Vec<_> = (0..LINES_SHOWN as u64 + 2)
            .map(|number| (number * 10, format!("line {number}")))
            .collect();
        let told = account(&plan, all, &lines, &[failure]);
        let told: Vec<&str> = told.lines().collect();
        assert_eq!(told[0], format!("  1 of {all} faults are enough:"));
        assert_eq!(told[1], format!("    {}", plan.faults[0]));
        assert_eq!(told[2], "  ... 2 lines before");
        assert_eq!(told[3], "      0.020 s  line 2");
        assert_eq!(told.len(), 3 + LINES_SHOWN + 1);
        assert_eq!(told[told.len() - 1], "  at 1250 ms commit: m1: it went back");
    }

    #[test]
    fn parses_every_regression_line() {
        let lines = include_str!("../regressions.txt").lines();
        let records = lines.filter(|line| !line.starts_with('#')).count();
        assert!(records > 0);
        assert_eq!(regressions().len(), records);
    }
}
