//! Detects clients that write in a loop, the only ones that gain from a batch delay.
//!
//! Once a batch has waited for all of them, nothing arrives until it is applied. Independent clients keep arriving, and
//! a wait only delays them. The proposer therefore tries a wait now and then, and continues while it succeeds.

/// After failed waits, up to this many batches leave at once.
const BACKOFF_BATCHES_MAX: u32 = 128;

/// A wait has succeeded if its batch has this many times the commands that arrive while it is in flight.
const LATECOMER_FACTOR: usize = 8;

/// Decides whether a batch waits for the writers of the previous one. It reads no clock.
#[derive(Debug, Default)]
pub(super) struct ClosedLoopDetector {
    /// Doubles after a failure. A success only halves it, because it may be a coincidence.
    backoff_batches: u32,
    batches_until_wait: u32,
    has_waited: bool,
}

impl ClosedLoopDetector {
    pub(super) fn may_wait(&self) -> bool {
        self.batches_until_wait == 0
    }

    /// Records that the next batch waits.
    pub(super) fn record_wait(&mut self) {
        self.has_waited = true;
    }

    /// Records the size of a batch, and the number of commands that arrived while it was in flight.
    pub(super) fn record_batch(&mut self, sent_count: usize, arrived_count: usize) {
        if !std::mem::take(&mut self.has_waited) {
            self.batches_until_wait = self.batches_until_wait.saturating_sub(1);
        } else if arrived_count * LATECOMER_FACTOR <= sent_count {
            self.backoff_batches /= 2;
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
    fn waits_follow_the_kind_of_clients() {
        let mut detector = ClosedLoopDetector::default();
        let mut waits_in_1000_batches = |arrived_count| {
            let mut waits = 0;
            for _ in 0..1000 {
                detector.record_batch(20, arrived_count);
                if detector.may_wait() {
                    detector.record_wait();
                    waits += 1;
                }
            }
            waits
        };
        assert_eq!(waits_in_1000_batches(1), 1000);
        assert!(waits_in_1000_batches(10) < 20);
        assert!(waits_in_1000_batches(0) >= 1000 - BACKOFF_BATCHES_MAX);
    }
}
