//! Decides whether a client's command may be proposed, and with which priority.
//!
//! The member that receives a command checks it, and the leader checks forwarded commands again. Nothing here affects
//! how an entry is applied.

mod rate;
#[cfg(test)]
mod tests;
mod writes;

use crate::gate::{AdmissionState, CheckpointFailure, Restriction, WriteAccess, WriteGate};
use crate::request_error::{RequestError, Shortage};
use almadia_command::planted::Mutant;
use almadia_command::{Command, Entry, Kind, Priority, Proposal, Term};
use almadia_metrics::{Counter, MetricsWriter};
use almadia_store::{Growth, RequiredPermission, View};
use bytes::Bytes;
use rate::{RateCharge, RateLimiter};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

/// Rate limit for lease grants that use reserved space, so that a flood of grants cannot exhaust it.
const RESERVED_GRANTS_PER_SECOND: u64 = 10;

/// A command that produces no more than this is charged only for its own size.
const UNCHARGED_BYTES_MAX: u64 = 16 * 1024;

/// A deletion whose tombstones are no larger is admitted even without free space.
const SMALL_COMMAND_BYTES: u64 = 64 * 1024;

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
    /// The only term in which the command may be proposed, if it depends on a read in that term.
    pub(crate) term: Option<Term>,
}

