//! Detects clients that write in a loop, which alone gain from a batch delay.
//!
//! Once a batch has waited for all of them, nothing arrives until it is applied. Independent clients keep arriving, and
//! a wait only delays them. The proposer therefore tries a wait now and then, and continues while it succeeds.

use std::ops::Range;
use tokio::time::Instant;

/// Maximum number of batches sent without a delay after unsuccessful waits.
const BACKOFF_BATCHES_MAX: u32 = 128;

/// Decides whether a batch waits for the writers of the previous one. It reads no clock.
#[derive(Debug, Default)]
pub(super) struct ClosedLoopDetector {
    /// Doubles after a failure. A success only lowers it, because it may be a coincidence.
    backoff_batches: u32,
    batches_until_wait: u32,
    waited_since: Option<Instant>,
}

impl ClosedLoopDetector {
    pub(super) fn may_wait(&self) -> bool {
        self.batches_until_wait == 0
    }

    /// Records that the next batch waits.
    pub(super) fn record_wait(&mut self, since: Instant) {
        self.waited_since = Some(since);
    }

    /// Records the size of a batch, and the number of commands that arrived while it was in flight.
    pub(super) fn record_batch(&mut self, sent_count: usize, arrived_count: usize, flight: Range<Instant>) {
        let Some(since) = self.waited_since.take() else {
            self.batches_until_wait = self.batches_until_wait.saturating_sub(1);
            return;
        };
        // The arrivals during the flight had at most half of the average rate. One is added, because the absence of
        // arrivals during a short flight proves nothing.
        if (flight.end - since) * (2 * (arrived_count as u32 + 1))
            <= (flight.end - flight.start) * sent_count as u32
        {
            self.backoff_batches /= 4;
        } else {
            self.batches_until_wait = self.backoff_batches;
            self.backoff_batches = (2 * self.backoff_batches).clamp(1, BACKOFF_BATCHES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_wait_only_for_closed_loop_clients() {
        let mut detector = ClosedLoopDetector::default();
        let mut waits_in_1000_batches = |arrived_count, flight_ms: u64| {
            let now = Instant::now();
            let at = |ms| now + std::time::Duration::from_millis(ms);
            let mut waits = 0;
            for _ in 0..1000 {
                detector.record_batch(20, arrived_count, at(20 - flight_ms)..at(20));
                if detector.may_wait() {
                    detector.record_wait(now);
                    waits += 1;
                }
            }
            waits
        };
        assert_eq!(waits_in_1000_batches(1, 10), 1000);
        assert!(waits_in_1000_batches(10, 10) < 20);
        assert!(waits_in_1000_batches(0, 1) < 20);
        assert!(waits_in_1000_batches(0, 10) >= 1000 - BACKOFF_BATCHES_MAX);
    }
}
