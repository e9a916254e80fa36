//! Delays campaigns until the election in progress has had time to finish.
//!
//! openraft starts a pre-vote round after a fixed, randomized timeout. On slow disks an election takes longer than
//! that, so each new term would cancel the previous one. A member therefore delays its pre-votes based on the measured
//! sync and round-trip times, backs off after each failed election, and rejects pre-votes just after it has voted.
//! Withholding a pre-vote is always safe.

use crate::settings::Settings;
use almadia_command::planted::Mutant;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Cap on the measured sync time. A longer sync was an outage and does not predict the next one.
const SYNC_TIME_MAX: Duration = Duration::from_secs(3);

/// The delay stops growing after this many failed elections in a row.
const BACKOFF_STEPS_MAX: u32 = 4;

/// The earliest times at which this member sends and grants pre-votes.
#[derive(Debug)]
pub(crate) struct CampaignPacing {
    heartbeat_interval: Duration,
    backoff_step: Duration,
    state: Mutex<PacingState>,
}

#[derive(Debug, Default)]
struct PacingState {
    /// Number of terms in which this member has voted since it last had a leader.
    elections: u32,
    campaign_at: Option<Instant>,
    grant_at: Option<Instant>,
}

impl CampaignPacing {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(settings.heartbeat_ms),
            backoff_step: Duration::from_millis(settings.election_min_ms),
            state: Mutex::default(),
        }
    }

    /// Records that this member has synced a vote for a candidate, which may be itself.
    pub(crate) fn voted(&self, sync_time: Duration, round_trip: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        let backoff = self.backoff_step * state.elections.min(BACKOFF_STEPS_MAX);
        state.elections = state.elections.saturating_add(1);
        // The other voters need about as long for their syncs.
        state.campaign_at = Some(now + sync_time.min(SYNC_TIME_MAX) + 2 * round_trip + backoff);
        // By then the candidate has this vote, and its first heartbeat is here if it won.
        state.grant_at = Some(now + round_trip + self.heartbeat_interval);
    }

    /// Records that a leader was elected, and waits two more heartbeats before campaigning, because earlier ones may
    /// have been skipped while this member was blocked on its disk.
    pub(crate) fn leader_established(&self) {
        *self.state() = PacingState {
            campaign_at: Some(Instant::now() + 2 * self.heartbeat_interval),
            ..PacingState::default()
        };
    }

    pub(crate) fn may_campaign(&self) -> bool {
        has_passed(self.state().campaign_at)
    }

    pub(crate) fn may_grant_pre_vote(&self) -> bool {
        has_passed(self.state().grant_at)
    }

    fn state(&self) -> MutexGuard<'_, PacingState> {
        self.state.lock().expect("no panic while the state is locked")
    }
}

fn has_passed(time: Option<Instant>) -> bool {
    time.is_none_or(|time| time <= Instant::now()) || Mutant::CampaignsNotPaced.is_planted()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn delay_ms(pacing: &CampaignPacing, sync_ms: u64, round_trip_ms: u64) -> u128 {
        let voted_at = Instant::now();
        pacing.voted(
            Duration::from_millis(sync_ms),
            Duration::from_millis(round_trip_ms),
        );
        while !pacing.may_campaign() {
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        voted_at.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn delay_grows_with_failed_elections_until_leader_is_elected() {
        let pacing = CampaignPacing::new(Settings::default());
        for expected_ms in [0, 300, 600, 900, 1200, 1200] {
            assert_eq!(delay_ms(&pacing, 0, 0).await, expected_ms);
        }
        pacing.leader_established();
        assert_eq!(delay_ms(&pacing, 0, 0).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn delay_tracks_sync_time_and_round_trip_but_not_outages() {
        for (sync_ms, round_trip_ms, expected_ms) in [(1000, 0, 1000), (0, 300, 600), (60_000, 0, 3000)] {
            let pacing = CampaignPacing::new(Settings::default());
            assert_eq!(delay_ms(&pacing, sync_ms, round_trip_ms).await, expected_ms);
        }
    }
}
