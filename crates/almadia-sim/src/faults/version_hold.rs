//! Pins the cluster version in some runs, then unpins it with a rolling restart.

use super::{Fault, ScheduledFault};
use crate::rng::SeededRng;

/// The seeds, modulo 20, in which the cluster version is pinned.
const HELD: std::ops::RangeInclusive<u64> = 5..=6;

const RESTART_INTERVAL_MS: u64 = 1_500;

/// Returns the time before which new processes accept only the initial cluster version, or 0 if it is not pinned.
pub(crate) fn released_at_ms(seed: u64) -> u64 {
    match HELD.contains(&(seed % 20)) {
        true => SeededRng::new(seed, "version hold").between(5_000, 20_000),
        false => 0,
    }
}

/// Adds a rolling restart of all machines to `faults`, keeping them sorted by time.
pub(crate) fn add_restarts(faults: &mut Vec<ScheduledFault>, seed: u64, machines: usize, until_ms: u64) {
    let released_at_ms = released_at_ms(seed);
    if released_at_ms == 0 {
        return;
    }
    let restarts = (0..machines).map(|host| ScheduledFault {
        at_ms: released_at_ms + host as u64 * RESTART_INTERVAL_MS,
        fault: Fault::Restart { host, down_ms: 100 },
    });
    faults.extend(restarts.filter(|planned| planned.at_ms < until_ms));
    faults.sort_by_key(|planned| planned.at_ms);
}
