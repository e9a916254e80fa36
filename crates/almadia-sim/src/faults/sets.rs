//! Generates the faults of a StatefulSet from a seed.
//!
//! The plan mixes machine faults and platform faults. They start at time zero, so that they also affect bootstrap.

use super::{Fault, ScheduledFault};
use crate::rng::SeededRng;
use crate::world::set::{PODS_MAX, SPARE};
use almadia_disk::PowerLossMode;

/// Target sizes, used in turn.
const SIZES: [u32; 4] = [3, 5, 3, 1];

/// The kind of fault that a seed emphasizes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultFocus {
    /// Scaling up and down.
    Scaling,
    /// Lost volumes and duplicate pods.
    Losses,
    /// All kinds.
    All,
}

/// Generates all faults for a run of a self-managed cluster.
pub fn draw(seed: u64, founders: usize, until_ms: u64) -> Vec<ScheduledFault> {
    let mut rng = SeededRng::new(seed, "set faults");
    let aim = [FaultFocus::Scaling, FaultFocus::Losses, FaultFocus::All][(seed % 3) as usize];
    let gap_ms = *rng.pick(&[1_000, 2_500, 5_000]);
    let mut drawing = SetFaultGenerator {
        rng,
        step: SIZES
            .iter()
            .position(|size| *size as usize == founders)
            .unwrap_or(0),
    };
    let mut planned = Vec::new();
    let mut at_ms = 0;
    loop {
        at_ms += drawing.rng.between(1, 2 * gap_ms);
        if at_ms >= until_ms {
            return planned;
        }
        let fault = drawing.fault(aim);
        planned.push(ScheduledFault { at_ms, fault });
    }
}

struct SetFaultGenerator {
    rng: SeededRng,
    step: usize,
}

impl SetFaultGenerator {
    fn fault(&mut self, aim: FaultFocus) -> Fault {
        let (scales, losses) = match aim {
            FaultFocus::Scaling => (450, 50),
            FaultFocus::Losses => (50, 500),
            FaultFocus::All => (150, 250),
        };
        let chosen = self.rng.below(1000);
        if chosen < scales {
            return self.scale();
        }
        if chosen < scales + losses {
            return self.loss();
        }
        match self.rng.below(10) {
            0 => Fault::ApiDown {
                for_ms: self.for_ms(),
            },
            1 | 2 => Fault::MovePod {
                ordinal: self.ordinal(),
                down_ms: self.down_ms(),
                stale_ms: *self.rng.pick(&[0, 1_000, 10_000]),
            },
            3 => Fault::SwapVolumes {
                one: self.ordinal(),
                other: self.ordinal(),
                for_ms: self.for_ms(),
            },
            _ => self.common(),
        }
    }

    /// Picks the next size in the cycle, or occasionally a random size.
    fn scale(&mut self) -> Fault {
        if self.rng.per_mille(200) {
            let size = self.rng.between(1, PODS_MAX as u64) as u32;
            return Fault::Scale { size };
        }
        self.step = (self.step + 1) % SIZES.len();
        Fault::Scale {
            size: SIZES[self.step],
        }
    }

    fn loss(&mut self) -> Fault {
        let ordinal = self.ordinal();
        if self.rng.per_mille(600) {
            let down_ms = self.down_ms();
            return Fault::LosePod { ordinal, down_ms };
        }
        Fault::Namesake {
            ordinal,
            is_cut: self.rng.per_mille(700),
            for_ms: *self.rng.pick(&[1_000, 4_000, 9_000]),
        }
    }

    fn common(&mut self) -> Fault {
        let host = self.machine();
        match self.rng.below(9) {
            0 | 1 => Fault::Kill {
                host,
                down_ms: self.down_ms(),
            },
            2 => Fault::PowerLoss {
                host,
                loss: PowerLossMode::Seeded(self.rng.draw()),
                down_ms: self.down_ms(),
            },
            3 => Fault::PowerLossAll {
                loss: PowerLossMode::DropUnsynced,
                down_ms: self.down_ms(),
            },
            4 => Fault::PowerLossInside {
                host,
                calls: self.rng.between(0, 40),
                loss: PowerLossMode::Seeded(self.rng.draw()),
            },
            5 => Fault::Pause {
                host,
                for_ms: self.for_ms(),
            },
            6 => Fault::Partition {
                group: self.rng.below(1 << (PODS_MAX + SPARE)),
                resets: self.rng.per_mille(500),
                for_ms: self.for_ms(),
            },
            7 => Fault::OneWay {
                host,
                is_deaf: self.rng.per_mille(500),
                for_ms: self.for_ms(),
            },
            _ => Fault::Purge { host },
        }
    }

    /// Picks an ordinal, biased toward low ones because those pods always exist.
    fn ordinal(&mut self) -> usize {
        *self.rng.pick(&[0, 0, 1, 1, 2, 2, 3, 4])
    }

    fn machine(&mut self) -> usize {
        match self.rng.per_mille(800) {
            true => self.ordinal(),
            false => PODS_MAX + self.rng.below(SPARE as u64) as usize,
        }
    }

    fn down_ms(&mut self) -> u64 {
        *self.rng.pick(&[100, 500, 1_500, 4_000])
    }

    fn for_ms(&mut self) -> u64 {
        *self.rng.pick(&[200, 700, 1_500, 3_000, 8_000])
    }
}
