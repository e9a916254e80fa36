//! Implements a clock that advances only while the leader can serve lease renewals.
//!
//! The leader periodically runs the same checks as a renewal, and confirms the clock if they pass. This covers every
//! kind of outage, such as a quorum loss, a slow apply or a paused process. The clock is monotonic and never runs
//! faster than real time, so no lease expires early. The caller passes in the real time.

use almadia_command::planted::Mutant;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between confirmations.
pub(super) const CONFIRM_INTERVAL: Duration = Duration::from_millis(100);

/// Time without a confirmation after which the clock pauses. Covers the confirmation interval and a slow round trip.
pub(super) const UNCONFIRMED_MAX: Duration = Duration::from_millis(500);

/// The clock of one term's lease timers.
#[derive(Debug)]
pub(super) struct LeaseClock {
    /// The real time of the last confirmation.
    confirmed_at: Instant,
    /// The lease clock's value at the last confirmation.
    confirmed: Instant,
}

impl LeaseClock {
    pub(super) fn start(real: Instant) -> Self {
        Self {
            confirmed_at: real,
            confirmed: real,
        }
    }

    pub(super) fn now(&self, real: Instant) -> Instant {
        if Mutant::LeaseTimePassesInOutage.is_planted() {
            return real;
        }
        self.confirmed + (real - self.confirmed_at).min(UNCONFIRMED_MAX)
    }

    /// Records that renewals can be served. If this ends an outage, returns its duration.
    pub(super) fn confirm(&mut self, real: Instant) -> Option<Duration> {
        let (gap, now) = (real - self.confirmed_at, self.now(real));
        let has_stopped = now - self.confirmed < gap;
        (self.confirmed_at, self.confirmed) = (real, now);
        has_stopped.then_some(gap)
    }
}
