//! Decides whether a client's command may be proposed, and with which priority.
//!
//! The member that receives a command checks it, and the leader checks forwarded commands again. Nothing here affects
//! how an entry is applied.

mod rate;
mod writes;

use crate::disk_allowance::DiskAllowance;
use crate::gate::{CheckpointFailure, SpaceGate, WriteAccess};
use crate::member::ProposeError;
use crate::proposer::ProposalFailure;
use crate::waiters::Rejection;
use almadia_command::{Command, Entry, Kind, Priority, Proposal};
use almadia_metrics::{Counter, MetricsWriter};
use almadia_store::{Growth, RequiredPermission, View};
use bytes::Bytes;
use rate::{RateCharge, RateLimiter};
use std::sync::Mutex;
use tokio::time::Instant;

/// Rate limit for lease grants that use reserved space, so that a flood of grants cannot exhaust it.
const RESERVED_GRANTS_PER_SECOND: u64 = 10;

/// A command that produces no more than this is charged only for its own size.
const UNCHARGED_BYTES_MAX: u64 = 16 * 1024;

/// An error from submitting a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The proposal failed for a reason unrelated to the command's keys.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A prefix's write rate limit was exceeded. The command was not applied.
    #[error(
        "rate limit exceeded for prefix \"{}\": the limit is {writes_per_second} writes per second",
        prefix.escape_ascii()
    )]
    RateLimited {
        /// The prefix of the quota.
        prefix: Bytes,
        /// The quota's rate limit.
        writes_per_second: u64,
    },
    /// Disk space or memory is low, and the command has low priority. It was not applied.
    #[error(
        "database space is low: writes to the low-priority prefix \"{}\" are rejected",
        prefix.escape_ascii()
    )]
    LowPriority {
        /// The prefix of the quota that sets the priority.
        prefix: Bytes,
    },
    /// The values that the command copies with `ignore_value` do not fit into the memory budget. It was not applied.
    #[error(
        "the request would copy more than {bytes_max} bytes with ignore_value; split the transaction, or raise --memory-budget-bytes"
    )]
    CopiesTooMuch {
        /// The limit for one request.
        bytes_max: u64,
    },
    /// The volume has no space for the tombstones of the keys that the command deletes. It was not applied.
    #[error(
        "the deletion needs about {bytes} bytes of disk space, but {bytes_max} are available; delete fewer keys at a time and compact after each deletion, or free up space on the volume"
    )]
    DeletesTooMuch {
        /// The estimated size of the tombstones.
        bytes: u64,
        /// The space that is available for them.
        bytes_max: u64,
    },
}

impl From<SubmitError> for ProposeError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Propose(error) => error,
            SubmitError::RateLimited { .. } => Self::Busy,
            SubmitError::LowPriority { .. }
            | SubmitError::CopiesTooMuch { .. }
            | SubmitError::DeletesTooMuch { .. } => Self::NoSpace,
        }
    }
}

/// How an admitted command is queued.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteClass {
    pub(crate) priority: Priority,
    /// Whether to reject the command if only reserved space remains when it is dequeued.
    pub(crate) yields_to_reserve: bool,
    /// An upper estimate of the number of keys that the command visits.
    pub(crate) visited_keys: u64,
    /// The size of the records or of the response that the command produces, if that is large.
    pub(crate) produced_bytes: u64,
    /// Whether the command copies stored values, which may grow while it is queued.
    pub(crate) copies_values: bool,
}

/// A member's admission control state: the free space check and the rate limiters.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    gate: SpaceGate,
    rates: Mutex<RateLimiter>,
    reserved_grants: Mutex<RateLimiter>,
    rejected: RejectedWrites,
}

/// Counters of rejected writes from this member's clients, by cause.
#[derive(Debug, Default)]
struct RejectedWrites {
    overload: Counter,
    rate: Counter,
    low_priority: Counter,
    no_space: Counter,
    quota: Counter,
}

impl Admission {
    pub(crate) fn gate(&self) -> &SpaceGate {
        &self.gate
    }

    /// Runs admission checks on a command from a client of this member.
    pub(crate) fn admit(&self, command: &Command, view: &View) -> Result<WriteClass, ProposalFailure> {
        let growth = view.growth(command);
        let produced_bytes = growth
            .memory_bytes
            .min(growth.disk_bytes)
            .max(view.response_bytes(command));
        self.check(command, growth, view, self.gate.local_access())
            .map(|class| WriteClass {
                visited_keys: view.cost(command),
                produced_bytes: if produced_bytes > UNCHARGED_BYTES_MAX {
                    produced_bytes
                } else {
                    0
                },
                copies_values: growth.copied_bytes > 0,
                ..class
            })
            .map_err(|rejection| match rejection {
                Rejection::RateLimit => ProposalFailure::RateLimit,
                Rejection::NoSpace | Rejection::NotLeader => ProposeError::NoSpace.into(),
            })
    }

