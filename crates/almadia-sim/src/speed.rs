//! Measures the simulator's speed in simulated seconds per CPU second.
//!
//! Results are grouped by cluster size. CPU time is used so that other load on the machine has little effect.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

#[doc(hidden)]
pub use self::SimulationSpeed as Pace;

/// The Linux file that reports this thread's CPU time in nanoseconds.
const SPENT: &str = "/proc/thread-self/schedstat";

/// Simulated time and the CPU time that it took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct TimeSpent {
    simulated_ms: u64,
    core_us: u64,
}

impl TimeSpent {
    fn add(&mut self, other: Self) {
        self.simulated_ms += other.simulated_ms;
        self.core_us += other.core_us;
    }

    fn per_second(self) -> f64 {
        self.simulated_ms as f64 * 1000.0 / self.core_us.max(1) as f64
    }
}

/// The speed of many runs, by cluster size.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SimulationSpeed(BTreeMap<usize, TimeSpent>);

impl SimulationSpeed {
    /// Adds a run that began with `size` members.
    pub fn add(&mut self, size: usize, simulated_ms: u64, core_us: u64) {
        let spent = TimeSpent {
            simulated_ms,
            core_us,
        };
        self.0.entry(size).or_default().add(spent);
    }

    /// Merges the measurements from another process.
    pub fn merge(&mut self, other: Self) {
        for (size, spent) in other.0 {
            self.0.entry(size).or_default().add(spent);
        }
    }
}

impl fmt::Display for SimulationSpeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = TimeSpent::default();
        self.0.values().for_each(|spent| all.add(*spent));
        write!(
            f,
            "{:.0} s of cluster time for each second of a core",
            all.per_second()
        )?;
        for (position, (size, spent)) in self.0.iter().enumerate() {
            let before = if position == 0 { ": " } else { ", " };
            write!(f, "{before}{:.0} with {size}", spent.per_second())?;
        }
        Ok(())
    }
}

/// Returns this thread's CPU time in microseconds, or `None` if the system does not report it.
pub fn core_us() -> Option<u64> {
    let text = std::fs::read_to_string(SPENT).ok()?;
    let spent_ns: u64 = text.split_whitespace().next()?.parse().ok()?;
    Some(spent_ns / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_is_reported_per_cluster_size() {
        let mut pace = SimulationSpeed::default();
        pace.add(3, 300_000, 3_000_000);
        let mut other = SimulationSpeed::default();
        other.add(3, 300_000, 1_000_000);
        other.add(7, 100_000, 4_000_000);
        pace.merge(other);
        assert_eq!(
            pace.to_string(),
            "88 s of cluster time for each second of a core: 150 with 3, 25 with 7"
        );
    }

    #[test]
    fn cpu_time_increases_with_work() {
        let Some(before) = core_us() else { return };
        let mut number = 1_u64;
        while core_us().is_some_and(|now| now < before + 2_000) {
            number = std::hint::black_box(number.wrapping_mul(3));
        }
        assert!(core_us().is_some_and(|now| now >= before + 2_000));
    }
}
