//! Plans faults for rare situations that random plans seldom reach.
//!
//! Five in twenty seeds use these plans. For example, all machines lose power during their syncs, or the leader is
//! paused while clients send it requests.

use super::{Fault, LEADER, ScheduledFault};
use crate::rng::SeededRng;
use almadia_disk::PowerLossMode;

/// Length of the seed cycle. The last five seeds of each cycle are directed.
const ROUND: u64 = 20;

/// Returns the faults for a directed seed, or `None` for any other seed.
pub fn directed(seed: u64, size: usize, from_ms: u64, until_ms: u64) -> Option<Vec<ScheduledFault>> {
    let kind = (seed % ROUND).checked_sub(ROUND - 5)?;
    let mut plan = DirectedPlanBuilder {
        rng: SeededRng::new(seed, "directed"),
        size,
        planned: Vec::new(),
    };
    let (shortest_ms, longest_ms) = if kind == 4 { (700, 2_500) } else { (5_000, 9_000) };
    // The last kind ends its faults early, so that timing guarantees are checked afterwards.
    let end_ms = if kind == 4 {
        from_ms + (until_ms - from_ms) / 4
    } else {
        until_ms
    };
    let mut at_ms = from_ms + plan.rng.between(500, 2_000);
    while at_ms < end_ms {
        match kind {
            0 => plan.leader_pauses(at_ms),
            1 => plan.slow_follower_loses_power(at_ms),
            2 => plan.syncs_fail_and_the_power_goes(at_ms),
            3 => plan.power_goes_during_an_election(at_ms),
            _ => plan.something(at_ms),
        }
        at_ms += plan.rng.between(shortest_ms, longest_ms);
    }
    plan.planned.sort_by_key(|planned| planned.at_ms);
    plan.planned.retain(|planned| planned.at_ms < until_ms);
    Some(plan.planned)
}

struct DirectedPlanBuilder {
    rng: SeededRng,
    size: usize,
    planned: Vec<ScheduledFault>,
}

impl DirectedPlanBuilder {
    fn at(&mut self, at_ms: u64, fault: Fault) {
        self.planned.push(ScheduledFault { at_ms, fault });
    }

    fn all_disks_slow(&mut self, at_ms: u64, sync_ms: u64, for_ms: u64) {
        for host in 0..self.size {
            let fault = Fault::SlowDisk {
                host,
                sync_ms,
                for_ms,
            };
            self.at(at_ms, fault);
        }
    }

    /// Pauses the leader, so that it resumes unaware of its successor.
    fn leader_pauses(&mut self, at_ms: u64) {
        let for_ms = self.rng.between(1_500, 4_500);
        self.at(at_ms, Fault::Pause { host: LEADER, for_ms });
    }

    /// Cuts a follower's power after it has applied entries that its disk has not synced.
    fn slow_follower_loses_power(&mut self, at_ms: u64) {
        let host = LEADER + 1 + self.rng.below(self.size.max(2) as u64 - 1) as usize;
        let sync_ms = self.rng.between(100, 800);
        self.all_disks_slow_but_leader(at_ms, sync_ms);
        let fault = Fault::PowerLoss {
            host,
            loss: PowerLossMode::DropUnsynced,
            down_ms: 100,
        };
        let after_ms = self.rng.between(300, 1_500);
        self.at(at_ms + after_ms, fault);
    }

    fn all_disks_slow_but_leader(&mut self, at_ms: u64, sync_ms: u64) {
        // The leader and one follower stay fast, so that there is a fast majority of three.
        for behind in 1..self.size.max(2) - self.size.max(2) / 2 {
            let fault = Fault::SlowDisk {
                host: LEADER + behind,
                sync_ms,
                for_ms: 2_000,
            };
            self.at(at_ms, fault);
        }
    }

    /// Fails syncs and then cuts the power, which discards the unsynced data.
    fn syncs_fail_and_the_power_goes(&mut self, at_ms: u64) {
        for host in 0..self.size {
            let skip = self.rng.below(6);
            self.at(at_ms, Fault::SyncError { host, skip });
        }
        let after_ms = self.rng.between(20, 600);
        let loss = PowerLossMode::DropUnsynced;
        self.at(at_ms + after_ms, Fault::PowerLossAll { loss, down_ms: 100 });
    }

    /// Cuts the power while slow disks are still writing votes and entries.
    fn power_goes_during_an_election(&mut self, at_ms: u64) {
        let sync_ms = *self.rng.pick(&[50, 300, 900]);
        self.all_disks_slow(at_ms, sync_ms, 4_000);
        if self.rng.per_mille(600) {
            let fault = Fault::Kill {
                host: LEADER,
                down_ms: 300,
            };
            self.at(at_ms + 100, fault);
        }
        let after_ms = self.rng.between(600, 3_000);
        let down_ms = self.rng.between(50, 200);
        let loss = PowerLossMode::DropUnsynced;
        self.at(at_ms + after_ms, Fault::PowerLossAll { loss, down_ms });
    }

    fn something(&mut self, at_ms: u64) {
        let host = self.rng.below(self.size as u64) as usize;
        let fault = match self.rng.below(4) {
            0 => Fault::Kill { host, down_ms: 500 },
            1 => Fault::Purge { host },
            2 => Fault::Transfer { to: host },
            _ => Fault::Reset { host },
        };
        self.at(at_ms, fault);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_in_twenty_seeds_have_sorted_directed_plans() {
        let plans: Vec<_> = (0..ROUND).map(|seed| directed(seed, 3, 3_000, 60_000)).collect();
        assert_eq!(plans.iter().flatten().count(), 5);
        for plan in plans.iter().flatten() {
            assert!(!plan.is_empty());
            assert!(plan.is_sorted_by_key(|planned| planned.at_ms));
            assert!(
                plan.iter()
                    .all(|planned| (3_000..60_000).contains(&planned.at_ms))
            );
        }
        let quiet = plans[ROUND as usize - 1].as_ref().unwrap();
        assert!(quiet.iter().all(|planned| planned.at_ms < 20_000));
        // Planning must not panic for a single-member cluster, which has no followers.
        for seed in 0..ROUND {
            let _ = directed(seed, 1, 3_000, 60_000);
        }
    }
}
