//! Shrinks a failing plan by removing faults while the same check still fails.

use crate::checks::cluster::Failure;
use crate::run::{Plan, Report, run};

/// Maximum number of runs while shrinking.
const RUNS_MAX: usize = 80;

/// Returns the smallest plan found that still fails the same check, and its report.
pub fn shrink(plan: &Plan, failure: &Failure) -> (Plan, Option<Report>) {
    shrink_within(plan, failure, u64::MAX)
}

/// Like [`shrink`], but starts no further run once `budget_ms` have been simulated.
pub(crate) fn shrink_within(plan: &Plan, failure: &Failure, mut budget_ms: u64) -> (Plan, Option<Report>) {
    shrink_by(plan, failure.at_ms, |candidate| {
        let report = (budget_ms > 0).then(|| run(candidate))?;
        budget_ms = budget_ms.saturating_sub(report.simulated_ms);
        let is_same = report.failures.iter().any(|one| one.check == failure.check);
        is_same.then_some(report)
    })
}

/// Shrinks a plan using `fails`, which returns `Some` if a candidate still fails.
fn shrink_by<R>(plan: &Plan, at_ms: u64, mut fails: impl FnMut(&Plan) -> Option<R>) -> (Plan, Option<R>) {
    let mut smallest = plan.clone();
    let mut report = None;
    // Nothing after the failure matters.
    smallest.until_ms = smallest.until_ms.min(at_ms);
    smallest.faults.retain(|planned| planned.at_ms <= at_ms);
    let mut chunk = smallest.faults.len().div_ceil(2);
    let mut runs = 0;
    while chunk > 0 && runs < RUNS_MAX {
        let mut from = 0;
        let mut has_shrunk = false;
        while from < smallest.faults.len() && runs < RUNS_MAX {
            let mut candidate = smallest.clone();
            let to = (from + chunk).min(candidate.faults.len());
            candidate.faults.drain(from..to);
            runs += 1;
            match fails(&candidate) {
                Some(outcome) => (smallest, report, has_shrunk) = (candidate, Some(outcome), true),
                None => from = to,
            }
        }
        if chunk == 1 && !has_shrunk {
            break;
        }
        chunk = if chunk == 1 { 1 } else { chunk.div_ceil(2) };
    }
    (smallest, report)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plan with many faults.
    fn plan() -> Plan {
        let plan = Plan::draw(4, 170_000);
        assert!(plan.faults.len() > 20, "{} faults", plan.faults.len());
        plan
    }

    #[test]
    fn keeps_only_necessary_faults() {
        let plan = plan();
        let needed = [plan.faults[3].clone(), plan.faults[11].clone()];
        let mut runs = 0;
        let (smallest, report) = shrink_by(&plan, plan.until_ms, |candidate| {
            runs += 1;
            needed
                .iter()
                .all(|fault| candidate.faults.contains(fault))
                .then_some(runs)
        });
        assert_eq!(smallest.faults, needed);
        assert!(report.is_some() && runs <= RUNS_MAX, "{runs} runs");
        assert_eq!((smallest.seed, smallest.size), (plan.seed, plan.size));
    }

    #[test]
    fn drops_faults_after_the_failure() {
        let plan = plan();
        let at_ms = plan.faults[5].at_ms;
        let (smallest, report) = shrink_by(&plan, at_ms, |_| None::<()>);
        assert_eq!((smallest.until_ms, report), (at_ms, None));
        assert!(smallest.faults.iter().all(|planned| planned.at_ms <= at_ms));
        assert!(smallest.faults.len() >= 6);
    }

    #[test]
    fn removes_all_faults_if_none_is_necessary() {
        let (smallest, report) = shrink_by(&plan(), u64::MAX, |_| Some(()));
        assert_eq!((smallest.faults.len(), report), (0, Some(())));
    }

    #[test]
    fn stops_at_run_limit() {
        let plan = Plan::draw(4, 3_600_000);
        let mut runs = 0;
        let (smallest, _) = shrink_by(&plan, plan.until_ms, |candidate| {
            runs += 1;
            (candidate.faults.len() > plan.faults.len() - 2).then_some(())
        });
        assert_eq!(runs, RUNS_MAX);
        assert!(smallest.faults.len() > plan.faults.len() - 2);
    }
}
