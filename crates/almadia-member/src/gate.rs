//! Publishes the state from which admission decides, and meters the admitted writes.
//!
//! Commands are checked before they are appended, because all members must apply every committed entry. The write gate
//! restricts commands in stages ([`WriteAccess`]), and reopens automatically.

mod disk_plan;
mod write_rate;

pub(crate) use disk_plan::{DiskPlan, SpaceDemand, Volumes};
pub(crate) use write_rate::BatchSize;

use crate::request_error::Shortage;
use almadia_consensus::Consensus;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use tokio::time::Instant;
use write_rate::{WritePacer, WriteRate};

/// An entry needs space in the WAL, in a segment, and for the tombstones of its keys. The fourth part covers the commands
/// that were in flight when the disk was planned.
const ENTRY_FACTOR: u64 = 4;

const NO_PANIC: &str = "no task panics while holding the gate";

/// The set of commands that a resource allows, from least to most restrictive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriteAccess {
    #[default]
    Everything,
    /// All commands except low-priority ones that store data.
    NoLowPriority,
    /// High-priority overwrites, and commands that store no data.
    Reserve,
    /// Commands that store no data, such as deletions and compactions.
    NoData,
    /// The WAL has no space for its next file: only range deletions, revocations and compactions.
    Reclamation,
}

impl WriteAccess {
    /// Whether puts of normal priority are rejected.
    pub(crate) fn rejects_puts(self) -> bool {
        self >= Self::Reserve
    }
}

/// The access that a member grants, and the resource that limits it.
pub(crate) type Restriction = (WriteAccess, Shortage);

/// Where checkpoints fail, so that nothing that is stored can leave memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointFailure {
    /// On this member.
    Local,
    /// On a voter that this leader needs for its majority, and whose backlog is half full.
    Quorum,
}

/// Everything that admission knows about the member's resources. Each decision uses one copy. The health monitor sets
/// the last two fields, and the maintenance task the others.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdmissionState {
    pub(crate) disk: DiskPlan,
    pub(crate) memory: WriteAccess,
    pub(crate) quota: WriteAccess,
    /// Whether any prefix has high priority.
    pub(crate) has_reserve: bool,
    /// The growth at which the log's volume outlasts a repeated snapshot transfer.
    pub(crate) log_bytes_per_second: Option<u64>,
    /// Whether this member forwards its clients' commands despite its own lack of space or memory. A follower receives
    /// all entries anyway, so while a majority has capacity, rejecting its own clients would save nothing.
    pub(crate) defers_to_leader: bool,
    pub(crate) checkpoint_failure: Option<CheckpointFailure>,
}

impl AdmissionState {
    /// Returns the restriction by this member's scarcest resource.
    pub(crate) fn restriction(&self) -> Restriction {
        (self.disk.access, Shortage::Disk)
            .max((self.memory, Shortage::Memory))
            .max((self.quota, Shortage::Quota))
    }

    /// Returns the restriction for local clients, for which this member may defer to the leader.
    pub(crate) fn local_restriction(&self) -> Restriction {
        let (access, shortage) = self.restriction();
        let defers = self.defers_to_leader && !self.quota.rejects_puts() && access < WriteAccess::Reclamation;
        (if defers { WriteAccess::Everything } else { access }, shortage)
    }

    pub(crate) fn access(&self) -> WriteAccess {
        self.restriction().0
    }

    /// Returns true while the remaining space is kept for high-priority writes.
    pub(crate) fn guards_reserve(&self) -> bool {
        self.has_reserve && self.local_restriction().0.rejects_puts()
    }
}

/// The admission state, and what has been written under it.
#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    state: RwLock<AdmissionState>,
    /// The part of [`DiskPlan::allowance_bytes`] that is used.
    charged_bytes: AtomicU64,
    pacer: Mutex<WritePacer>,
}

impl WriteGate {
    pub(crate) fn state(&self) -> AdmissionState {
        *self.state.read().expect(NO_PANIC)
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut AdmissionState) -> T) -> T {
        change(&mut self.state.write().expect(NO_PANIC))
    }

    /// Begins the allowance of a newly published disk plan.
    pub(crate) fn renew_allowance(&self) {
        self.charged_bytes.store(0, Ordering::Relaxed);
    }

    /// Charges a command that stores data to the plan's allowance. Returns false if the command does not fit.
    pub(crate) fn charge(&self, plan: &DiskPlan, entry_bytes: u64, copied_bytes: u64) -> bool {
        let bytes = copied_bytes.saturating_add(ENTRY_FACTOR * entry_bytes);
        plan.allowance_bytes.is_none_or(|max| {
            let add = |charged: u64| charged.checked_add(bytes).filter(|sum| *sum <= max);
            self.charged_bytes
                .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .is_ok()
        })
    }

    /// Charges a batch to the write rate. Returns the time before which the caller must send no other, if any.
    pub(crate) fn pace(&self, batch: BatchSize, consensus: &Consensus) -> Option<Instant> {
        let view = consensus.view();
        let backlog = (view.backlog_bytes(), view.backlog_bytes_max());
        let rate = WriteRate::new(self.state().log_bytes_per_second, backlog, || {
            consensus.checkpoint_duration()
        });
        let time = rate.time_for(batch)?;
        Some(self.pacer.lock().expect(NO_PANIC).add(time, Instant::now()))
    }
}
