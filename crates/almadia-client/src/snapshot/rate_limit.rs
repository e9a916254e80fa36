//! Limits the rate at which a snapshot is downloaded.

use std::str::FromStr;
use std::time::Duration;

use almadia_pacing::TokenBucket;
use tokio::time::{Instant, sleep_until};

/// Minimum rate. A lower one is most likely missing its unit.
const BYTES_PER_SECOND_MIN: u64 = 1024 * 1024;

/// Maximum burst after a stall, expressed as transfer time at the configured rate.
const BURST_MAX: Duration = Duration::from_millis(20);

/// The maximum rate of a transfer, such as `20MiB` or `20MiB/s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MaxRate {
    bytes_per_second: u64,
}

impl FromStr for MaxRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let bytes_per_second = crate::parse::size(text.strip_suffix("/s").unwrap_or(&text))?;
        if bytes_per_second < BYTES_PER_SECOND_MIN {
            return Err("expected at least 1MiB per second, for example 20MiB; omit the flag for no limit");
        }
        Ok(Self { bytes_per_second })
    }
}

/// Throttles the reader of a stream. Flow control propagates the backpressure to the sender.
pub(super) struct RateLimiter {
    max_rate: Option<MaxRate>,
    bucket: TokenBucket,
}

impl RateLimiter {
    pub(super) fn new(max_rate: Option<MaxRate>) -> Self {
        let now = Instant::now();
        let mut bucket = TokenBucket::full(BURST_MAX, now);
        // A transfer starts without a burst.
        bucket.take(BURST_MAX, now);
        Self { max_rate, bucket }
    }

    /// Accounts for received bytes, and waits until more may be read.
    pub(super) async fn consume(&mut self, bytes: usize) {
        let Some(rate) = self.max_rate else { return };
        let (cost, now) = (bytes as f64 / rate.bytes_per_second as f64, Instant::now());
        self.bucket.take(Duration::from_secs_f64(cost), now);
        let debt = self.bucket.debt(now);
        if !debt.is_zero() {
            sleep_until(now + debt).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rate_with_optional_suffix() {
        for text in ["20MiB", "20Mi", " 20 mib/S\r", "20971520"] {
            assert_eq!(
                text.parse::<MaxRate>().unwrap().bytes_per_second,
                20 << 20,
                "{text}"
            );
        }
        for text in ["", "0", "20", "-1MiB", "20MiB/h", "20Mbit/s"] {
            assert!(text.parse::<MaxRate>().is_err(), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rate_is_enforced_after_stall() {
        for (rate, expected_ms) in [(None, 0..1), ("100MiB".parse().ok(), 975..1005)] {
            let mut limiter = RateLimiter::new(rate);
            for stall in [0, 60] {
                tokio::time::sleep(Duration::from_secs(stall)).await;
                let started_at = Instant::now();
                for _ in 0..3200 {
                    limiter.consume(32 * 1024).await;
                }
                assert!(expected_ms.contains(&started_at.elapsed().as_millis()));
            }
        }
    }
}
