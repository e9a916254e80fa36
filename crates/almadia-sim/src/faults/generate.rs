//! Generates the kinds, times and overlaps of faults from a seed, without injecting them.

use super::directed::directed;
use super::{Fault, ScheduledFault, degraded};
use crate::rng::SeededRng;
use almadia_disk::PowerLossMode;

/// Number of basic fault kinds. The [`degraded`] kinds are numbered after them.
const KINDS: u64 = 26;

/// Interval between [`degraded`] periods, which leaves time for other faults.
const SICK_PAUSE_MS: u64 = 30_000;

/// Minimum interval between faults that permanently corrupt a disk. The first member must be replaced before the next
/// fault, because a quorum cannot survive two losses.
const REPLACE_PAUSE_MS: u64 = 25_000;

/// Generates all faults of a run.
pub fn draw(seed: u64, size: usize, machines: usize, from_ms: u64, until_ms: u64) -> Vec<ScheduledFault> {
    if let Some(directed) = directed(seed, size, from_ms, until_ms) {
        return directed;
    }
    if let Some(sick) = degraded::draw(seed, size, from_ms, until_ms) {
        return sick;
    }
    let mut rng = SeededRng::new(seed, "faults");
    let kinds: Vec<u64> = (0..KINDS + degraded::KINDS)
        .filter(|_| rng.per_mille(350))
        .collect();
    if kinds.is_empty() {
        return Vec::new();
    }
    let gap_ms = *rng.pick(&[400, 1_000, 2_500, 6_000]);
    let mut drawing = FaultGenerator {
        rng,
        size,
        machines,
        lasting_after_ms: from_ms,
    };
    let mut planned: Vec<ScheduledFault> = Vec::new();
    let (mut at_ms, mut sick_after_ms) = (from_ms, from_ms);
    loop {
        at_ms += drawing.rng.between(1, 2 * gap_ms);
        if at_ms >= until_ms {
            planned.sort_by_key(|planned| planned.at_ms);
            planned.retain(|planned| planned.at_ms < until_ms);
            return planned;
        }
        let kind = *drawing.rng.pick(&kinds);
        if kind >= KINDS && at_ms >= sick_after_ms {
            let for_ms = degraded::period(kind - KINDS, &mut drawing.rng, size, at_ms, &mut planned);
            sick_after_ms = at_ms + for_ms + SICK_PAUSE_MS;
        }
        if let Some(fault) = drawing.fault(kind, at_ms) {
            planned.push(ScheduledFault { at_ms, fault });
        }
    }
}

struct FaultGenerator {
    rng: SeededRng,
    size: usize,
    machines: usize,
    lasting_after_ms: u64,
}

impl FaultGenerator {
    fn host(&mut self) -> usize {
        self.rng.below(self.size as u64) as usize
    }

    fn down_ms(&mut self) -> u64 {
        *self.rng.pick(&[100, 500, 1_500, 4_000, 10_000])
    }

    fn for_ms(&mut self) -> u64 {
        *self.rng.pick(&[200, 700, 1_500, 3_000, 8_000])
    }

    fn loss(&mut self) -> PowerLossMode {
        match self.rng.below(4) {
            0 => PowerLossMode::DropUnsynced,
            1 => PowerLossMode::KeepAll,
            _ => PowerLossMode::Seeded(self.rng.draw()),
        }
    }

    /// Returns whether a machine may be permanently lost at this time.
    fn may_last(&mut self, at_ms: u64) -> bool {
        if self.size < 3 || at_ms < self.lasting_after_ms {
            return false;
        }
        self.lasting_after_ms = at_ms + REPLACE_PAUSE_MS;
        true
    }

    fn fault(&mut self, kind: u64, at_ms: u64) -> Option<Fault> {
        let host = self.host();
        Some(match kind {
            0 | 1 => Fault::Kill {
                host,
                down_ms: self.down_ms(),
            },
            2 | 3 => Fault::PowerLoss {
                host,
                loss: self.loss(),
                down_ms: self.down_ms(),
            },
            4 => Fault::PowerLossAll {
                loss: self.loss(),
                down_ms: self.down_ms(),
            },
            5 => Fault::PowerLossInside {
                host,
                calls: self.rng.between(0, 40),
                loss: self.loss(),
            },
            6 => Fault::Pause {
                host,
                for_ms: self.for_ms(),
            },
            7 | 8 => return self.partition(host),
            9 => Fault::OneWay {
                host,
                is_deaf: self.rng.per_mille(500),
                for_ms: self.for_ms(),
            },
            10 => Fault::Reset { host },
            11 => Fault::LossyNetwork {
                per_mille: self.rng.between(10, 300),
                for_ms: self.for_ms(),
            },
            12 => Fault::SlowNetwork {
                spread_ms: *self.rng.pick(&[20, 60, 200]),
                for_ms: self.for_ms(),
            },
            _ => return self.more(kind, host, at_ms),
        })
    }

    fn partition(&mut self, host: usize) -> Option<Fault> {
        let for_ms = self.for_ms();
        if self.size > 2 && self.rng.per_mille(250) {
            let other = (host + 1 + self.rng.below(self.size as u64 - 1) as usize) % self.size;
            return Some(Fault::Link {
                one: host,
                other,
                for_ms,
            });
        }
        Some(Fault::Partition {
            group: self.rng.below(1 << self.machines),
            resets: self.rng.per_mille(500),
            for_ms,
        })
    }

    fn more(&mut self, kind: u64, host: usize, at_ms: u64) -> Option<Fault> {
        let for_ms = self.for_ms();
        Some(match kind {
            13 => Fault::SlowDisk {
                host,
                sync_ms: *self.rng.pick(&[20, 100, 600]),
                for_ms,
            },
            14 => Fault::FullDisk { host, for_ms },
            15 => Fault::WriteError {
                host,
                skip: self.rng.below(20),
            },
            16 => Fault::SyncError {
                host,
                skip: self.rng.below(10),
            },
            17 => Fault::ReadError {
                host,
                skip: self.rng.below(4),
            },
            18 if self.may_last(at_ms) => Fault::MisdirectedWrite { host },
            19 if self.may_last(at_ms) => Fault::BitFlip {
                host,
                choice: self.rng.draw(),
            },
            20 => Fault::ClockRate {
                host,
                ppm: *self.rng.pick(&[-200_000, -20_000, 20_000, 200_000]),
                for_ms: for_ms * 3,
            },
            21 => Fault::ClockLeap {
                host,
                by_ms: *self.rng.pick(&[100, 1_000, 3_600_000]),
            },
            22 => Fault::Purge { host },
            23 => Fault::Transfer { to: host },
            24 if self.rng.per_mille(500) => Fault::Restart {
                host,
                down_ms: self.down_ms(),
            },
            24 if self.may_last(at_ms) => Fault::Replace { host },
            25 if self.rng.per_mille(500) => Fault::Grow,
            25 => Fault::Shrink {
                host: self.rng.below(self.machines as u64) as usize,
            },
            _ => return None,
        })
    }
}
