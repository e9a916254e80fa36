//! Defines a member's health and compares it with that of a majority.
//!
//! A member has a problem only if a majority is healthier. When all members are equally slow or full, another leader
//! would not help, and failing readiness would only remove every endpoint of the service.

use almadia_command::planted::Mutant;
use std::fmt;
use std::time::Duration;

/// Minimum age at which a write can count as stalled.
const STALL_MIN: Duration = Duration::from_millis(1500);

/// Maximum ratio between write latencies on identical disks. In the worst case, a write waits for the sync in progress,
/// three syncs to create a WAL segment, and its own sync.
const STALL_FACTOR: u32 = 5;

/// Age at which a write counts as stalled regardless of the other members.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(20);

/// Time for which the applier must have waited for a checkpoint before that can count as a stall.
const APPLY_WAIT_MIN: Duration = Duration::from_secs(5);

/// A job of the storage thread that delays no entry may take this many times as long.
const IDLE_STALL_FACTOR: u32 = 4;

/// A member's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The age of the oldest WAL write that is not synced; zero when there is none.
    pub unsynced_age: Duration,
    /// Maximum of `unsynced_age` over the last 3 to 6 s, sampled every 100 ms.
    pub sync_latency: Duration,
    /// The volume is nearly or completely full.
    pub low_on_space: bool,
    /// The memory budget, or the memory of the machine, is nearly used up.
    pub low_on_memory: bool,
    /// Leadership priority. The healthy voter with the highest priority becomes the leader.
    pub leader_priority: u32,
    /// A problem that a majority does not share, if any. A leader with a problem transfers its leadership.
    pub problem: Option<HealthProblem>,
    /// The WAL is out of space, or checkpoints fail or are stalled, whether or not a majority shares the problem.
    pub cannot_write: bool,
    /// Checkpoints fail or are slow. Peers learn it before it is a problem, so that they can tell if they share it.
    pub(crate) checkpoints_lag: bool,
    /// See [`PeerHealth::is_backlogged`].
    pub(crate) is_backlogged: bool,
}

impl Health {
    /// Whether clients should use this member.
    pub fn is_ready(&self) -> bool {
        matches!(
            self.problem,
            None | Some(HealthProblem::LowOnSpace | HealthProblem::LowOnMemory)
        )
    }
}

/// A health problem that a majority of the voters does not share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthProblem {
    /// The disk does not complete syncs in time.
    DiskStalled,
    /// The volume has no space for the next WAL segment.
    DiskFull,
    /// The volume is nearly full.
    LowOnSpace,
    /// Memory is nearly used up.
    LowOnMemory,
    /// The member has stopped applying committed entries.
    ApplyStalled,
    /// The data volume has no space for a checkpoint.
    DataVolumeFull,
    /// Writing a checkpoint fails with an I/O error.
    CheckpointFailed,
    /// The data volume does not complete a checkpoint in time.
    CheckpointStalled,
    /// Files that a restart needs are gone, so consensus has stopped. This problem is permanent, and independent of the peers.
    FilesLost,
}

impl HealthProblem {
    /// All problems.
    pub const ALL: &[Self] = &[
        Self::DiskStalled,
        Self::DiskFull,
        Self::LowOnSpace,
        Self::LowOnMemory,
        Self::ApplyStalled,
        Self::DataVolumeFull,
        Self::CheckpointFailed,
        Self::CheckpointStalled,
        Self::FilesLost,
    ];

