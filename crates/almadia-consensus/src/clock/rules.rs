//! Derives the cluster's time from the voters' wall clocks and the log time.
//!
//! The log time never decreases, so an overestimate persists, whereas the next reading corrects an underestimate. The
//! rules therefore err on the early side. All values are in milliseconds; monotonic times have an arbitrary origin.

/// Maximum skew at which two wall clocks are considered to agree. Matches etcd's clock drift warning threshold.
pub(crate) const AGREEMENT_MS: u64 = 1000;

/// Clock rate while the log time is ahead of the wall clocks. Slewing closes the gap with little effect on durations.
const SLOWED_PERCENT: u64 = 90;

/// A sole voter accepts a forward clock step larger than this only if it persists for [`STEP_CONFIRMATION_MS`].
const STEP_MS_MAX: u64 = 30 * 24 * 3600 * 1000;
const STEP_CONFIRMATION_MS: u64 = 10 * 60 * 1000;

/// A cluster time paired with the corresponding reading of this member's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockAnchor {
    pub(crate) time_ms: u64,
    pub(crate) monotonic_ms: u64,
    /// The time is ahead of the wall clocks, and advances at [`SLOWED_PERCENT`].
    pub(crate) is_slowed: bool,
}

/// The inputs to one round of clock synchronization.
#[derive(Clone, Debug)]
pub(crate) struct ClockSyncRound {
    pub(crate) voters_count: usize,
    /// Current wall-clock readings of the responding voters, including the leader.
    pub(crate) readings: Vec<u64>,
    /// Whether the deadline for the voters' responses has passed.
    pub(crate) is_overdue: bool,
    /// The latest time in the log; 0 if it has none.
    pub(crate) log_time_ms: u64,
    /// The leader has applied all entries of earlier terms, so `log_time_ms` is up to date.
    pub(crate) is_log_applied: bool,
    pub(crate) monotonic_ms: u64,
}

/// The state that the leader keeps between two rounds.
#[derive(Debug, Default)]
pub(crate) struct ClockRules {
    /// Monotonic time at which a sole voter's clock was first seen to be too far ahead.
    step_since_ms: Option<u64>,
}

impl ClockAnchor {
    pub(crate) fn time_at(self, monotonic_ms: u64) -> u64 {
        let elapsed_ms = monotonic_ms.saturating_sub(self.monotonic_ms);
        let percent = if self.is_slowed { SLOWED_PERCENT } else { 100 };
        self.time_ms
            .saturating_add(elapsed_ms.saturating_mul(percent) / 100)
    }
}

impl ClockSyncRound {
    pub(crate) fn has_majority(&self) -> bool {
        self.readings.len() >= self.majority()
    }

    fn majority(&self) -> usize {
        self.voters_count / 2 + 1
    }

    /// Returns the median reading of a majority that agrees.
    fn agreed(&self) -> Option<u64> {
        let mut readings = self.readings.clone();
        readings.sort_unstable();
        let mut majorities = readings.windows(self.majority());
        let agreeing = majorities.find(|window| window[window.len() - 1] - window[0] <= AGREEMENT_MS)?;
        Some(agreeing[agreeing.len() / 2])
    }

    /// Returns the reading closest to `time_ms`, preferring the earlier on a tie.
    fn closest_to(&self, time_ms: u64) -> Option<u64> {
        let readings = self.readings.iter().copied();
        readings.min_by_key(|reading| (reading.abs_diff(time_ms), *reading))
    }
}

impl ClockRules {
    /// Returns the anchor after a round. An inconclusive round keeps `anchor`.
    pub(crate) fn next(
        &mut self,
        anchor: Option<ClockAnchor>,
        round: &ClockSyncRound,
    ) -> Option<ClockAnchor> {
        let anchored_ms = anchor.map_or(0, |anchor| anchor.time_at(round.monotonic_ms));
        let present_ms = anchored_ms.max(round.log_time_ms);
        // Do not guess the initial time while a voter that could break the tie may still respond.
        let is_complete = round.is_overdue || round.readings.len() == round.voters_count;
        let may_guess = anchor.is_some() || (is_complete && round.is_log_applied);
        let guess = || {
            round
                .closest_to(present_ms)
                .filter(|_| round.has_majority() && may_guess)
        };
        let Some(wall_ms) = round.agreed().or_else(guess) else {
            return anchor;
        };
        let is_step =
            anchor.is_some() && round.voters_count == 1 && wall_ms.saturating_sub(present_ms) > STEP_MS_MAX;
        self.step_since_ms = is_step.then(|| self.step_since_ms.unwrap_or(round.monotonic_ms));
        if let Some(since_ms) = self.step_since_ms
            && round.monotonic_ms - since_ms < STEP_CONFIRMATION_MS
        {
            return anchor;
        }
        let is_slowed = wall_ms < round.log_time_ms;
        // Replacing a slowed anchor in every round would lose a fraction of a millisecond each time.
        let kept = anchor.filter(|anchor| is_slowed && anchor.is_slowed && anchored_ms == present_ms);
        kept.or(Some(ClockAnchor {
            time_ms: if is_slowed { present_ms } else { wall_ms },
            monotonic_ms: round.monotonic_ms,
            is_slowed,
        }))
    }
}

#[cfg(test)]
mod tests;
