//! Generates the faults of a themed seed.
//!
//! Each theme repeats a few faults at varying times (see `theme.rs`).

use super::{Fault, LEADER, ScheduledFault};
use crate::rng::SeededRng;
use crate::theme::RunProfile;
use almadia_disk::PowerLossMode;

/// Interval between disk corruptions. The first disk must be replaced before the second is corrupted.
const ROT_PAUSE_MS: (u64, u64) = (10_000, 14_000);

/// Generates all faults of a run with this theme.
pub fn draw(theme: RunProfile, seed: u64, size: usize, from_ms: u64, until_ms: u64) -> Vec<ScheduledFault> {
    let mut plan = ThemedPlanBuilder {
        rng: SeededRng::new(seed, "theme"),
        size,
        planned: Vec::new(),
    };
    let (shortest_ms, longest_ms) = match theme {
        RunProfile::Votes | RunProfile::Restarts => (5_000, 8_000),
        RunProfile::Leases | RunProfile::Watches => (9_000, 12_000),
        RunProfile::LogRot | RunProfile::SegmentRot | RunProfile::Eviction => ROT_PAUSE_MS,
    };
    let mut at_ms = from_ms + plan.rng.between(1_000, 4_000);
    while at_ms < until_ms {
        match theme {
            RunProfile::Votes => plan.power_goes_at_a_vote(at_ms),
            RunProfile::LogRot => plan.rot(at_ms + 2_000, true),
            RunProfile::SegmentRot => plan.rot(at_ms, false),
            RunProfile::Eviction => plan.disks_fail_under_reads(at_ms),
            RunProfile::Leases => plan.leader_is_cut_off(at_ms),
            RunProfile::Watches => plan.follower_misses_much(at_ms),
            RunProfile::Restarts => plan.follower_comes_back_slowly(at_ms),
        }
        at_ms += plan.rng.between(shortest_ms, longest_ms);
    }
    plan.planned.sort_by_key(|planned| planned.at_ms);
    plan.planned.retain(|planned| planned.at_ms < until_ms);
    plan.planned
}

struct ThemedPlanBuilder {
    rng: SeededRng,
    size: usize,
    planned: Vec<ScheduledFault>,
}

impl ThemedPlanBuilder {
    fn at(&mut self, at_ms: u64, fault: Fault) {
        self.planned.push(ScheduledFault { at_ms, fault });
    }

    /// Picks a follower.
    fn follower(&mut self) -> usize {
        LEADER + 1 + self.rng.below(self.size as u64 - 1) as usize
    }

    /// Slows all disks so that votes take long to persist, forces an election, and cuts the power of one voter.
    fn power_goes_at_a_vote(&mut self, at_ms: u64) {
        let sync_ms = *self.rng.pick(&[20, 100, 400]);
        for host in 0..self.size {
            let slow = Fault::SlowDisk {
                host,
                sync_ms,
                for_ms: 4_000,
            };
            self.at(at_ms, slow);
        }
        let host = self.follower();
        let vote = Fault::PowerLossAtVote {
            host,
            within_ms: 4_000,
            down_ms: self.rng.between(20, 500),
        };
        self.at(at_ms + 100, vote);
        let kill = Fault::Kill {
            host: LEADER,
            down_ms: 2_500,
        };
        self.at(at_ms + 100, kill);
    }

    fn rot(&mut self, at_ms: u64, in_log: bool) {
        let host = self.rng.below(self.size as u64) as usize;
        if !in_log {
            self.at(at_ms - 500, Fault::Purge { host });
        }
        let choice = self.rng.draw();
        self.at(at_ms, Fault::Rot { host, in_log, choice });
    }

    fn disks_fail_under_reads(&mut self, at_ms: u64) {
        let [rots, fails, fills] = [(); 3].map(|()| self.rng.below(self.size as u64) as usize);
        let choice = self.rng.draw();
        self.at(at_ms + 1_000, Fault::BlocksRot { host: rots, choice });
        self.at(at_ms + 3_000, Fault::ReadError { host: fails, skip: 0 });
        self.at(
            at_ms + 6_000,
            Fault::FullDisk {
                host: fills,
                for_ms: 2_000,
            },
        );
        self.at(at_ms + 7_500, Fault::Purge { host: fills });
    }

    /// Partitions the leader for longer than the shortest leases. Earlier responses are always in flight, and in half
    /// of the cases they arrive before it learns of the new leader.
    fn leader_is_cut_off(&mut self, at_ms: u64) {
        let for_ms = self.rng.between(3_000, 7_500);
        if self.rng.per_mille(500) {
            let network_conditions = Fault::SlowNetwork {
                spread_ms: *self.rng.pick(&[40, 120, 200]),
                for_ms: for_ms + 2_000,
            };
            self.at(at_ms.saturating_sub(1_000), network_conditions);
        }
        let cut = Fault::Partition {
            group: 1 << LEADER,
            resets: self.rng.per_mille(300),
            for_ms,
        };
        self.at(at_ms, cut);
    }

    /// Disconnects a follower until the other members have purged and compacted the entries that it needs.
    fn follower_misses_much(&mut self, at_ms: u64) {
        let cut_off = self.follower();
        let for_ms = self.rng.between(4_000, 7_000);
        let cut = Fault::Partition {
            group: 1 << cut_off,
            resets: false,
            for_ms,
        };
        self.at(at_ms, cut);
        for behind in 0..self.size {
            let host = LEADER + behind;
            let soon_ms = self.rng.between(0, 3_000);
            self.at(at_ms + soon_ms, Fault::Purge { host });
            if host != cut_off {
                self.at(at_ms + for_ms - 300, Fault::Purge { host });
            }
        }
    }

    /// Restarts a follower on a slow network after it has applied entries that its disk has not synced.
    fn follower_comes_back_slowly(&mut self, at_ms: u64) {
        let host = self.follower();
        let slow = Fault::SlowDisk {
            host,
            sync_ms: self.rng.between(200, 900),
            for_ms: 2_500,
        };
        self.at(at_ms, slow);
        let network_conditions = Fault::SlowNetwork {
            spread_ms: *self.rng.pick(&[60, 120, 200]),
            for_ms: 2_000,
        };
        let after_ms = self.rng.between(600, 1_500);
        self.at(at_ms + after_ms, network_conditions);
        let power = Fault::PowerLoss {
            host,
            loss: PowerLossMode::DropUnsynced,
            down_ms: self.rng.between(20, 200),
        };
        self.at(at_ms + after_ms + 20, power);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_theme_generates_sorted_faults() {
        for theme in RunProfile::ALL {
            let plan = draw(theme, 9, 3, 3_000, 40_000);
            assert!(!plan.is_empty(), "{theme:?}");
            assert!(plan.is_sorted_by_key(|planned| planned.at_ms));
            assert!(plan.iter().all(|one| (3_000..40_000).contains(&one.at_ms)));
        }
    }
}