    /// Checks a forwarded proposal. All writes go through the leader, so rate limits apply cluster-wide.
    pub(crate) fn admit_forwarded(&self, proposal: &Proposal, view: &View) -> Result<(), Rejection> {
        let mut access = self.gate.access();
        if !self.gate.allowance().take(proposal.bytes().len() as u64, 0) {
            access = access.max(WriteAccess::Reserve);
        }
        // A command copies each value at most once, and may always copy a quarter of the budget.
        let may_lack_memory = self.gate.do_checkpoints_fail()
            || view.sizes().live_bytes > view.memory_plan().budget_bytes() / 4;
        if access <= WriteAccess::NoLowPriority && view.quotas().is_empty() && !may_lack_memory {
            return Ok(());
        }
        match Entry::decode_bytes(proposal.command()) {
            Ok(entry) => self
                .check(&entry.command, view.growth(&entry.command), view, access)
                .map(drop),
            Err(_) if access > WriteAccess::NoLowPriority => Err(Rejection::NoSpace),
            // Applying it reports the error.
            Err(_) => Ok(()),
        }
    }

    /// Charges a command that stores data to the free space when it leaves the queue. Returns false if it does not fit,
    /// unless this member is full and defers to a leader that has space.
    pub(crate) fn fits_disk(&self, entry_bytes: u64, copied_bytes: u64) -> bool {
        self.gate.allowance().take(entry_bytes, copied_bytes)
            || self.gate.is_disk_low() && self.gate.local_access() == WriteAccess::Everything
    }

    /// Repeats the checks of memory for an encoded entry that leaves the queue.
    pub(crate) fn still_fits(&self, entry: &Bytes, view: &View) -> bool {
        let Ok(Entry { command, .. }) = Entry::decode_bytes(entry.clone()) else {
            return true;
        };
        !command.kind.as_ref().is_some_and(almadia_store::stores)
            || self.fits_memory(view.growth(&command), view)
            || self.unblocks_checkpoints(&command, view.growth(&command), view)
    }

    /// Whether a command that stores data can be applied. While checkpoints fail, it must not wait for one, because it
    /// would block the deletions after it. Half of the backlog is left for the commands in flight.
    fn fits_memory(&self, growth: Growth, view: &View) -> bool {
        let backlog_bytes = view.backlog_bytes().saturating_add(growth.memory_bytes);
        !copies_too_much(growth, view)
            && match self.gate.checkpoint_failure() {
                CheckpointFailure::None => true,
                CheckpointFailure::Local => backlog_bytes <= view.backlog_bytes_max() / 2,
                CheckpointFailure::Quorum => false,
            }
    }

    fn check(
        &self,
        command: &Command,
        growth: Growth,
        view: &View,
        access: WriteAccess,
    ) -> Result<WriteClass, Rejection> {
        let is_full = access >= WriteAccess::Reserve && self.gate.is_disk_low();
        if is_full && self.unblocks_checkpoints(command, growth, view) {
            return Ok(WriteClass::default());
        }
        if access == WriteAccess::Nothing && !command.kind.as_ref().is_some_and(frees_much) {
            return Err(Rejection::NoSpace);
        }
        if is_full && self.gate.allowance().deletes_too_much(command, growth, view) {
            return Err(Rejection::NoSpace);
        }
        let Some(kind) = &command.kind else {
            return Ok(WriteClass::default());
        };
        let (mut priority, mut charges) = (Priority::Normal, Vec::new());
        if !view.quotas().is_empty() {
            priority = writes::priority(kind, view.quotas());
            charges = writes::rate_charges(kind, view.quotas());
        }
        // Permissions are enforced at apply. Until then, an unauthorized client must not use a prefix's priority or
        // rate.
        if (priority == Priority::High || !charges.is_empty()) && !is_permitted(command, view) {
            (priority, charges) = (Priority::Normal, Vec::new());
        }
        let stores = almadia_store::stores(kind);
        // Keys that expire, such as those of a leader election, can only be renewed with a new lease.
        let is_reserved_grant = matches!(kind, Kind::LeaseGrant(_)) && self.gate.admits_lease_grants();
        let is_admitted = !stores
            || match access {
                WriteAccess::Everything => true,
                WriteAccess::NoLowPriority => priority != Priority::Low,
                WriteAccess::Reserve => {
                    is_reserved_grant && self.take_reserved_grant()
                        || priority == Priority::High && !writes::grows(kind, view)
                }
                WriteAccess::NoData | WriteAccess::Nothing => false,
            };
        if !is_admitted || stores && !self.fits_memory(growth, view) {
            return Err(Rejection::NoSpace);
        }
        if !charges.is_empty() {
            let mut rates = self.rates.lock().expect("no task panics while holding the rates");
            if !rates.take(&charges, priority, Instant::now()) {
                return Err(Rejection::RateLimit);
            }
        }
        Ok(WriteClass {
            priority,
            yields_to_reserve: stores && priority != Priority::High && !is_reserved_grant,
            ..WriteClass::default()
        })
    }

    fn unblocks_checkpoints(&self, command: &Command, growth: Growth, view: &View) -> bool {
        matches!(command.kind, Some(Kind::Put(_)))
            && self.gate.do_checkpoints_fail()
            && DiskAllowance::needs_revision(growth, view)
    }

