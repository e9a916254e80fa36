//! Provides rate limiting, retry backoff and log throttling.
//!
//! The types are plain values. They never read a clock, sleep or draw random numbers: the caller passes the time.

mod backoff;
mod log_throttle;
mod recent_counts;
mod token_bucket;

pub use backoff::Backoff;
pub use log_throttle::LogThrottle;
pub use token_bucket::TokenBucket;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::recent_counts::{RECENT_WINDOW, RecentCount, RecentCounts};
}
