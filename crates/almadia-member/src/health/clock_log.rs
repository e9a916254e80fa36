//! Logs when this member's wall clock differs from the cluster clock.

use almadia_consensus::ClusterClock;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum tolerated offset. Synchronized clocks can differ by a second, and heartbeats add latency.
const OFFSET_MS_MAX: u64 = 2000;

/// Minimum duration of a clock offset before it is logged, because a single delayed heartbeat also causes one.
const OFFSET_DURATION_MIN: Duration = Duration::from_secs(3);

/// Interval between repeated warnings.
const REPEAT: Duration = Duration::from_secs(600);

/// The logging state of the current clock offset.
#[derive(Default)]
pub(super) struct ClockLog {
    differs_since: Option<Instant>,
    reported_at: Option<Instant>,
}

impl ClockLog {
    /// Logs changes in the clock offset since the last call.
    pub(super) fn observe(&mut self, clock: &ClusterClock) {
        let Some(offset_ms) = clock.offset_ms().filter(|ms| ms.unsigned_abs() > OFFSET_MS_MAX) else {
            if std::mem::take(self).reported_at.is_some() {
                tracing::info!("this member's clock agrees with the cluster clock again");
            }
            return;
        };
        let now = Instant::now();
        let is_brief = now - *self.differs_since.get_or_insert(now) < OFFSET_DURATION_MIN;
        if is_brief || self.reported_at.is_some_and(|at| now - at < REPEAT) {
            return;
        }
        self.reported_at = Some(now);
        if clock.is_slowed() && offset_ms < 0 {
            tracing::warn!(
                offset_ms,
                "the cluster clock is ahead of the members' clocks: they are behind, or were ahead earlier. The times of \
                 revisions advance at a reduced rate until the clocks have caught up"
            );
        } else {
            tracing::warn!(
                offset_ms,
                "this member's clock differs from the cluster clock, which gives revisions their time. Synchronize the \
                 clocks, for example with NTP"
            );
        }
    }
}
