//! Defines each waiver together with the share of a batch's time that it may cover.

use super::WaiverTimes;
use crate::{amplification, distance, pair};
use serde::{Deserialize, Serialize};

/// The minimum number of takeovers that 100 runs of pairs must demand. Those of CI demand 175.
const TAKEOVERS_PER_100_MIN: u64 = 100;

macro_rules! waivers {
    ($($name:ident = $text:literal, $limits:expr;)*) => {
        /// A reason why a check demands less. `docs/internals/simulator.md` has the exact conditions.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub(crate) enum Waiver {
            $($name,)*
        }

        impl Waiver {
            /// Returns the check and the name of the waiver.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            fn percent_max(self, kind: RunKind) -> f64 {
                let limits = match self {
                    $(Self::$name => const { reachable($limits) },)*
                };
                match (self, kind) {
                    // Their delays are a network fault for the whole fault phase.
                    (Self::NetworkFault | Self::LateExpiry, RunKind::Distant) => 95.0,
                    _ => limits[usize::from(kind == RunKind::Pair)],
                }
            }
        }
    };
}

// The limits are in percent of the simulated time: without a witness, and for pairs. Each is at least five standard
// errors of the reference batch above the measured share, so that random seeds do not exceed it by chance.
waivers! {
    NetworkFault = "available: network fault", [20.0, 15.0];
    NoMajority = "available: no sound majority", [50.0, 50.0];
    UncommittedMembership = "available: uncommitted membership", [5.0, 6.0];
    Election = "available: election", [8.0, 3.0];
    UnsoundLeader = "available: unsound leader", [10.0, 1.0];
    Transfer = "available: leadership transfer", [1.0, 0.5];
    CatchUp = "available: catch-up", [48.0, 60.0];
    LeavingMember = "available: leaving member", [5.0, 0.5];
    NoWorkingMajority = "progress: no working majority", [50.0, 55.0];
    NoSuccessor = "progress: no successor", [1.0, 0.5];
    CostlyEntry = "progress: costly entry", [6.0, 2.0];
    SlowSnapshot = "progress: slow snapshot", [1.0, 1.0];
    SupersededLog = "commit: superseded log", [0.5, 0.5];
    QueuedBackups = "bounded: queued backups", [0.5, 0.5];
    FaultyClocks = "log time: faulty clocks", [90.0, 50.0];
    ClockJump = "leader lease: clock jump", [12.0, 6.0];
    LateExpiry = "leases: late expiry", [85.0, 85.0];
    NotAPair = "failover: not a pair", [0.0, 25.0];
    PairNetworkFault = "failover: network fault", [0.0, 10.0];
    Unprotected = "failover: unprotected", [0.0, 25.0];
    PeerClaimed = "failover: peer claimed", [0.0, 12.0];
    RecordDeleted = "failover: record deleted", [0.0, 10.0];
    Recovery = "failover: recovery", [0.0, 15.0];
    HealedLink = "failover: healed link", [0.0, 0.5];
}

const fn reachable(limits: [f64; 2]) -> [f64; 2] {
    assert!(
        limits[0].max(limits[1]) < 100.0,
        "a batch must be able to exceed the limit"
    );
    limits
}

/// The kinds of runs, whose faults differ too much for common limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum RunKind {
    Ordinary,
    Pair,
    Amplifying,
    Distant,
}

impl RunKind {
    pub(super) fn of(seed: u64) -> Self {
        if pair::SEEDS.contains(&seed) {
            Self::Pair
        } else if amplification::SEEDS.contains(&seed) {
            Self::Amplifying
        } else if distance::SEEDS.contains(&seed) {
            Self::Distant
        } else {
            Self::Ordinary
        }
    }

    /// Returns the number of runs and the duration of each in the smallest batch of CI, for which the limits are set.
    fn reference_batch(self) -> (u64, u64) {
        match self {
            Self::Ordinary => (40, 320_000),
            Self::Pair | Self::Distant => (100, 30_000),
            Self::Amplifying => (52, 60_000),
        }
    }
}

/// Describes each waiver that exceeded its limit in a batch, and a lack of demanded takeovers.
pub fn violated_limits(times: &WaiverTimes) -> Vec<String> {
    let exceeded = times.waived_ms.iter().filter_map(|(waiver, ms)| {
        let allowed_ms = times.allowed_ms(*waiver);
        (*ms > allowed_ms).then(|| {
            let (name, percent, limit) = (waiver.name(), times.percent(*ms), times.percent(allowed_ms));
            format!("the waiver {name:?} applied for {percent:.2} % of the time; its limit is {limit:.2} %")
        })
    });
    exceeded.chain(times.missing_takeovers()).collect()
}

impl WaiverTimes {
    /// Shares vary more among fewer or shorter runs, so those get the whole allowance of the reference batch.
    fn allowed_ms(&self, waiver: Waiver) -> u64 {
        let allowances = self.runs.iter().map(|(kind, count)| {
            let (count_min, run_ms_min) = kind.reference_batch();
            let batch_ms = count_min.max(*count) * run_ms_min.max(self.mean_run_ms());
            (batch_ms as f64 * waiver.percent_max(*kind) / 100.0) as u64
        });
        allowances.sum()
    }

    fn missing_takeovers(&self) -> Option<String> {
        let (count, demanded) = (*self.runs.get(&RunKind::Pair)?, self.demanded_takeovers);
        let (count_min, run_ms_min) = RunKind::Pair.reference_batch();
        let required = count * TAKEOVERS_PER_100_MIN / 100;
        (count >= count_min && self.mean_run_ms() >= run_ms_min && demanded < required)
            .then(|| format!("{demanded} takeovers were demanded, not {required}"))
    }

    fn mean_run_ms(&self) -> u64 {
        self.observed_ms / self.runs.values().sum::<u64>().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times of `count` runs of 1,000 s without a waiver.
    fn batch(seed: u64, count: u64) -> WaiverTimes {
        let (mut total, mut run) = (WaiverTimes::default(), WaiverTimes::default().finish(seed));
        run.observe(None, 1_000_000);
        (0..count).for_each(|_| total.merge(&run));
        total
    }

    #[test]
    fn waiver_fails_a_batch_just_above_the_limit_of_its_kind() {
        for (seed, kind, count, counted) in [
            (1, RunKind::Ordinary, 80, 80.0),
            (1, RunKind::Ordinary, 1, 40.0),
            (pair::SEEDS.start, RunKind::Pair, 1, 100.0),
            (amplification::SEEDS.start, RunKind::Amplifying, 104, 104.0),
        ] {
            let mut times = batch(seed, count);
            let limit_ms = counted * 10_000.0 * Waiver::Election.percent_max(kind);
            times.waive(Waiver::Election, limit_ms as u64);
            assert!(violated_limits(&times).is_empty(), "{count} of {kind:?}");
            times.waive(Waiver::Election, 1);
            assert_eq!(violated_limits(&times).len(), 1, "{count} of {kind:?}");
        }
    }

    #[test]
    fn batch_of_pairs_must_demand_takeovers() {
        let mut times = batch(pair::SEEDS.start, 100);
        for _ in 0..TAKEOVERS_PER_100_MIN {
            assert_eq!(violated_limits(&times).len(), 1);
            times.demand_takeover();
        }
        assert!(violated_limits(&times).is_empty());
    }
}
