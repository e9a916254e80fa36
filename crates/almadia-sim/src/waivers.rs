//! Names the conditions under which a check demands less, and measures their duration.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A reason why a check demands less. `docs/internals/simulator.md` has the exact conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Waiver {
    NetworkFault,
    NoMajority,
    UncommittedMembership,
    Election,
    UnsoundLeader,
    Transfer,
    CatchUp,
    LeavingMember,
    NoWorkingMajority,
    NoSuccessor,
    CostlyEntry,
    SlowSnapshot,
    SupersededLog,
    QueuedBackups,
    FaultyClocks,
}

impl Waiver {
    /// Returns the check and the name of the waiver.
    fn name(self) -> &'static str {
        match self {
            Self::NetworkFault => "available: network fault",
            Self::NoMajority => "available: no sound majority",
            Self::UncommittedMembership => "available: uncommitted membership",
            Self::Election => "available: election",
            Self::UnsoundLeader => "available: unsound leader",
            Self::Transfer => "available: leadership transfer",
            Self::CatchUp => "available: catch-up",
            Self::LeavingMember => "available: leaving member",
            Self::NoWorkingMajority => "progress: no working majority",
            Self::NoSuccessor => "progress: no successor",
            Self::CostlyEntry => "progress: costly entry",
            Self::SlowSnapshot => "progress: slow snapshot",
            Self::SupersededLog => "commit: superseded log",
            Self::QueuedBackups => "bounded: queued backups",
            Self::FaultyClocks => "log time: faulty clocks",
        }
    }
}

/// The simulated time in which writes were demanded, and the time for which each waiver applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaiverTimes {
    observed_ms: u64,
    demanded_ms: u64,
    waived_ms: BTreeMap<Waiver, u64>,
}

impl WaiverTimes {
    /// Records a sample of the availability check. Without a waiver, writes were demanded.
    pub(crate) fn observe(&mut self, waiver: Option<Waiver>, ms: u64) {
        self.observed_ms += ms;
        match waiver {
            Some(waiver) => self.waive(waiver, ms),
            None => self.demanded_ms += ms,
        }
    }

    pub(crate) fn waive(&mut self, waiver: Waiver, ms: u64) {
        *self.waived_ms.entry(waiver).or_default() += ms;
    }

    /// Adds the times of other runs.
    pub fn merge(&mut self, other: &Self) {
        self.observed_ms += other.observed_ms;
        self.demanded_ms += other.demanded_ms;
        for (waiver, ms) in &other.waived_ms {
            self.waive(*waiver, *ms);
        }
    }

    /// Describes the shortfall if writes were demanded for less than `percent_min` of the time.
    pub fn shortfall(&self, percent_min: u64) -> Option<String> {
        let percent = self.percent(self.demanded_ms);
        (percent < percent_min as f64)
            .then(|| format!("writes were demanded for {percent:.1} % of the time, not {percent_min} %"))
    }

    fn percent(&self, ms: u64) -> f64 {
        100.0 * ms as f64 / self.observed_ms.max(1) as f64
    }
}

impl fmt::Display for WaiverTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.observed_ms == 0 {
            return Ok(());
        }
        let demanded = self.percent(self.demanded_ms);
        writeln!(
            f,
            "writes were demanded for {demanded:.1} % of the time; waivers:"
        )?;
        for (waiver, ms) in &self.waived_ms {
            writeln!(f, "  {:>6.2} %  {}", self.percent(*ms), waiver.name())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_runs_must_reach_the_demanded_share() {
        let (mut total, mut other) = (WaiverTimes::default(), WaiverTimes::default());
        assert!(total.shortfall(1).is_some());
        total.observe(Some(Waiver::Election), 100);
        other.observe(Some(Waiver::Election), 200);
        other.observe(None, 100);
        other.waive(Waiver::SlowSnapshot, 40);
        total.merge(&other);
        assert_eq!(total.shortfall(25), None);
        assert!(total.shortfall(26).unwrap().contains("25.0 %"));
        assert!(
            total
                .to_string()
                .ends_with("75.00 %  available: election\n   10.00 %  progress: slow snapshot\n")
        );
    }
}
