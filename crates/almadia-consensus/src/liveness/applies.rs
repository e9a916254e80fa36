//! Detects that a member has stopped applying committed entries.
//!
//! An expensive entry is not a stall, because any other leader would also have to apply it and a request must never
//! trigger an election. The timeout of each apply step is therefore proportional to its estimated cost.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum timeout for an apply step.
const ALLOWANCE_MIN: Duration = Duration::from_secs(2);

/// Timeout per unit of cost: more than ten times the time needed to delete one key.
const ALLOWANCE_PER_COST: Duration = Duration::from_micros(100);

/// Maximum timeout, so that an expensive entry cannot mask a hung disk indefinitely.
const ALLOWANCE_MAX: Duration = Duration::from_secs(120);

/// The deadline of the step in progress; `None` while there is nothing to apply.
#[derive(Debug, Default)]
pub(crate) struct ApplyMonitor(Mutex<Option<Instant>>);

impl ApplyMonitor {
    /// Records the start of an apply step with this [cost](almadia_store::Store::cost), ending the previous step.
    pub(crate) fn begin(&self, cost: u64, now: Instant) {
        let for_cost = ALLOWANCE_PER_COST * u32::try_from(cost).unwrap_or(u32::MAX);
        *self.deadline() = Some(now + ALLOWANCE_MAX.min(ALLOWANCE_MIN + for_cost));
    }

    pub(crate) fn finish(&self) {
        *self.deadline() = None;
    }

    /// Returns how far the current step is past its deadline.
    pub(crate) fn overdue(&self) -> Duration {
        self.deadline()
            .map_or(Duration::ZERO, |deadline| deadline.elapsed())
    }

    fn deadline(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().expect("no panic while the deadline is locked")
    }
}
