//! Describes faults as plain data, with kinds and times generated from the seed.
//!
//! A failure is shrunk by removing faults. [`apply`] injects them into a simulated cluster.

mod apply;
mod degraded;
mod directed;
mod display;
mod generate;
mod operator;
mod platform;
mod quorum;
mod sets;
pub(crate) mod stress;
mod themes;
pub(crate) mod version_hold;

pub use apply::Applier;
pub use generate::draw;
pub use platform::scale;
pub use sets::draw as draw_for_set;
pub use themes::draw as draw_for_theme;

use almadia_disk::PowerLossMode;
use std::fmt;

#[doc(hidden)]
pub use self::ScheduledFault as Planned;

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    /// Start time of the fault.
    pub at_ms: u64,
    /// The fault to inject.
    pub fault: Fault,
}

/// An injectable fault. Machine indexes start at 0. A fault with a duration is reverted automatically.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields say what they are by their names, machines by `host`, times by `_ms`"
)]
pub enum Fault {
    /// A process is killed, and restarts later.
    Kill { host: usize, down_ms: u64 },
    /// A machine loses power.
    PowerLoss {
        host: usize,
        loss: PowerLossMode,
        down_ms: u64,
    },
    /// All machines lose power at once.
    PowerLossAll { loss: PowerLossMode, down_ms: u64 },
    /// A machine loses power after `calls` more disk calls, possibly in the middle of an operation.
    PowerLossInside {
        host: usize,
        calls: u64,
        loss: PowerLossMode,
    },
    /// A machine loses power right after its member granted a vote to another member.
    PowerLossAtVote {
        host: usize,
        within_ms: u64,
        down_ms: u64,
    },
    /// A process is suspended.
    Pause { host: usize, for_ms: u64 },
    /// The machines in the bitmask `group` are partitioned from the rest. Connections hang or are reset.
    Partition { group: u64, resets: bool, for_ms: u64 },
    /// A one-way partition blocks a machine's outbound or inbound frames.
    OneWay { host: usize, is_deaf: bool, for_ms: u64 },
    /// The link between two machines fails, while all other links work.
    Link { one: usize, other: usize, for_ms: u64 },
    /// Frames are lost and retransmitted, and some connections break.
    LossyNetwork { per_mille: u64, for_ms: u64 },
    /// Frames are delayed by up to `spread_ms` and reordered across connections. If the fault lasts at least 10 s,
    /// every frame has the full delay.
    SlowNetwork { spread_ms: u64, for_ms: u64 },
    /// Entries from the leader's current term are withheld from followers, unlike older ones. Only scripts use this.
    HoldOwn { for_ms: u64 },
    /// A machine's connections are reset.
    Reset { host: usize },
    /// Syncs take up to `sync_ms`. If the fault lasts at least 10 s, each takes the full time or until the fault ends.
    SlowDisk { host: usize, sync_ms: u64, for_ms: u64 },
    /// A disk is full.
    FullDisk { host: usize, for_ms: u64 },
    /// A disk write fails after `skip` successful writes.
    WriteError { host: usize, skip: u64 },
    /// A sync fails after `skip` successful syncs.
    SyncError { host: usize, skip: u64 },
    /// A read fails after `skip` successful reads.
    ReadError { host: usize, skip: u64 },
    /// A write goes to the wrong offset in its file, and the process dies before it notices.
    MisdirectedWrite { host: usize },
    /// A bit flips in a file, and the process restarts.
    BitFlip { host: usize, choice: u64 },
    /// A bit flips in the older half of the newest log file, or in the segments of the store.
    Rot { host: usize, in_log: bool, choice: u64 },
    /// A bit flips in each segment while the process keeps running and reading.
    BlocksRot { host: usize, choice: u64 },
    /// A clock runs fast or slow.
    ClockRate { host: usize, ppm: i64, for_ms: u64 },
    /// A clock jumps ahead.
    ClockLeap { host: usize, by_ms: u64 },
    /// A member writes a checkpoint and purges its log, so that lagging members need a snapshot.
    Purge { host: usize },
    /// The leader transfers leadership.
    Transfer { to: usize },
    /// A member shuts down gracefully and restarts.
    Restart { host: usize, down_ms: u64 },
    /// A machine loses its log but keeps its store, and an operator replaces the member. Only scripts use this.
    LoseLog { host: usize },
    /// A machine's disk is lost; an operator replaces the member.
    Replace { host: usize },
    /// A member is added on a free machine.
    Grow,
    /// A member is removed.
    Shrink { host: usize },
    /// The target size of a self-managed cluster changes.
    Scale { size: u32 },
    /// Once a departing member has drained its clients, the leader dies and the scale-down is reverted. Only scripts
    /// use this.
    CancelScaleDown { within_ms: u64, down_ms: u64 },
    /// The pod of an ordinal loses its volume and restarts with an empty one.
    LosePod { ordinal: usize, down_ms: u64 },
    /// A pod moves to another machine with its volume. Its DNS record stays stale for up to `stale_ms`.
    MovePod {
        ordinal: usize,
        down_ms: u64,
        stale_ms: u64,
    },
    /// The platform abandons a running pod, which may be partitioned, and starts another with the same name and an
    /// empty volume.
    Namesake {
        ordinal: usize,
        is_cut: bool,
        for_ms: u64,
    },
    /// Two pods start with each other's volumes.
    SwapVolumes { one: usize, other: usize, for_ms: u64 },
    /// The platform API is unavailable, so no member can read the target size.
    ApiDown { for_ms: u64 },
}

