//! Detects closed-loop clients, the only workload that benefits from a batch delay.
//!
//! Once a batch includes all closed-loop clients, no commands arrive until it is applied. Open-loop clients keep
//! sending, so a delay only adds latency. The proposer periodically tries a delay, and keeps it while it helps.

use std::ops::Range;
use tokio::time::Instant;

/// Maximum number of batches sent without a delay after unsuccessful waits.
const BACKOFF_BATCHES_MAX: u32 = 128;

/// Decides whether to delay a batch for the clients of the previous batch. The caller supplies the time.
#[derive(Debug, Default)]
pub(super) struct ClosedLoopDetector {
    /// The backoff, in batches. Doubles after a failure. A success may be a coincidence, so it only reduces the value.
    backoff_batches: u32,
    batches_until_wait: u32,
    waited_since: Option<Instant>,
}

impl ClosedLoopDetector {
    pub(super) fn may_wait(&self) -> bool {
        self.batches_until_wait == 0
    }

    /// Records that the next batch is being delayed.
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