    /// Returns the error for a deletion that does not fit on the volume, if `command` is one.
    fn oversized_deletion(&self, command: &Command, view: &View) -> Option<SubmitError> {
        let allowance = self.gate.allowance();
        allowance
            .deletes_too_much(command, view.growth(command), view)
            .then(|| SubmitError::DeletesTooMuch {
                bytes: view.range_deletion_bytes(command),
                bytes_max: allowance.tombstone_bytes_max(),
            })
    }

    fn take_reserved_grant(&self) -> bool {
        let charge = RateCharge {
            prefix: &Bytes::new(),
            writes_per_second: RESERVED_GRANTS_PER_SECOND,
            writes: 1,
        };
        let mut grants = self
            .reserved_grants
            .lock()
            .expect("no task panics while holding the rates");
        grants.take(&[charge], Priority::Normal, Instant::now())
    }

    /// Counts a failed proposal, and converts it to an error that names the responsible prefix.
    pub(crate) fn explain(&self, failure: ProposalFailure, entry: Bytes, view: &View) -> SubmitError {
        let command = || Some(Entry::decode_bytes(entry.clone()).ok()?.command);
        let kind = || command()?.kind;
        let is_oversized = || command().is_some_and(|command| copies_too_much(view.growth(&command), view));
        let error = match failure {
            ProposalFailure::RateLimit => {
                let lowest_rate = |kind: Kind| {
                    let charges = writes::rate_charges(&kind, view.quotas());
                    let lowest = charges
                        .into_iter()
                        .min_by_key(|charge| charge.writes_per_second)?;
                    Some(SubmitError::RateLimited {
                        prefix: lowest.prefix.clone(),
                        writes_per_second: lowest.writes_per_second,
                    })
                };
                // The leader may know a quota that this member has not applied yet.
                kind().and_then(lowest_rate).unwrap_or(ProposeError::Busy.into())
            }
            ProposalFailure::Error(ProposeError::NoSpace) if is_oversized() => SubmitError::CopiesTooMuch {
                bytes_max: view.copied_bytes_max(),
            },
            ProposalFailure::Error(ProposeError::NoSpace) => command()
                .and_then(|command| self.oversized_deletion(&command, view))
                .or_else(|| {
                    kind()
                        .and_then(|kind| writes::low_priority_prefix(&kind, view.quotas()))
                        .map(|prefix| SubmitError::LowPriority { prefix })
                })
                .unwrap_or(ProposeError::NoSpace.into()),
            ProposalFailure::Error(error) => error.into(),
        };
        match &error {
            SubmitError::RateLimited { .. } => self.rejected.rate.inc(),
            SubmitError::LowPriority { .. } => self.rejected.low_priority.inc(),
            SubmitError::Propose(ProposeError::Busy) => self.rejected.overload.inc(),
            SubmitError::Propose(ProposeError::NoSpace)
            | SubmitError::CopiesTooMuch { .. }
            | SubmitError::DeletesTooMuch { .. } => self.rejected.no_space.inc(),
            SubmitError::Propose(_) => {}
        }
        error
    }

    /// Counts a command that the store has rejected for lack of space, due to an alarm or else a quota.
    pub(crate) fn count_refusal(&self, view: &View) {
        match view.alarms().is_raised(almadia_command::AlarmKind::NoSpace) {
            true => self.rejected.no_space.inc(),
            false => self.rejected.quota.inc(),
        }
    }

    pub(crate) fn write_metrics(&self, writer: &mut MetricsWriter) {
        let help = "Total number of writes of this member's clients that were rejected, by cause.";
        let rejected = &self.rejected;
        for (cause, counter) in [
            ("overload", &rejected.overload),
            ("rate", &rejected.rate),
            ("low_priority", &rejected.low_priority),
            ("no_space", &rejected.no_space),
            ("quota", &rejected.quota),
        ] {
            writer.counter_of(
                "almadia_writes_rejected_total",
                help,
                &[("cause", cause)],
                counter.get(),
            );
        }
    }
}

/// Whether a command is worth the rest of the last WAL file. The checkpoint that frees other files may not fit without it.
fn frees_much(kind: &Kind) -> bool {
    match kind {
        Kind::Compact(_) => true,
        Kind::DeleteRange(delete) => !delete.range_end.is_empty(),
        Kind::LeaseRevoke(revoke) => revoke.expired_in_term == 0,
        _ => false,
    }
}

fn copies_too_much(growth: Growth, view: &View) -> bool {
    growth.copied_bytes > 0 && growth.copied_bytes > view.copied_bytes_max()
}

fn is_permitted(command: &Command, view: &View) -> bool {
    let actor = command.actor.as_ref();
    let may_write = |key, range_end| {
        view.permits(actor, RequiredPermission::Write { key, range_end })
            .is_ok()
    };
    match &command.kind {
        Some(Kind::Put(put)) => may_write(&put.key, &[]),
        Some(Kind::DeleteRange(delete)) => may_write(&delete.key, &delete.range_end),
        Some(Kind::Txn(txn)) => view.permits_txn(actor, txn).is_ok(),
        _ => true,
    }
}
