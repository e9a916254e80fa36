//! Plans long periods with slow, hung or full disks and with long round trips.
//!
//! Each period outlasts the progress check's deadline, so the cluster cannot pass by waiting for the fault to end.

use super::{Fault, LEADER, ScheduledFault};
use crate::rng::SeededRng;

/// Number of kinds of degraded periods.
pub(super) const KINDS: u64 = 4;

/// The seed, modulo 20, whose plan consists only of consecutive long faults.
const SEED_IN_ROUND: u64 = 7;

/// Returns the plan if this seed has only long faults.
pub(super) fn draw(seed: u64, size: usize, from_ms: u64, until_ms: u64) -> Option<Vec<ScheduledFault>> {
    if seed % 20 != SEED_IN_ROUND {
        return None;
    }
    let mut rng = SeededRng::new(seed, "sick");
    let (mut planned, mut at_ms, mut kind) = (Vec::new(), from_ms, rng.below(KINDS));
    while at_ms < until_ms {
        at_ms += period(kind, &mut rng, size, at_ms, &mut planned) + rng.between(1, 5_000);
        kind = (kind + 1) % KINDS;
    }
    planned.retain(|planned| planned.at_ms < until_ms);
    Some(planned)
}

/// Appends the faults of one period in chronological order, and returns its duration.
pub(super) fn period(
    kind: u64,
    rng: &mut SeededRng,
    size: usize,
    at_ms: u64,
    planned: &mut Vec<ScheduledFault>,
) -> u64 {
    let mut after = |after_ms, fault| {
        let at_ms = at_ms + after_ms;
        planned.push(ScheduledFault { at_ms, fault });
    };
    let host = LEADER + *rng.pick(&[0, 0, 1]);
    let mut for_ms = rng.between(15_000, 30_000);
    match kind {
        0 => after(0, Fault::hung_disk(host, for_ms)),
        1 => after(0, Fault::FullDisk { host, for_ms }),
        2 => {
            let spread_ms = *rng.pick(&[60, 100, 150]);
            after(0, Fault::SlowNetwork { spread_ms, for_ms });
        }
        _ => {
            let sync_ms = *rng.pick(&[320, 700, 1_500, 3_000]);
            for_ms += 15 * sync_ms;
            for host in 0..size {
                after(
                    0,
                    Fault::SlowDisk {
                        host,
                        sync_ms,
                        for_ms,
                    },
                );
            }
        }
    }
    if kind >= 2 && rng.per_mille(600) {
        let down_ms = *rng.pick(&[1_000, for_ms]);
        after(
            rng.between(1, 4_000),
            Fault::Kill {
                host: LEADER,
                down_ms,
            },
        );
    }
    for_ms
}
