//! Measures the time for which the checks demand less.

pub(crate) mod limits;

pub(crate) use limits::Waiver;

use limits::RunKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The simulated time in which writes were demanded, and the time for which each waiver applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaiverTimes {
    observed_ms: u64,
    demanded_ms: u64,
    waived_ms: BTreeMap<Waiver, u64>,
    /// The number of runs of each kind.
    #[serde(default)]
    runs: BTreeMap<RunKind, u64>,
    /// The failures in pairs for which the deadline of a takeover applied without a waiver.
    #[serde(default)]
    demanded_takeovers: u64,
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

    pub(crate) fn demand_takeover(&mut self) {
        self.demanded_takeovers += 1;
    }

    /// Completes the times of one run. Its seed selects the limits.
    pub(crate) fn finish(mut self, seed: u64) -> Self {
        let kind = RunKind::of(seed);
        if kind == RunKind::Amplifying {
            // Volumes this small never count as working, so these runs have their own liveness checks instead.
            self.waived_ms.remove(&Waiver::NoMajority);
            self.waived_ms.remove(&Waiver::NoWorkingMajority);
            self.waived_ms.remove(&Waiver::LateExpiry);
        }
        self.runs.insert(kind, 1);
        self
    }

    /// Adds the times of other runs.
    pub fn merge(&mut self, other: &Self) {
        self.observed_ms += other.observed_ms;
        self.demanded_ms += other.demanded_ms;
        self.demanded_takeovers += other.demanded_takeovers;
        for (kind, count) in &other.runs {
            *self.runs.entry(*kind).or_default() += count;
        }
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
        if self.runs.contains_key(&RunKind::Pair) {
            writeln!(f, "{} takeovers were demanded", self.demanded_takeovers)?;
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
