//! Detects that a member has stopped applying committed entries.
//!
//! A costly entry is not a stall: another leader would have to apply it too, and no request may cause an election. Each
//! step therefore gets time in proportion to its estimated cost.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time allowed for a step.
const ALLOWANCE_MIN: Duration = Duration::from_secs(2);

/// Time allowed per unit of cost: over ten times what deleting one key takes.
const ALLOWANCE_PER_COST: Duration = Duration::from_micros(100);

/// Bounds the time in which a costly entry can hide a hung disk.
const ALLOWANCE_MAX: Duration = Duration::from_secs(120);

/// The deadline of the step in progress; `None` while there is nothing to apply.
#[derive(Debug, Default)]
pub(crate) struct ApplyMonitor(Mutex<Option<Instant>>);

impl ApplyMonitor {
    /// Records that a step of this [cost](almadia_store::Store::cost) begins, which ends the previous step.
    pub(crate) fn begin(&self, cost: u64, now: Instant) {
        let for_cost = ALLOWANCE_PER_COST * u32::try_from(cost).unwrap_or(u32::MAX);
        *self.deadline() = Some(now + ALLOWANCE_MAX.min(ALLOWANCE_MIN + for_cost));
    }

    pub(crate) fn finish(&self) {
        *self.deadline() = None;
    }

    /// The time by which the step in progress has missed its deadline.
    pub(crate) fn overdue(&self) -> Duration {
        self.deadline()
            .map_or(Duration::ZERO, |deadline| deadline.elapsed())
    }

    fn deadline(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().expect("no panic while the deadline is locked")
    }
}
