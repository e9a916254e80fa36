//! Limits a rate with a token bucket.

use std::time::Duration;
use tokio::time::Instant;

/// A token bucket whose content is measured in the time that it takes to refill.
///
/// At a rate of 100 a second, one token costs 10 ms, and a capacity of one second allows a burst of 100.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TokenBucket {
    capacity: Duration,
    full_at: Instant,
}

impl TokenBucket {
    /// A bucket that is full at `now`.
    pub fn full(capacity: Duration, now: Instant) -> Self {
        Self {
            capacity,
            full_at: now,
        }
    }

    /// Whether the bucket has refilled, and so equals a new one.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }

    /// Whether `cost` can be taken without a debt.
    pub fn has(&self, cost: Duration, now: Instant) -> bool {
        self.full_at.saturating_duration_since(now) + cost <= self.capacity
    }

    /// Takes `cost`, going into debt if there are too few tokens.
    pub fn take(&mut self, cost: Duration, now: Instant) {
        self.full_at = self.full_at.max(now) + cost;
    }

    /// Takes `cost`, or all that is left if that is less.
    pub fn take_up_to(&mut self, cost: Duration, now: Instant) {
        self.take(cost, now);
        self.full_at = self.full_at.min(now + self.capacity);
    }

    /// The time until the debt is paid.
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
    fn only_take_incurs_debt() {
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
