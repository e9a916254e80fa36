//! Provides rate limiting, retry backoff and log throttling.
//!
//! The types are plain values. They never read a clock, sleep or draw random numbers: the caller passes the time.

mod backoff;
mod log_throttle;
mod token_bucket;

pub use backoff::Backoff;
pub use log_throttle::LogThrottle;
pub use token_bucket::TokenBucket;
