//! Plans runs whose members are far apart, so that followers commit before their leader.
//!
//! Equal delays hide a stale read, because its confirmation then takes as long as the acknowledgement of the write. Each
//! direction of each lane therefore has a delay of its own.

use crate::faults::{self, Fault, LEADER, ScheduledFault};
use crate::rng::SeededRng;
use crate::run::{Plan, QUIET_MS, machines};
use crate::world::World;
use crate::world::net::LinkDelays;
use almadia_consensus::Lane;
use almadia_disk::PowerLossMode;
use almadia_member::Settings;

/// The seeds of distant members.
pub(crate) const SEEDS: std::ops::Range<u64> = 3_000_000_000_000..3_000_001_000_000;

/// The time for which a set of delays lasts.
const PERIOD_MS: u64 = 6_000;

/// Longest delay in one direction. The progress check still applies at twice that.
const DELAY_MS_MAX: u64 = 150;

/// Returns a plan of directed faults. A third of the seeds add the faults of other clusters.
pub(crate) fn draw_plan(seed: u64, until_ms: u64) -> Plan {
    let mut rng = SeededRng::new(seed, "distance plan");
    let size = *rng.pick(&[3, 3, 3, 3, 3, 3, 3, 5]);
    let mut faults = match rng.per_mille(333) {
        true => faults::draw(seed, size, machines(size), QUIET_MS, until_ms),
        false => Vec::new(),
    };
    let mut at_ms = QUIET_MS;
    while at_ms < until_ms {
        let scheduled = |(after_ms, fault)| ScheduledFault {
            at_ms: at_ms + after_ms,
            fault,
        };
        faults.extend(episode(&mut rng, size).into_iter().map(scheduled));
        at_ms += rng.between(2_000, 9_000);
    }
    faults.retain(|planned| planned.at_ms < until_ms);
    faults.sort_by_key(|planned| planned.at_ms);
    Plan {
        seed,
        size,
        is_set: false,
        theme: None,
        settings: Settings::default(),
        late: Vec::new(),
        until_ms,
        faults,
    }
}

/// Returns faults, each with its time after the start of the episode.
fn episode(rng: &mut SeededRng, size: usize) -> Vec<(u64, Fault)> {
    let (host, for_ms) = (rng.below(size as u64) as usize, rng.between(500, 2_500));
    match rng.below(10) {
        0 | 1 => unsynced_copy_is_lost(rng, LEADER, LEADER + 1),
        2 | 3 => unsynced_copy_is_lost(rng, LEADER + 1, LEADER),
        4 => Vec::from_iter((1..size).map(|follower| (0, Fault::hung_disk(LEADER + follower, for_ms)))),
        5 => vec![(
            0,
            Fault::Kill {
                host,
                down_ms: for_ms,
            },
        )],
        // The next leader cannot commit an entry of its own for a while.
        6 => vec![
            (0, Fault::Transfer { to: host }),
            (for_ms / 10, Fault::HoldOwn { for_ms: 2_000 }),
        ],
        7 => vec![(0, Fault::Grow), (for_ms, Fault::Shrink { host })],
        _ => vec![(0, Fault::Transfer { to: host })],
    }
}

/// Leaves the newest entries synced on one member and unsynced on another. The latter loses power, and then elects a
/// leader together with the third.
fn unsynced_copy_is_lost(rng: &mut SeededRng, unsynced: usize, synced: usize) -> Vec<(u64, Fault)> {
    let lost_at_ms = rng.between(200, 600);
    let third_is_cut_off = Fault::Partition {
        group: 1 << (LEADER + 2),
        resets: true,
        for_ms: lost_at_ms,
    };
    let pause = Fault::Pause {
        host: synced,
        for_ms: 3_000,
    };
    let power_loss = Fault::PowerLoss {
        host: unsynced,
        loss: PowerLossMode::DropUnsynced,
        down_ms: 100,
    };
    let slow_disk = Fault::SlowDisk {
        host: unsynced,
        sync_ms: 5_000,
        for_ms: lost_at_ms + 50,
    };
    let connections_reset = Fault::Partition {
        group: 1 << synced,
        resets: true,
        for_ms: 2_000,
    };
    let loss = [connections_reset, pause, power_loss].map(|fault| (lost_at_ms, fault));
    [(0, third_is_cut_off), (0, slow_disk)]
        .into_iter()
        .chain(loss)
        .collect()
}

/// Draws new delays at the start of each period of the fault phase.
pub(crate) struct UnevenDelays {
    rng: SeededRng,
    until_ms: u64,
}

impl UnevenDelays {
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        SEEDS.contains(&plan.seed).then(|| Self {
            rng: SeededRng::new(plan.seed, "uneven delays"),
            until_ms: plan.until_ms,
        })
    }

    /// Returns whether the delays have changed.
    pub(crate) fn turn(&mut self, world: &World) -> bool {
        let now_ms = world.now_ms();
        if now_ms >= self.until_ms || now_ms % PERIOD_MS != QUIET_MS / 2 {
            return false;
        }
        let (base_ms, mut delays) = (self.rng.between(10, 60), LinkDelays::new());
        for from in 0..world.hosts.len() {
            for to in 0..world.hosts.len() {
                for lane in [Lane::Control, Lane::Append, Lane::Forward] {
                    // Late acknowledgements keep the leader's commit index behind that of a follower.
                    let is_slow = self.rng.per_mille(if lane == Lane::Append { 500 } else { 100 });
                    let ms_max = if is_slow { DELAY_MS_MAX } else { base_ms };
                    delays.insert((from, to, lane), self.rng.between(base_ms, ms_max));
                }
            }
        }
        let text = format!(
            "FAULT frames take from {base_ms} to {DELAY_MS_MAX} ms, depending on their link and lane"
        );
        world.trace.tell(now_ms, text);
        world.net.set_link_delays(delays);
        true
    }
}
