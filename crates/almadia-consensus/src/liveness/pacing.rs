//! Delays campaigns until the election in progress has had time to finish.
//!
//! openraft starts a pre-vote round after a fixed, randomized timeout. On slow disks an election takes longer than
//! that, so each new term would cancel the previous one. A member therefore delays its pre-votes based on the measured
//! sync and round-trip times, backs off after each failed election, and rejects pre-votes just after it has voted.
//! A candidate needs no such estimate once all its vote requests have ended.
//!
//! With slow disks or links, the randomized timeouts also differ too little to prevent split votes. After a failed
//! election, a member that grants a pre-vote therefore waits for that candidate. If their pre-votes cross, the lower
//! member ID continues.
//!
//! Withholding or ignoring a pre-vote is always safe.

use crate::settings::Settings;
use almadia_command::planted::Mutant;
use almadia_command::{MemberId, Term};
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
    /// The time that another member needs to sync a vote and be heard, estimated at this member's last vote.
    vote_time: Duration,
    campaign_at: Option<Instant>,
    grant_at: Option<Instant>,
    is_suspended: bool,
    /// The lowest member that was granted a pre-vote since this member voted in an election that has no winner.
    rival: Option<MemberId>,
    election: Option<Election>,
}

/// The election in which this member has voted last.
#[derive(Debug)]
struct Election {
    term: Term,
    /// The time for a winner to be heard, and the backoff.
    delay: Duration,
    open_requests: usize,
    /// The time at which the last of this member's vote requests ended, if none is open.
    ended_at: Option<Instant>,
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
    pub(crate) fn voted(&self, term: Term, sync_time: Duration, round_trip: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        let backoff = self.backoff_step * state.elections.min(BACKOFF_STEPS_MAX);
        state.elections = state.elections.saturating_add(1);
        state.rival = None;
        // The other voters need about as long for their syncs.
        state.vote_time = sync_time.min(SYNC_TIME_MAX) + 2 * round_trip;
        state.campaign_at = Some(now + state.vote_time + backoff);
        // By then the candidate has this vote, and its first heartbeat is here if it won.
        state.grant_at = Some(now + round_trip + self.heartbeat_interval);
        state.election = Some(Election {
            term,
            delay: 2 * round_trip + backoff,
            open_requests: 0,
            ended_at: None,
        });
    }

    /// Waits for the response to a vote request of `term`. A voter responds only after it has synced its vote, also one
    /// for another candidate, so the last response ends the wait for the voters' disks. A failed request counts too, or
    /// one member that is down would restore that wait.
    pub(crate) async fn await_vote<T>(&self, term: Term, response: impl Future<Output = T>) -> T {
        self.update_election(term, |election| {
            election.open_requests += 1;
            election.ended_at = None;
        });
        let response = response.await;
        self.update_election(term, |election| {
            election.open_requests = election.open_requests.saturating_sub(1);
            election.ended_at = (election.open_requests == 0).then(Instant::now);
        });
        response
    }

    fn update_election(&self, term: Term, update: impl FnOnce(&mut Election)) {
        if let Some(election) = self
            .state()
            .election
            .as_mut()
            .filter(|election| election.term == term)
        {
            update(election);
        }
    }

    /// Records that a leader was elected, and waits two more heartbeats before campaigning, because earlier ones may
    /// have been skipped while this member was blocked on its disk.
    pub(crate) fn leader_established(&self) {
        *self.state() = PacingState {
            campaign_at: Some(Instant::now() + 2 * self.heartbeat_interval),
            ..PacingState::default()
        };
    }

    /// Gives `candidate` time to request votes. Its further pre-votes add no delay, because it may be unable to win.
    pub(crate) fn granted_pre_vote(&self, candidate: MemberId) {
        let mut state = self.state();
        if state.elections > 0 && state.rival.is_none_or(|rival| candidate < rival) {
            state.rival = Some(candidate);
            state.campaign_at = state.campaign_at.max(Some(Instant::now() + state.vote_time));
        }
    }

