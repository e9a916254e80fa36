//! Defines the limits of the rules. Tests compare them with the alerts and runbooks.

use std::time::Duration;

/// A request that takes longer is a symptom.
pub const SLOW_REQUEST: Duration = Duration::from_secs(1);
pub(crate) const SLOW_SYNC_MS: u64 = 100;
/// A write can wait for two syncs.
pub(crate) const SLOW_SYNC_WAIT_MS: u64 = 2 * SLOW_SYNC_MS;
pub(crate) const STALLED_SYNC_MS: u64 = 30_000;
pub(crate) const SLOW_ROUND_TRIP_MS: u64 = 50;
pub(crate) const CLOCK_SKEW_SECONDS: f64 = 1.0;
pub(crate) const BEHIND_SECONDS: f64 = 5.0;
/// For leaders that do not report the time.
pub(crate) const LAG_ENTRIES: f64 = 5000.0;
pub(crate) const ELECTION_COUNT: usize = 4;
pub(crate) const ELECTION_WINDOW_MINUTES: u64 = 15;
pub(crate) const INDEX_SHARE: f64 = 0.75;
pub(crate) const PREFIX_QUOTA_SHARE: f64 = 0.8;
pub(crate) const BACKUP_AGE_SECONDS: f64 = 36.0 * 3600.0;
pub(crate) const BACKUP_LAG_SECONDS: f64 = 60.0;
pub(crate) const CERTIFICATE_DAYS: f64 = 14.0;

// No alert covers the following.

/// Within the window of elections. A member's first demotion may only be the result of its restart.
pub(crate) const DEMOTION_COUNT: usize = 3;
pub(crate) const LIMIT_SHARE: f64 = 0.8;
/// Half of the proposal queue.
pub(crate) const QUEUED_PROPOSALS: f64 = 2500.0;
pub(crate) const HEAVY_WRITES_PER_SECOND: f64 = 1000.0;
pub(crate) const HEAVY_BYTES_PER_SECOND: f64 = 10.0 * 1024.0 * 1024.0;
pub(crate) const LARGE_RESPONSE_BYTES: f64 = 16.0 * 1024.0 * 1024.0;
/// A password check takes about 50 ms of a core.
pub(crate) const HEAVY_LOGINS_PER_SECOND: f64 = 5.0;
/// Connections, streams or watches. An API server needs a few hundred.
pub(crate) const HOARDED_COUNT: u64 = 5000;
/// The metric is accurate to 1000 revisions.
pub(crate) const WATCHER_LAG_REVISIONS: f64 = 5000.0;
