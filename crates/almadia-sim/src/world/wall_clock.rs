//! Simulates each machine's wall clock, which is either accurate or steps between large offsets.
//!
//! Wall clocks are a function of the seed and not part of the plan's faults, so shrinking keeps them.

use crate::rng::{SeededRng, mix};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The true wall-clock time at the start of every run: 2026-01-01T00:00:00Z.
const START_MS: u64 = 1_767_225_600_000;

/// Maximum skew of an accurate clock.
const SKEW_MS_MAX: u64 = 300;

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

/// The offsets between which a faulty clock jumps.
const ERRORS_MS: [i64; 6] = [YEAR_MS, YEAR_MS, -YEAR_MS, HOUR_MS, -HOUR_MS, 0];

/// Returns the true wall-clock time at a simulated time.
pub(crate) fn true_time_ms(now_ms: u64) -> u64 {
    START_MS + now_ms
}

/// One machine's wall clock. The default one is exact.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    reading_ms: Arc<AtomicU64>,
    skew_ms: i64,
    fault: Option<SteppingClock>,
}

/// A clock fault whose offset changes in each period.
#[derive(Clone, Copy, Debug)]
struct SteppingClock {
    period_ms: u64,
    seed: u64,
}

impl WallClock {
    /// Generates a machine's clock. With an even seed, the largest possible minority of the first `size` machines has
    /// faulty clocks. If `size` is 1, that machine's clock is faulty.
    pub(super) fn draw(seed: u64, size: usize, machine: usize) -> Self {
        let mut cluster = SeededRng::new(seed, "wall clocks");
        let mut own = SeededRng::new(seed, &format!("wall clock {machine}"));
        let place = (machine + cluster.below(size as u64) as usize) % size;
        let is_faulty = seed.is_multiple_of(2) && machine < size && (size == 1 || place < (size - 1) / 2);
        // Two clocks with the same error agree with each other.
        let shared_seed = cluster.per_mille(500).then(|| cluster.draw());
        Self {
            reading_ms: Arc::default(),
            skew_ms: own.below(2 * SKEW_MS_MAX + 1).cast_signed() - SKEW_MS_MAX.cast_signed(),
            fault: is_faulty.then(|| SteppingClock {
                period_ms: *cluster.pick(&[2_000, 9_000, 40_000]),
                seed: shared_seed.unwrap_or_else(|| own.draw()),
            }),
        }
    }

    /// Returns whether the clock is ever wrong.
    pub(crate) fn is_faulty(&self) -> bool {
        self.fault.is_some()
    }

    /// Updates the reading for simulated time `now_ms`.
    pub(super) fn advance(&self, now_ms: u64) {
        let error_ms = self.fault.map_or(0, |fault| {
            let drawn = mix(fault.seed.wrapping_add(now_ms / fault.period_ms));
            ERRORS_MS[drawn as usize % ERRORS_MS.len()]
        });
        let reading_ms = true_time_ms(now_ms).saturating_add_signed(self.skew_ms + error_ms);
        self.reading_ms.store(reading_ms, Ordering::Relaxed);
    }

    /// Returns the function through which a member reads the clock.
    pub(super) fn reader(&self) -> almadia_member::WallClock {
        let reading_ms = Arc::clone(&self.reading_ms);
        Arc::new(move || reading_ms.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_a_minority_of_clocks_is_faulty() {
        for (size, faulty_count) in [(3, 1), (5, 2), (7, 3)] {
            let count = |seed| {
                let clocks = (0..size + 2).map(|machine| WallClock::draw(seed, size, machine));
                clocks.filter(WallClock::is_faulty).count()
            };
            assert_eq!([1, 2, 3, 4].map(count), [0, faulty_count, 0, faulty_count]);
        }
    }

    #[test]
    fn faulty_clock_steps_through_all_offsets() {
        let clock = WallClock::draw(2, 1, 0);
        let error_at = |now_ms: u64| {
            clock.advance(now_ms);
            clock.reader()().cast_signed() - true_time_ms(now_ms).cast_signed() - clock.skew_ms
        };
        let errors: BTreeSet<i64> = (0..200).map(|step| error_at(step * 40_000)).collect();
        assert_eq!(errors, BTreeSet::from(ERRORS_MS));
    }
}
