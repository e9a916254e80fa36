//! Rejects commands that store data while disk, memory or quota is exhausted.
//!
//! Commands are checked before they are appended, because all members must apply every committed entry. The write gate
//! restricts commands in stages ([`WriteAccess`]), and reopens automatically.

use crate::disk_allowance::DiskAllowance;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The level of free disk space, which determines the commands that are accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// All commands are accepted.
    #[default]
    Sufficient,
    /// Commands that store data are rejected; those that free space are accepted.
    Low,
    /// The WAL has no space for its next file: only range deletions, revocations and compactions are accepted.
    Exhausted,
}

/// A resource limit, other than disk space, that can block writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceLimit {
    /// The member's memory budget.
    Memory,
    /// The configured quota for live data.
    Quota,
}

impl ResourceLimit {
    fn bit(self) -> u8 {
        match self {
            Self::Memory => 1,
            Self::Quota => 2,
        }
    }
}

/// The flag bit for disk space, distinct from the bits of the other limits.
const DISK_BIT: u8 = 4;

/// The usage of a resource relative to the limit at which puts are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourcePressure {
    Wide,
    /// The limit is near or reached: low-priority puts are rejected.
    Narrow,
    /// The limit is exceeded, and the reserve for high-priority writes is exhausted.
    Spent,
}

/// The set of commands that the write gate admits, from least to most restrictive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriteAccess {
    Everything,
    /// All commands except low-priority ones that store data.
    NoLowPriority,
    /// High-priority overwrites, and commands that store no data.
    Reserve,
    /// Commands that store no data, such as deletions and compactions.
    NoData,
    Nothing,
}

/// Where checkpoints fail, so that nothing that is stored can leave memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointFailure {
    None,
    /// On this member.
    Local,
    /// On a voter that this leader needs for its majority, and whose backlog is half full.
    Quorum,
}

/// The write gate, updated by the maintenance task and checked by proposers.
#[derive(Clone, Debug, Default)]
pub struct SpaceGate {
    disk_space: Arc<AtomicU8>,
    allowance: Arc<DiskAllowance>,
    /// Bitmask of the limits that have been reached.
    reached: Arc<AtomicU8>,
    /// Bitmasks of the resources that are near or over their limit (`narrow`) and that have exhausted their reserve.
    narrow: Arc<AtomicU8>,
    spent: Arc<AtomicU8>,
    /// Whether any prefix has high priority.
    has_reserve: Arc<AtomicBool>,
    defers_to_leader: Arc<AtomicBool>,
    checkpoint_failure: Arc<AtomicU8>,
}

impl SpaceGate {
    /// Updates the disk space level. Returns true if it changed.
    pub fn set(&self, disk_space: DiskSpace) -> bool {
        self.disk_space.swap(disk_space as u8, Ordering::Relaxed) != disk_space as u8
    }

    pub(crate) fn allowance(&self) -> &DiskAllowance {
        &self.allowance
    }

    /// Sets whether a limit is reached. Returns true if that changed.
    pub fn set_reached(&self, limit: ResourceLimit, is_reached: bool) -> bool {
        set_bit(&self.reached, limit.bit(), is_reached)
    }

    /// Sets the margin of `limit`, or of disk space if `limit` is `None`.
    pub(crate) fn set_margin(&self, limit: Option<ResourceLimit>, margin: ResourcePressure) {
        let bit = limit.map_or(DISK_BIT, ResourceLimit::bit);
        set_bit(&self.narrow, bit, margin != ResourcePressure::Wide);
        set_bit(&self.spent, bit, margin == ResourcePressure::Spent);
    }

    /// Sets whether any prefix has high priority.
    pub(crate) fn set_has_reserve(&self, has_reserve: bool) {
        self.has_reserve.store(has_reserve, Ordering::Relaxed);
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.has_reserve.load(Ordering::Relaxed)
    }

    /// Sets whether this member forwards its clients' commands despite its own lack of space or memory. A follower
    /// receives all entries anyway, so while a majority has capacity, rejecting its own clients would save nothing.
    pub(crate) fn set_defers_to_leader(&self, defers: bool) {
        self.defers_to_leader.store(defers, Ordering::Relaxed);
    }

    pub(crate) fn set_checkpoint_failure(&self, failure: CheckpointFailure) {
        self.checkpoint_failure.store(failure as u8, Ordering::Relaxed);
    }

    pub(crate) fn checkpoint_failure(&self) -> CheckpointFailure {
        use CheckpointFailure::{Local, None, Quorum};
        [None, Local, Quorum][usize::from(self.checkpoint_failure.load(Ordering::Relaxed))]
    }

    pub(crate) fn do_checkpoints_fail(&self) -> bool {
        self.checkpoint_failure() != CheckpointFailure::None
    }

    /// Returns true if `limit` has been reached.
    pub fn is_reached(&self, limit: ResourceLimit) -> bool {
        self.reached.load(Ordering::Relaxed) & limit.bit() != 0
    }

