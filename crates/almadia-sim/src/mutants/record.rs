//! Reads `mutants.txt`, whose lines name a bug, a run and the check that fails.

use super::MutantRun;
use crate::checks::Check;

const RECORD: &str = include_str!("../../mutants.txt");

pub(super) struct RecordLine {
    bug: &'static str,
    pub(super) run: MutantRun,
    check: Check,
}

/// Returns the name of the check that must detect the named bug.
pub fn recorded_check(bug: &str) -> Option<&'static str> {
    find(bug).map(|line| line.check.name())
}

/// Returns the names of the checks that are recorded for no bug.
pub fn checks_without_bug() -> Vec<&'static str> {
    let unproven = Check::ALL
        .iter()
        .filter(|check| lines().all(|line| line.check != **check));
    unproven.map(|check| check.name()).collect()
}

pub(super) fn find(bug: &str) -> Option<RecordLine> {
    lines().find(|line| line.bug == bug)
}

/// Skips a malformed line, which leaves its bug without a record.
fn lines() -> impl Iterator<Item = RecordLine> {
    RECORD.lines().filter_map(|line| {
        let (bug, rest) = line.split_once(' ')?;
        let (run, name) = rest.trim_start().split_once(' ')?;
        Some(RecordLine {
            bug,
            run: run.parse().map_or(MutantRun::Scenario(run), MutantRun::Seed),
            check: *Check::ALL.iter().find(|check| check.name() == name.trim())?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::planted::Mutant;

    #[test]
    fn every_bug_has_one_line_with_a_known_run_and_check() {
        for bug in Mutant::ALL {
            let plan = find(bug.name()).and_then(|line| line.run.plan());
            assert!(plan.is_some(), "{}", bug.name());
        }
        assert_eq!(RECORD.lines().count(), Mutant::ALL.len());
    }

    #[test]
    fn every_check_has_a_planted_bug() {
        assert_eq!(checks_without_bug(), [""; 0]);
    }
}
