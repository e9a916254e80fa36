//! Tells a flood of cancelled requests (CVE-2023-44487) from the cancellations of an ordinary client.
//!
//! Only an *early* cancellation counts: one that comes before the response headers, and before the client has waited
//! for them. Each response also pays for one early cancellation, so a busy client may abandon half of its requests.

use std::time::Duration;
use tokio::time::Instant;

/// Minimum age at which a request is not cancelled early. Older ones are bounded by the number of requests in flight,
/// and counting them would make a stalled member disconnect its clients.
const WAITED_MIN: Duration = Duration::from_secs(1);

/// The same for a request with a deadline, which its client may have set to far less than a second.
const WAITED_WITH_DEADLINE_MIN: Duration = Duration::from_millis(20);

/// Maximum number of early cancellations that past responses pay for. Further responses earn nothing.
const CREDIT_MAX: u64 = 100_000;

/// Returns whether cancelling an unanswered request of this age counts towards the limits.
pub(super) fn is_early(age: Duration, has_deadline: bool) -> bool {
    age < if has_deadline {
        WAITED_WITH_DEADLINE_MIN
    } else {
        WAITED_MIN
    }
}

/// How an early cancellation is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CancellationCharge {
    /// An earlier response pays for it.
    Free,
    WithinLimit,
    OverLimit,
}

/// The early cancellations that one connection has left.
#[derive(Debug)]
pub(super) struct CancellationBudget {
    /// Number of responses whose credit has been used or has lapsed.
    spent_count: u64,
    bucket: CancellationBucket,
}

/// A token bucket that starts full.
#[derive(Debug)]
pub(super) struct CancellationBucket {
    left: f64,
    max: f64,
    per_second: f64,
    since: Instant,
}

impl CancellationBudget {
    pub(super) fn new(bucket: CancellationBucket) -> Self {
        Self {
            spent_count: 0,
            bucket,
        }
    }

    /// Charges an early cancellation to a connection that has had `response_count` responses.
    pub(super) fn charge(&mut self, response_count: u64, now: Instant) -> CancellationCharge {
        if self.spent_count < response_count {
            self.spent_count = self.spent_count.max(response_count.saturating_sub(CREDIT_MAX)) + 1;
            CancellationCharge::Free
        } else if self.bucket.take(now) {
            CancellationCharge::WithinLimit
        } else {
            CancellationCharge::OverLimit
        }
    }
}

impl CancellationBucket {
    /// Creates a bucket that allows `per_second` cancellations per second, plus a `burst`.
    pub(super) fn new(per_second: u32, burst: u32, now: Instant) -> Self {
        let max = f64::from(per_second) + f64::from(burst);
        Self {
            left: max,
            max,
            per_second: f64::from(per_second),
            since: now,
        }
    }

    /// Takes a token; returns false if the bucket is empty.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let grown = now.saturating_duration_since(self.since).as_secs_f64() * self.per_second;
        (self.left, self.since) = ((self.left + grown).min(self.max), now);
        let has_token = self.left >= 1.0;
        self.left -= f64::from(u8::from(has_token));
        has_token
    }
}

#[cfg(test)]
mod tests {
    use super::CancellationCharge::{Free, OverLimit, WithinLimit};
    use super::*;

    #[test]
    fn responses_pay_for_a_bounded_number_of_cancellations() {
        let now = Instant::now();
        let mut budget = CancellationBudget::new(CancellationBucket::new(1, 0, now));
        let charges = [2, 2, 2, 2, 3].map(|responses| budget.charge(responses, now));
        assert_eq!(charges, [Free, Free, WithinLimit, OverLimit, Free]);
        let free = (0..).take_while(|_| budget.charge(9 * CREDIT_MAX, now) == Free);
        assert_eq!(free.count() as u64, CREDIT_MAX);
    }

    #[test]
    fn expired_deadlines_are_not_early() {
        for (age_ms, has_deadline, expected) in [
            (1, true, true),
            (50, true, false),
            (50, false, true),
            (1000, false, false),
        ] {
            assert_eq!(is_early(Duration::from_millis(age_ms), has_deadline), expected);
        }
    }
}