    /// Returns the name used in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskStalled => "disk_stalled",
            Self::DiskFull => "disk_full",
            Self::LowOnSpace => "low_on_space",
            Self::LowOnMemory => "low_on_memory",
            Self::ApplyStalled => "apply_stalled",
            Self::DataVolumeFull => "data_volume_full",
            Self::CheckpointFailed => "checkpoint_failed",
            Self::CheckpointStalled => "checkpoint_stalled",
            Self::FilesLost => "files_lost",
        }
    }
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiskStalled => {
                "the disk of the WAL (--wal-dir or the data directory) is stalled: WAL syncs do not complete in time"
            }
            Self::DiskFull => "the disk of the WAL (--wal-dir or the data directory) is full",
            Self::LowOnSpace => "the disk of the data directory or of --wal-dir is nearly full",
            Self::DataVolumeFull => "the data volume (--data-dir) is full: checkpoints cannot be written",
            Self::CheckpointFailed => "the data volume (--data-dir) is failing: checkpoints cannot be written",
            Self::CheckpointStalled => "the data volume (--data-dir) is stalled: checkpoints do not complete in time",
            Self::FilesLost => "files of the data directory or of --wal-dir were deleted, moved or replaced",
            Self::LowOnMemory => "memory is nearly exhausted",
            Self::ApplyStalled => {
                "committed entries are not being applied: a read from the data directory hangs or fails"
            }
        })
    }
}

/// The inputs to a member's health that consensus does not measure itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resources {
    /// The volume is nearly or completely full.
    pub low_on_space: bool,
    /// The volume has no space for the next WAL segment.
    pub out_of_space: bool,
    /// The data volume has no free space.
    pub data_volume_full: bool,
    /// Memory is nearly used up.
    pub low_on_memory: bool,
    /// The member should not become leader: it is stopping, leaving or being repaired.
    pub declines_leadership: bool,
}

/// The health that a peer reports in each heartbeat response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerHealth {
    pub(crate) sync_latency: Duration,
    /// Whether the peer has unsynced writes, or accepts no entries until it has applied more.
    pub(crate) is_syncing: bool,
    /// Whether the peer is low on disk space or memory, or its checkpoints lag.
    pub(crate) lacks_capacity: bool,
    /// Whether the peer fails readiness because it is not syncing or applying entries.
    pub(crate) is_stalled: bool,
    pub(crate) declines_leadership: bool,
    pub(crate) leader_priority: u32,
    /// See [`Health::cannot_write`].
    pub(crate) cannot_write: bool,
    /// Whether the peer's checkpoints fail, and its backlog is half full or delays an entry.
    pub(crate) is_backlogged: bool,
}

/// The health of the healthiest majority of voters. The leader computes it and sends it with each heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QuorumHealth {
    pub(crate) sync_latency: Duration,
    pub(crate) round_trip: Duration,
    /// The shortest recent round trip, which excludes waits for a CPU.
    pub(crate) round_trip_min: Duration,
    /// A majority has enough space and memory, and no stalled disk.
    pub(crate) has_capacity: bool,
}

/// The state of the data volume, as far as checkpoints reveal it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckpointHealth {
    pub(crate) failure: Option<HealthProblem>,
    /// The time for which the next entry has waited for a checkpoint.
    pub(crate) apply_wait: Duration,
    /// The time for which the storage thread has completed no job.
    pub(crate) busy_for: Duration,
}

impl CheckpointHealth {
    pub(crate) fn lags(self) -> bool {
        self.failure.is_some() || self.delay() >= APPLY_WAIT_MIN / 4
    }

    /// A cluster whose volumes are all full stays ready while it applies entries, so that clients can delete keys.
    pub(crate) fn problem(self, quorum: Option<QuorumHealth>) -> Option<HealthProblem> {
        let healthier = quorum.filter(|quorum| quorum.has_capacity);
        let limit = healthier.map_or(STALL_MAX, |quorum| {
            APPLY_WAIT_MIN.saturating_add(quorum.sync_latency.saturating_mul(STALL_FACTOR))
        });
        match self.failure {
            Some(HealthProblem::DataVolumeFull) if healthier.is_none() && self.apply_wait < STALL_MIN => None,
            Some(failure) => Some(failure),
            None => (self.delay() >= limit.min(STALL_MAX)).then_some(HealthProblem::CheckpointStalled),
        }
    }

    fn delay(self) -> Duration {
        self.apply_wait.max(self.busy_for / IDLE_STALL_FACTOR)
    }
}