/// Machine indexes from this value are relative to the leader at injection time. Scenarios and directed seeds use them.
pub const LEADER: usize = 32;

/// Minimum fault duration at which a slow disk or network has a constant delay.
const STEADY_MS: u64 = 10_000;

/// The [`Fault::kind`] of every fault that seeds can generate. Given enough seeds, each one occurs.
pub const KINDS: &[&str] = &[
    "crash",
    "power loss, torn and reordered",
    "power loss, all kept",
    "power loss",
    "power loss of all",
    "power loss inside a write",
    "power loss after a vote",
    "process pause",
    "symmetric partition",
    "one-way partition",
    "partial partition",
    "packet loss",
    "delay and reordering",
    "connection reset",
    "long round trip",
    "slow disk",
    "steadily slow disk",
    "hung disk",
    "disk full",
    "write error",
    "sync error",
    "read error",
    "misdirected write",
    "bit flip",
    "bit flip in the newest log",
    "bit flip in a segment",
    "rotten blocks under reads",
    "clock rate",
    crate::checks::CLOCK_LEAP,
    "snapshot needed",
    "leader transfer",
    "graceful restart",
    "disk lost and replaced",
    "member added",
    "member removed",
    "set scaled",
    "pod's disk lost",
    "pod moved, stale names",
    "old pod runs on, cut off",
    "old pod runs on",
    "volumes swapped",
    "unknown target size",
    stress::LARGE_BATCH,
    stress::COSTLY_REQUEST,
    stress::HUNG_APPLY,
    stress::MEMORY_LIMIT,
    stress::QUORUM_PAUSED,
];

impl Fault {
    /// Creates a fault that blocks all syncs for `for_ms`.
    pub(crate) fn hung_disk(host: usize, for_ms: u64) -> Self {
        let sync_ms = for_ms;
        Fault::SlowDisk {
            host,
            sync_ms,
            for_ms,
        }
    }

    /// Returns the duration of a disk or network fault if it is long enough to count as a steady state.
    fn long_period_ms(&self) -> Option<u64> {
        match *self {
            Fault::SlowDisk { for_ms, .. }
            | Fault::SlowNetwork { for_ms, .. }
            | Fault::FullDisk { for_ms, .. } => (for_ms >= STEADY_MS).then_some(for_ms),
            _ => None,
        }
    }

    fn is_steady(&self) -> bool {
        self.long_period_ms().is_some()
    }

    /// Resolves leader-relative machine indexes, given the leader's index among the first `size` machines.
    pub fn settled(mut self, leader: usize, size: usize) -> Self {
        let settled = |machine: usize| match machine.checked_sub(LEADER) {
            Some(behind) => (leader + behind) % size,
            None => machine,
        };
        match &mut self {
            Fault::Kill { host, .. }
            | Fault::PowerLoss { host, .. }
            | Fault::PowerLossAtVote { host, .. }
            | Fault::Pause { host, .. }
            | Fault::SlowDisk { host, .. }
            | Fault::FullDisk { host, .. }
            | Fault::OneWay { host, .. }
            | Fault::Purge { host }
            | Fault::Transfer { to: host }
            | Fault::LoseLog { host }
            | Fault::Replace { host }
            | Fault::Shrink { host } => *host = settled(*host),
            Fault::Partition { group, .. } => {
                let inside = (0..2 * LEADER).filter(|machine| *group >> machine & 1 == 1);
                *group = inside.fold(0, |group, machine| group | 1 << settled(machine));
            }
            // No other fault uses leader-relative indexes.
            _ => {}
        }
        self
    }