/// A member's admission control state: the free space check and the rate limiters.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    gate: Arc<WriteGate>,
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
    pub(crate) fn gate(&self) -> &Arc<WriteGate> {
        &self.gate
    }

    /// Runs admission checks on a command from a client of this member.
    pub(crate) fn admit(&self, command: &Command, view: &View) -> Result<WriteClass, RequestError> {
        let (state, growth) = (self.gate.state(), view.growth(command));
        let class = self.check(&state, state.local_restriction(), command, growth, view)?;
        let produced_bytes = growth
            .memory_bytes
            .min(growth.disk_bytes)
            .max(view.response_bytes(command));
        Ok(WriteClass {
            visited_keys: view.cost(command),
            produced_bytes: if produced_bytes > UNCHARGED_BYTES_MAX {
                produced_bytes
            } else {
                0
            },
            copies_values: growth.copied_bytes > 0,
            ..class
        })
    }

    /// Checks a forwarded proposal. All writes go through the leader, so rate limits apply cluster-wide.
    pub(crate) fn admit_forwarded(
        &self,
        state: &AdmissionState,
        proposal: &Proposal,
        view: &View,
    ) -> Result<(), RequestError> {
        let mut restriction = state.restriction();
        if !self.gate.charge(&state.disk, proposal.bytes().len() as u64, 0) {
            restriction = restriction.max((WriteAccess::Reserve, Shortage::Disk));
        }
        let (access, shortage) = restriction;
        // A command copies each value at most once, and may always copy a quarter of the budget.
        let may_lack_memory = state.checkpoint_failure.is_some()
            || view.sizes().live_bytes > view.memory_plan().budget_bytes() / 4;
        if !access.rejects_puts() && view.quotas().is_empty() && !may_lack_memory {
            return Ok(());
        }
        match Entry::decode_bytes(proposal.command()) {
            Ok(Entry { command, .. }) => self
                .check(state, restriction, &command, view.growth(&command), view)
                .map(drop),
            Err(_) if access.rejects_puts() => Err(RequestError::NoSpace(shortage)),
            // Applying it reports the error.
            Err(_) => Ok(()),
        }
    }

    /// Checks an admitted entry again as it leaves the queue, which may hold more data than the reserve or the memory,
    /// and charges it to the free space.
    pub(crate) fn admit_dequeued(
        &self,
        state: &AdmissionState,
        entry: &Bytes,
        class: WriteClass,
        view: &View,
    ) -> Result<(), RequestError> {
        let (access, shortage) = state.local_restriction();
        if class.yields_to_reserve && state.guards_reserve() {
            return Err(RequestError::NoSpace(shortage));
        }
        if (state.checkpoint_failure.is_some() || class.copies_values)
            && let Ok(Entry { command, .. }) = Entry::decode_bytes(entry.clone())
            && command.kind.as_ref().is_some_and(almadia_store::stores)
            && !unblocks_checkpoints(state, &command, view)
        {
            check_memory(state, view.growth(&command), view)?;
        }
        let copied_bytes = class.produced_bytes * u64::from(class.copies_values);
        let defers_to_leader = state.disk.is_low() && access == WriteAccess::Everything;
        let fits = !class.yields_to_reserve
            || self.gate.charge(&state.disk, entry.len() as u64, copied_bytes)
            || defers_to_leader;
        fits.then_some(()).ok_or(RequestError::NoSpace(Shortage::Disk))
    }

    fn check(
        &self,
        state: &AdmissionState,
        (access, shortage): Restriction,
        command: &Command,
        growth: Growth,
        view: &View,
    ) -> Result<WriteClass, RequestError> {
        if access.rejects_puts() && state.disk.is_low() {
            if unblocks_checkpoints(state, command, view) {
                return Ok(WriteClass::default());
            }
            check_tombstones(state, command, growth, view)?;
        }
        if access == WriteAccess::Reclamation && !command.kind.as_ref().is_some_and(frees_much) {
            return Err(RequestError::NoSpace(shortage));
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
        // Keys that expire, such as those of a leader election, can only be renewed with a new lease. Leases stay in
        // memory, so they cannot use its reserve.
        let is_reserved_grant =
            matches!(kind, Kind::LeaseGrant(_)) && state.has_reserve && !state.memory.rejects_puts();
        let is_admitted = !stores
            || match access {
                WriteAccess::Everything => true,
                WriteAccess::NoLowPriority => priority != Priority::Low,
                WriteAccess::Reserve => {
                    is_reserved_grant && self.take_reserved_grant()
                        || priority == Priority::High && !writes::grows(kind, view)
                }
                WriteAccess::NoData | WriteAccess::Reclamation => false,
            };
        if !is_admitted {
            return Err(match writes::low_priority_prefix(kind, view.quotas()) {
                Some(prefix) => RequestError::LowPriority { prefix },
                None => RequestError::NoSpace(shortage),
            });
        }
        if stores {
            check_memory(state, growth, view)?;
        }
        if !charges.is_empty() {
            let mut rates = self.rates.lock().expect("no task panics while holding the rates");
            rates.take(&charges, priority, Instant::now())?;
        }
        Ok(WriteClass {
            priority,
            yields_to_reserve: stores && priority != Priority::High && !is_reserved_grant,
            ..WriteClass::default()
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
        grants.take(&[charge], Priority::Normal, Instant::now()).is_ok()
    }

    /// Counts a client's failed proposal, if this member or the leader has rejected it.
    pub(crate) fn count_rejection(&self, error: &RequestError) {
        match error {
            RequestError::RateLimited { .. } => self.rejected.rate.inc(),
            RequestError::LowPriority { .. } => self.rejected.low_priority.inc(),
            RequestError::Busy => self.rejected.overload.inc(),
            RequestError::NoSpace(_)
            | RequestError::CopiesTooMuch { .. }
            | RequestError::DeletesTooMuch { .. } => self.rejected.no_space.inc(),
            _ => {}
        }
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

/// Checks that a command that stores data can be applied. While checkpoints fail, it must not wait for one, because it
/// would block the deletions after it. Half of the backlog is left for the commands in flight.
fn check_memory(state: &AdmissionState, growth: Growth, view: &View) -> Result<(), RequestError> {
    if growth.copied_bytes > 0 && growth.copied_bytes > view.copied_bytes_max() {
        let bytes_max = view.copied_bytes_max();
        return Err(RequestError::CopiesTooMuch { bytes_max });
    }
    let fits = || view.backlog_bytes().saturating_add(growth.memory_bytes) <= view.backlog_bytes_max() / 2;
    match state.checkpoint_failure {
        None => Ok(()),
        Some(CheckpointFailure::Local) if fits() => Ok(()),
        Some(_) => Err(RequestError::NoSpace(Shortage::Checkpoints)),
    }
}

/// Checks that the tombstones of a client's command can be written. A compaction at its revision would keep them for
/// watches, and would therefore free nothing.
fn check_tombstones(
    state: &AdmissionState,
    command: &Command,
    growth: Growth,
    view: &View,
) -> Result<(), RequestError> {
    let bytes_max = SMALL_COMMAND_BYTES.max(state.disk.tombstone_bytes_max.unwrap_or(u64::MAX));
    let is_expiry = matches!(&command.kind, Some(Kind::LeaseRevoke(revoke)) if revoke.expired_in_term != 0);
    if growth.disk_bytes <= bytes_max || is_expiry || Mutant::TombstonesDoNotFit.is_planted() {
        return Ok(());
    }
    match view.range_deletion_bytes(command) {
        bytes if bytes > bytes_max => Err(RequestError::DeletesTooMuch { bytes, bytes_max }),
        _ => Ok(()),
    }
}

/// Whether only a new revision can free the volume: the tombstones of the compacted revision are not written, and no key
/// is left to delete. One small put is then admitted, so that the next compaction can pass them.
fn unblocks_checkpoints(state: &AdmissionState, command: &Command, view: &View) -> bool {
    matches!(command.kind, Some(Kind::Put(_)))
        && state.checkpoint_failure.is_some()
        && view.sizes().keys == 0
        && view.compacted() == view.revision()
        && view.growth(command).disk_bytes <= SMALL_COMMAND_BYTES
        && view.disk_demand().unsaved_tombstone_bytes > 0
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