    /// Returns true while puts are rejected.
    pub fn rejects_puts(&self) -> bool {
        self.is_disk_low() || self.reached.load(Ordering::Relaxed) != 0
    }

    /// Returns true while puts are rejected because disk space is low.
    pub fn is_disk_low(&self) -> bool {
        self.disk_space.load(Ordering::Relaxed) >= DiskSpace::Low as u8
    }

    pub(crate) fn rejects_all_writes(&self) -> bool {
        self.disk_space.load(Ordering::Relaxed) >= DiskSpace::Exhausted as u8
    }

    /// Returns the commands allowed by this member's own resource usage.
    pub(crate) fn access(&self) -> WriteAccess {
        if self.rejects_all_writes() {
            WriteAccess::Nothing
        } else if self.rejects_puts() {
            match self.spent.load(Ordering::Relaxed) {
                0 => WriteAccess::Reserve,
                _ => WriteAccess::NoData,
            }
        } else if self.narrow.load(Ordering::Relaxed) != 0 {
            WriteAccess::NoLowPriority
        } else {
            WriteAccess::Everything
        }
    }

    /// Returns the commands allowed for local clients, for which this member may defer to the leader.
    pub(crate) fn local_access(&self) -> WriteAccess {
        let access = self.access();
        let defers = self.defers_to_leader.load(Ordering::Relaxed) && !self.is_reached(ResourceLimit::Quota);
        if defers && access != WriteAccess::Nothing {
            return WriteAccess::Everything;
        }
        access
    }

    /// Returns true while the remaining space is kept for high-priority writes.
    pub(crate) fn guards_reserve(&self) -> bool {
        self.has_reserve() && self.local_access() >= WriteAccess::Reserve
    }

    /// Returns true if lease grants may use the reserve. They may not while memory is low, as leases stay in memory.
    pub(crate) fn admits_lease_grants(&self) -> bool {
        self.has_reserve() && !self.is_reached(ResourceLimit::Memory)
    }
}

/// Sets or clears a bit. Returns true if it changed.
fn set_bit(bits: &AtomicU8, bit: u8, is_set: bool) -> bool {
    let before = if is_set {
        bits.fetch_or(bit, Ordering::Relaxed)
    } else {
        bits.fetch_and(!bit, Ordering::Relaxed)
    };
    (before & bit != 0) != is_set
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use almadia_command::{Command, Compact, DeleteRange, Kind, Operation, OperationKind, Put, Txn};
    use almadia_store::Store;

    /// Matches etcd's NOSPACE rule: only puts and transactions that contain a put are rejected.
    #[test]
    fn closed_gate_rejects_only_commands_that_store_data() {
        let put = || Operation {
            kind: Some(OperationKind::Put(Put::default())),
        };
        let nested = Operation {
            kind: Some(OperationKind::Txn(Txn {
                failure: vec![put()],
                ..Txn::default()
            })),
        };
        let cases: [(Kind, bool); 5] = [
            (Kind::Put(Put::default()), false),
            (
                Kind::Txn(Txn {
                    success: vec![nested],
                    ..Txn::default()
                }),
                false,
            ),
            (Kind::Txn(Txn::default()), true),
            (Kind::DeleteRange(DeleteRange::default()), true),
            (Kind::Compact(Compact::default()), true),
        ];
        let (admission, view) = (Admission::default(), Store::empty().publish());
        let (gate, admits) = (admission.gate(), |command: &Command| {
            admission.admit(command, &view).is_ok()
        });
        for (kind, admitted) in cases {
            let command = Command::from(kind);
            gate.set(DiskSpace::Sufficient);
            assert!(admits(&command));
            gate.set(DiskSpace::Low);
            assert_eq!(admits(&command), admitted, "{command:?}");
            gate.set(DiskSpace::Exhausted);
            assert_eq!(
                admits(&command),
                matches!(command.kind, Some(Kind::Compact(_))),
                "{command:?}"
            );
            gate.set(DiskSpace::Sufficient);
            for limit in [ResourceLimit::Memory, ResourceLimit::Quota] {
                assert!(gate.set_reached(limit, true) && !gate.set_reached(limit, true));
                assert_eq!(admits(&command), admitted, "{command:?}");
                assert!(gate.rejects_puts() && !gate.is_disk_low());
                assert!(gate.set_reached(limit, false) && !gate.rejects_puts());
            }
        }
    }

    #[test]
    fn limits_are_independent() {
        let gate = SpaceGate::default();
        gate.set_reached(ResourceLimit::Memory, true);
        gate.set_reached(ResourceLimit::Quota, true);
        gate.set_reached(ResourceLimit::Memory, false);
        assert!(
            gate.rejects_puts()
                && gate.is_reached(ResourceLimit::Quota)
                && !gate.is_reached(ResourceLimit::Memory)
        );
        gate.set(DiskSpace::Low);
        gate.set_reached(ResourceLimit::Quota, false);
        assert!(gate.rejects_puts());
    }
}
