//! Keeps an idle member from waking more often than it must.
//!
//! A wake-up costs far more than the check that follows it. Periodic tasks therefore share one phase, and the only
//! member of a cluster runs without openraft's ticks.

use crate::consensus::Consensus;

use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

impl Consensus {
    /// An interval whose first tick is immediate, and whose later ones coincide with those of the other tasks.
    pub fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = tokio::time::interval_at(self.last_tick(period), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Sleeps until the next of those ticks, and so for at most `period`.
    pub fn next_tick(&self, period: Duration) -> Sleep {
        tokio::time::sleep_until(self.last_tick(period) + period)
    }

    fn last_tick(&self, period: Duration) -> Instant {
        let now = Instant::now();
        now - Duration::from_nanos(((now - self.started_at).as_nanos() % period.as_nanos()) as u64)
    }

    /// Stops openraft's ticks while this member leads alone: they only time heartbeats and elections.
    pub(crate) async fn pause_ticks_while_alone(self) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let leads_alone = {
                let metrics = metrics.borrow_and_update();
                let members = metrics.membership_config.nodes().map(|(id, _)| *id);
                metrics.state.is_leader() && members.eq([self.own.0])
            };
            self.raft.runtime_config().tick(!leads_alone);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
