//! Minimizes the wake-ups of an idle member.
//!
//! A wake-up costs far more than the check that follows it. Periodic timers are therefore aligned, and openraft's ticks
//! are disabled in a single-member cluster.

use crate::leader_state::RaftStatus;
use crate::state_machine::Raft;
use almadia_command::MemberId;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

/// Aligns periodic timers to a common origin.
#[derive(Clone, Copy)]
pub(crate) struct Ticker {
    started_at: Instant,
}

impl Ticker {
    pub(crate) fn new() -> Self {
        Self {
            started_at: Instant::now(),
        }
    }

    pub(crate) fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = tokio::time::interval_at(self.last_tick(period), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    pub(crate) fn next_tick(&self, period: Duration) -> Sleep {
        tokio::time::sleep_until(self.last_tick(period) + period)
    }

    fn last_tick(&self, period: Duration) -> Instant {
        let now = Instant::now();
        now - Duration::from_nanos(((now - self.started_at).as_nanos() % period.as_nanos()) as u64)
    }
}

/// Disables openraft's ticks while the leader is the only member, because they only drive heartbeats.
pub(crate) async fn pause_ticks_while_alone(
    raft: Raft,
    own: MemberId,
    mut status: watch::Receiver<RaftStatus>,
) {
    let metrics = raft.server_metrics();
    loop {
        let leads_alone = {
            let metrics = metrics.borrow_watched();
            let members = metrics.membership_config.nodes().map(|(id, _)| *id);
            metrics.state.is_leader() && members.eq([own.0])
        };
        raft.runtime_config().tick(!leads_alone);
        if status.changed().await.is_err() {
            return;
        }
    }
}
