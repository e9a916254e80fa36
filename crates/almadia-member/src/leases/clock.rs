//! Measures the time in which the leader could serve lease renewals.
//!
//! The leader regularly does what a renewal needs, and confirms this clock each time. One rule thus covers every cause of
//! an outage: a lost quorum, a long apply, a paused process. The clock is monotonic, and never runs faster than real
//! time, so no lease ends early. It takes the real time as an argument.

use almadia_command::planted::Mutant;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between confirmations.
pub(super) const CONFIRM_INTERVAL: Duration = Duration::from_millis(100);

/// The clock stops this long after a confirmation. It allows for that pause and a long round trip.
const UNCONFIRMED_MAX: Duration = Duration::from_millis(500);

/// The clock of one term's lease timers.
#[derive(Debug)]
pub(super) struct LeaseClock {
    /// The real time of the last confirmation.
    confirmed_at: Instant,
    /// This clock's reading at that time.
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

    /// Records that a renewal could be served now. Returns the length of the outage that this ends, if any.
    pub(super) fn confirm(&mut self, real: Instant) -> Option<Duration> {
        let (gap, now) = (real - self.confirmed_at, self.now(real));
        let has_stopped = now - self.confirmed < gap;
        (self.confirmed_at, self.confirmed) = (real, now);
        has_stopped.then_some(gap)
    }
}
