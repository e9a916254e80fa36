//! Rate-limits writes per prefix with token buckets, using timestamps from the caller.

use crate::request_error::RequestError;
use almadia_command::Priority;
use almadia_pacing::TokenBucket;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The bucket capacity, expressed as time at the configured rate.
const BURST: Duration = Duration::from_secs(1);

/// Bucket count at which full buckets are dropped. It exceeds the number of quotas, so only deleted quotas can reach
/// it.
const BUCKETS_MAX: usize = 16 * 1024;

/// The number of writes that a command makes to one rate-limited prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RateCharge<'a> {
    pub(super) prefix: &'a Bytes,
    pub(super) writes_per_second: u64,
    pub(super) writes: u64,
}

/// The token buckets of all prefixes. A missing bucket is treated as full.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    buckets: BTreeMap<Bytes, PrefixBuckets>,
}

#[derive(Clone, Copy, Debug)]
struct PrefixBuckets {
    writes_per_second: u64,
    all: TokenBucket,
    /// The bucket that counts only high-priority writes. It never has fewer tokens than `all`.
    high_priority: TokenBucket,
}

impl RateLimiter {
    /// Charges all prefixes if each has at least one token, and otherwise none. A large transaction may overdraw.
    ///
    /// High-priority writes compete only with each other, but also drain the shared bucket to enforce the total rate.
    pub(super) fn take(
        &mut self,
        charges: &[RateCharge<'_>],
        priority: Priority,
        now: Instant,
    ) -> Result<(), RequestError> {
        let has_token = |charge: &RateCharge<'_>| {
            let bucket = self.bucket(charge, now);
            let tokens = match priority {
                Priority::High => bucket.high_priority,
                _ => bucket.all,
            };
            charge.writes_per_second > 0 && tokens.has(time_of(1, charge), now)
        };
        let exceeded = charges.iter().filter(|charge| !has_token(charge));
        if let Some(charge) = exceeded.min_by_key(|charge| charge.writes_per_second) {
            return Err(RequestError::RateLimited {
                prefix: charge.prefix.clone(),
                writes_per_second: charge.writes_per_second,
            });
        }
        if self.buckets.len() >= BUCKETS_MAX {
            self.buckets.retain(|_, bucket| !bucket.all.is_full(now));
        }
        for charge in charges {
            let (mut bucket, cost) = (self.bucket(charge, now), time_of(charge.writes, charge));
            bucket.all.take(cost, now);
            if priority == Priority::High {
                bucket.high_priority.take(cost, now);
            }
            self.buckets.insert(charge.prefix.clone(), bucket);
        }
        Ok(())
    }

    /// Returns the prefix's bucket, or a full one if its rate has changed.
    fn bucket(&self, charge: &RateCharge<'_>, now: Instant) -> PrefixBuckets {
        let bucket = self.buckets.get(charge.prefix);
        let bucket = bucket.filter(|bucket| bucket.writes_per_second == charge.writes_per_second);
        bucket.copied().unwrap_or(PrefixBuckets {
            writes_per_second: charge.writes_per_second,
            all: TokenBucket::full(BURST, now),
            high_priority: TokenBucket::full(BURST, now),
        })
    }
}

fn time_of(writes: u64, charge: &RateCharge<'_>) -> Duration {
    Duration::from_nanos(writes.saturating_mul(1_000_000_000) / charge.writes_per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    static OUTER: Bytes = Bytes::from_static(b"/a/");
    static INNER: Bytes = Bytes::from_static(b"/a/b/");

    fn charge(prefix: &Bytes, writes_per_second: u64, writes: u64) -> RateCharge<'_> {
        RateCharge {
            prefix,
            writes_per_second,
            writes,
        }
    }

    fn admitted(limiter: &mut RateLimiter, charges: &[RateCharge<'_>], now: Instant) -> usize {
        (0..1000)
            .filter(|_| limiter.take(charges, Priority::Normal, now).is_ok())
            .count()
    }

    #[test]
    fn allows_one_second_burst_then_enforces_rate() {
        let (mut limiter, start) = (RateLimiter::default(), Instant::now());
        let mut at = |ms, rate| {
            let now = start + Duration::from_millis(ms);
            admitted(&mut limiter, &[charge(&OUTER, rate, 1)], now)
        };
        assert_eq!([at(0, 100), at(100, 100), at(60_000, 100)], [100, 10, 100]);
        assert_eq!([at(60_000, 3), at(60_000, 0), at(60_000, u64::MAX)], [3, 0, 1000]);
    }

    #[test]
    fn high_priority_writes_get_tokens_first() {
        // The writes in a flood's transaction, the heartbeats a second, and how many of those pass.
        for (flood_writes, heartbeats, expected) in [(1, 2, 2), (50, 2, 2), (1, 30, 10)] {
            let (mut limiter, start, mut total) = (RateLimiter::default(), Instant::now(), 0);
            for now in (0..100).map(|seconds| start + Duration::from_secs(seconds)) {
                let flood = admitted(&mut limiter, &[charge(&OUTER, 10, flood_writes)], now);
                let passed = (0..heartbeats).filter(|_| {
                    limiter
                        .take(&[charge(&OUTER, 10, 1)], Priority::High, now)
                        .is_ok()
                });
                assert_eq!(passed.count(), expected);
                total += flood as u64 * flood_writes + expected as u64;
            }
            assert!((1000..=1010 + flood_writes).contains(&total), "{total}");
        }
    }

    #[test]
    fn rejected_write_consumes_no_tokens() {
        let (mut limiter, now) = (RateLimiter::default(), Instant::now());
        let both = [charge(&OUTER, 10, 1), charge(&INNER, 2, 1)];
        assert_eq!(admitted(&mut limiter, &both, now), 2);
        assert_eq!(admitted(&mut limiter, &both[..1], now), 8);
    }

    #[test]
    fn txn_larger_than_burst_is_admitted_with_debt() {
        let (mut limiter, now) = (RateLimiter::default(), Instant::now());
        let large = [charge(&OUTER, 10, 50)];
        let counts =
            [0, 4, 5].map(|seconds| admitted(&mut limiter, &large, now + Duration::from_secs(seconds)));
        assert_eq!(counts, [1, 0, 1]);
    }
}