    /// Returns the name of the fault's kind, for statistics.
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Kill { .. } => "crash",
            Fault::PowerLoss { loss, .. } => match loss {
                PowerLossMode::Seeded(_) => "power loss, torn and reordered",
                PowerLossMode::KeepAll => "power loss, all kept",
                PowerLossMode::DropUnsynced => "power loss",
            },
            Fault::PowerLossAll { .. } => "power loss of all",
            Fault::PowerLossInside { .. } => "power loss inside a write",
            Fault::PowerLossAtVote { .. } => "power loss after a vote",
            Fault::Pause { .. } => "process pause",
            Fault::Partition { .. } => "symmetric partition",
            Fault::OneWay { .. } => "one-way partition",
            Fault::Link { .. } => "partial partition",
            Fault::LossyNetwork { .. } => "packet loss",
            Fault::SlowNetwork { .. } if self.is_steady() => "long round trip",
            Fault::SlowNetwork { .. } => "delay and reordering",
            Fault::HoldOwn { .. } => "own entries held back",
            Fault::Reset { .. } => "connection reset",
            Fault::SlowDisk { sync_ms, for_ms, .. } if sync_ms >= for_ms && self.is_steady() => "hung disk",
            Fault::SlowDisk { .. } if self.is_steady() => "steadily slow disk",
            Fault::SlowDisk { .. } => "slow disk",
            Fault::FullDisk { .. } => "disk full",
            Fault::WriteError { .. } => "write error",
            Fault::SyncError { .. } => "sync error",
            Fault::ReadError { .. } => "read error",
            Fault::MisdirectedWrite { .. } => "misdirected write",
            Fault::BitFlip { .. } => "bit flip",
            Fault::Rot { in_log: true, .. } => "bit flip in the newest log",
            Fault::BlocksRot { .. } => "rotten blocks under reads",
            Fault::Rot { .. } => "bit flip in a segment",
            Fault::ClockRate { .. } => "clock rate",
            Fault::ClockLeap { .. } => crate::checks::CLOCK_LEAP,
            Fault::Purge { .. } => "snapshot needed",
            Fault::Transfer { .. } => "leader transfer",
            Fault::Restart { .. } => "graceful restart",
            Fault::LoseLog { .. } => "log lost",
            Fault::Replace { .. } => "disk lost and replaced",
            Fault::Grow => "member added",
            Fault::Shrink { .. } => "member removed",
            Fault::Scale { .. } => "set scaled",
            Fault::CancelScaleDown { .. } => "scale-down cancelled",
            Fault::LosePod { .. } => "pod's disk lost",
            Fault::MovePod { .. } => "pod moved, stale names",
            Fault::Namesake { is_cut: true, .. } => "old pod runs on, cut off",
            Fault::Namesake { .. } => "old pod runs on",
            Fault::SwapVolumes { .. } => "volumes swapped",
            Fault::ApiDown { .. } => "unknown target size",
        }
    }
}

impl fmt::Display for ScheduledFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} ms: {}", self.at_ms, self.fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Plan;
    use std::collections::BTreeSet;

    #[test]
    fn seeds_cover_every_fault_kind() {
        let plans = (1..=40).map(|seed| Plan::draw(seed, 320_000));
        let planned: BTreeSet<&str> = plans
            .flat_map(|plan| plan.faults)
            .map(|planned| planned.fault.kind())
            // Drawn during a run. `--every-fault` checks that they occur.
            .chain(stress::EPISODES.iter().copied())
            .collect();
        assert_eq!(planned, KINDS.iter().copied().collect());
    }

    #[test]
    fn resolves_leader_relative_machine_indexes() {
        let settled = |host| match (Fault::Purge { host }).settled(3, 5) {
            Fault::Purge { host } => host,
            other => panic!("{other:?}"),
        };
        assert_eq!([1, LEADER, LEADER + 1, LEADER + 2].map(settled), [1, 3, 4, 0]);
        let group = |group| Fault::Partition {
            group,
            resets: false,
            for_ms: 1,
        };
        let relative = group(0b10 | 1 << LEADER | 1 << (LEADER + 2));
        assert_eq!(relative.settled(3, 5), group(0b1011));
    }
}
