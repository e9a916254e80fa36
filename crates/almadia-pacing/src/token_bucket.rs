//! Limits a rate with a token bucket.

use std::time::Duration;
use tokio::time::Instant;

/// A token bucket that measures its capacity and costs in refill time.
///
/// At a rate of 100 a second, one token costs 10 ms, and a capacity of one second allows a burst of 100.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TokenBucket {
    capacity: Duration,
    full_at: Instant,
}

impl TokenBucket {
    /// Creates a bucket that is full at `now`.
    pub fn full(capacity: Duration, now: Instant) -> Self {
        Self {
            capacity,
            full_at: now,
        }
    }

    /// Returns whether the bucket is full, and therefore equivalent to a new one.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }

    /// Returns whether enough tokens are available for `cost`.
    pub fn has(&self, cost: Duration, now: Instant) -> bool {
        self.full_at.saturating_duration_since(now) + cost <= self.capacity
    }

    /// Consumes `cost`. The balance becomes negative if there are too few tokens.
    pub fn take(&mut self, cost: Duration, now: Instant) {
        self.full_at = self.full_at.max(now) + cost;
    }

    /// Consumes `cost`, or all remaining tokens if there are too few.
    pub fn take_up_to(&mut self, cost: Duration, now: Instant) {
        self.take(cost, now);
        self.full_at = self.full_at.min(now + self.capacity);
    }

    /// Returns the time until the balance is no longer negative.
    pub fn debt(&self, now: Instant) -> Duration {
        self.full_at.saturating_duration_since(now + self.capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn allows_burst_then_limits_rate() {
        let start = Instant::now();
        let mut bucket = TokenBucket::full(10 * SECOND, start);
        let taken = [0, 3, 3, 1000].map(|seconds| {
            let (now, mut count) = (start + seconds * SECOND, 0);
            while bucket.has(SECOND, now) {
                bucket.take(SECOND, now);
                count += 1;
            }
            count
        });
        assert_eq!(taken, [10, 3, 0, 10]);
    }

    #[test]
    fn take_can_overdraw_but_take_up_to_cannot() {
        let start = Instant::now();
        let [mut indebted, mut empty] = [TokenBucket::full(SECOND, start); 2];
        indebted.take(5 * SECOND, start);
        empty.take_up_to(5 * SECOND, start);
        assert_eq!(
            [indebted.debt(start), empty.debt(start)],
            [4 * SECOND, Duration::ZERO]
        );
        assert!(!empty.is_full(start) && empty.is_full(start + SECOND));
        assert!(!indebted.is_full(start + 4 * SECOND) && indebted.is_full(start + 5 * SECOND));
    }
}