/// Returns whether an unsynced write of this age indicates a stall. `quorum` is `None` without an active leader.
pub(crate) fn is_stalled(unsynced_age: Duration, quorum: Option<QuorumHealth>) -> bool {
    let limit = match quorum {
        _ if Mutant::StallJudgedAlone.is_planted() => STALL_MIN,
        Some(quorum) => STALL_MIN + quorum.sync_latency.saturating_mul(STALL_FACTOR).min(STALL_MAX),
        None => STALL_MAX,
    };
    unsynced_age >= limit.min(STALL_MAX)
}

/// The most serious problem of a member.
pub(crate) fn problem(
    is_stalled: bool,
    resources: Resources,
    quorum: Option<QuorumHealth>,
) -> Option<HealthProblem> {
    let others_have_capacity = quorum.is_some_and(|quorum| quorum.has_capacity);
    [
        (
            HealthProblem::DiskFull,
            resources.out_of_space && (others_have_capacity || is_stalled),
        ),
        (HealthProblem::DiskStalled, is_stalled),
        (
            HealthProblem::LowOnSpace,
            resources.low_on_space && others_have_capacity,
        ),
        (
            HealthProblem::LowOnMemory,
            resources.low_on_memory && others_have_capacity,
        ),
    ]
    .into_iter()
    .find_map(|(problem, applies)| applies.then_some(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum(sync_ms: u64, has_capacity: bool) -> Option<QuorumHealth> {
        Some(QuorumHealth {
            round_trip_min: Duration::ZERO,
            sync_latency: Duration::from_millis(sync_ms),
            has_capacity,
            ..QuorumHealth::default()
        })
    }

    #[test]
    fn slow_or_full_data_volume_is_judged_against_the_majority() {
        use HealthProblem::{CheckpointFailed, CheckpointStalled, DataVolumeFull};
        for (failure, wait_s, alone, shared) in [
            (None, 4, None, None),
            (None, 5, Some(CheckpointStalled), None),
            (None, 20, Some(CheckpointStalled), Some(CheckpointStalled)),
            (Some(DataVolumeFull), 0, Some(DataVolumeFull), None),
            (
                Some(DataVolumeFull),
                2,
                Some(DataVolumeFull),
                Some(DataVolumeFull),
            ),
            (
                Some(CheckpointFailed),
                0,
                Some(CheckpointFailed),
                Some(CheckpointFailed),
            ),
        ] {
            let health = CheckpointHealth {
                failure,
                apply_wait: Duration::from_secs(wait_s),
                busy_for: Duration::ZERO,
            };
            let problems = [true, false].map(|has_capacity| health.problem(quorum(0, has_capacity)));
            assert_eq!(problems, [alone, shared], "{health:?}");
        }
    }

    #[test]
    fn disk_stall_is_relative_to_majority_up_to_hard_limit() {
        for (age_ms, quorum, expected) in [
            (1400, quorum(0, true), false),
            (1600, quorum(10, true), true),
            (15_000, quorum(3000, true), false),
            (19_000, None, false),
            (20_000, None, true),
            (20_000, quorum(20_000, true), true),
        ] {
            let age = Duration::from_millis(age_ms);
            assert_eq!(is_stalled(age, quorum), expected, "{age:?} {quorum:?}");
        }
    }

    #[test]
    fn low_resources_are_a_problem_only_if_majority_has_capacity() {
        let resources = |low_on_space, out_of_space, low_on_memory| Resources {
            low_on_space,
            out_of_space,
            low_on_memory,
            ..Resources::default()
        };
        for (resources, expected) in [
            (resources(false, false, false), None),
            (resources(true, false, true), Some(HealthProblem::LowOnSpace)),
            (resources(true, true, false), Some(HealthProblem::DiskFull)),
            (resources(false, false, true), Some(HealthProblem::LowOnMemory)),
        ] {
            assert_eq!(problem(false, resources, quorum(0, true)), expected);
            assert_eq!(problem(false, resources, quorum(0, false)), None);
            assert_eq!(problem(false, resources, None), None);
        }
    }
}