    /// Waits for the response to a pre-vote request of `own`. Returns `None` if a lower member was granted a pre-vote
    /// meanwhile. Only the first such grant after a vote counts, so a rival that cannot win costs one round.
    pub(crate) async fn unless_crossed<T>(
        &self,
        own: MemberId,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let has_yielded = || self.state().rival.is_some_and(|rival| rival < own);
        let had_yielded = has_yielded();
        let response = response.await;
        (had_yielded || !has_yielded()).then_some(response)
    }

    /// Sets whether this member neither sends nor grants pre-votes. A new leader ends that too.
    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.state().is_suspended = is_suspended && !Mutant::ElectionCancelsClaim.is_planted();
    }

    pub(crate) fn may_campaign(&self) -> bool {
        let state = self.state();
        let election = state.election.as_ref().filter(|_| state.rival.is_none());
        let lost_at = election.and_then(|election| Some(election.ended_at? + election.delay));
        !state.is_suspended
            && (has_passed(state.campaign_at) || lost_at.is_some_and(|at| at <= Instant::now()))
    }

    pub(crate) fn may_grant_pre_vote(&self) -> bool {
        let state = self.state();
        !state.is_suspended && has_passed(state.grant_at)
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
            Term(1),
            Duration::from_millis(sync_ms),
            Duration::from_millis(round_trip_ms),
        );
        while !pacing.may_campaign() {
            tokio::time::sleep(Duration::from_millis(10)).await;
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

    #[tokio::test]
    async fn round_yields_to_a_lower_member_once_per_failed_election() {
        let pacing = CampaignPacing::new(Settings::default());
        let yields_to = async |rival| {
            let response = async { pacing.granted_pre_vote(MemberId(rival)) };
            pacing.unless_crossed(MemberId(5), response).await.is_none()
        };
        assert!(!yields_to(4).await, "no election has failed");
        for _ in 0..2 {
            pacing.voted(Term(1), Duration::ZERO, Duration::ZERO);
            for (rival, expected) in [(6, false), (4, true), (6, false), (4, false), (3, false)] {
                assert_eq!(yields_to(rival).await, expected, "rival {rival}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn candidate_is_awaited_once_per_failed_election() {
        let pacing = CampaignPacing::new(Settings::default());
        delay_ms(&pacing, 1000, 0).await;
        for expected in [false, false, true] {
            pacing.granted_pre_vote(MemberId(4));
            assert_eq!(pacing.may_campaign(), expected);
            tokio::time::advance(Duration::from_millis(500)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn candidate_waits_for_slow_disks_only_until_its_requests_end() {
        let after = |ms| tokio::time::sleep(Duration::from_millis(ms));
        for (term, slowest_ms, expected_ms) in
            [(1, 100, 200), (1, 2000, 2100), (1, 9000, 3100), (0, 100, 3100)]
        {
            let pacing = CampaignPacing::new(Settings::default());
            let (delay_ms, (), ()) = tokio::join!(
                biased;
                delay_ms(&pacing, 3000, 50),
                pacing.await_vote(Term(term), async {}),
                pacing.await_vote(Term(term), after(slowest_ms)),
            );
            assert_eq!(delay_ms, expected_ms, "term {term}, {slowest_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn candidate_that_has_lost_still_waits_for_a_rival() {
        let pacing = CampaignPacing::new(Settings::default());
        pacing.voted(Term(1), Duration::from_secs(3), Duration::ZERO);
        pacing.await_vote(Term(1), async {}).await;
        assert!(pacing.may_campaign());
        pacing.granted_pre_vote(MemberId(4));
        assert!(!pacing.may_campaign());
    }

    #[tokio::test(start_paused = true)]
    async fn delay_tracks_sync_time_and_round_trip_but_not_outages() {
        for (sync_ms, round_trip_ms, expected_ms) in [(1000, 0, 1000), (0, 300, 600), (60_000, 0, 3000)] {
            let pacing = CampaignPacing::new(Settings::default());
            assert_eq!(delay_ms(&pacing, sync_ms, round_trip_ms).await, expected_ms);
        }
    }
}
