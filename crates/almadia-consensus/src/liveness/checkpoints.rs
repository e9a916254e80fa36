//! Tracks whether checkpoints succeed, and how long the applier has waited for one.

use super::health::HealthProblem;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Number of consecutive failures after which a member counts as unable to checkpoint.
const FAILURES_MIN: u32 = 2;

/// Minimum time between a failed checkpoint and its retry.
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct CheckpointMonitor(Mutex<CheckpointState>);

#[derive(Debug, Default)]
struct CheckpointState {
    /// The failure of the last checkpoint, and when to retry.
    failed: Option<(HealthProblem, Instant)>,
    failure_count: u32,
    last_duration: Duration,
    apply_waits_since: Option<Instant>,
}

impl CheckpointMonitor {
    /// Records a checkpoint. Returns true if the previous one had failed.
    pub(crate) fn succeeded(&self, duration: Duration) -> bool {
        let mut state = self.state();
        // A checkpoint right after another one has little to write, and says nothing about the disk.
        (state.failure_count, state.last_duration) = (0, duration.max(state.last_duration / 2));
        let had_failed = state.failed.take().is_some();
        // The wait during a failure must not count as a stall afterwards.
        state.apply_waits_since.take_if(|_| had_failed);
        had_failed
    }

    /// Records a failure. Returns true if the previous checkpoint had succeeded.
    pub(crate) fn failed(&self, problem: HealthProblem, duration: Duration) -> bool {
        let mut state = self.state();
        state.failure_count = state.failure_count.saturating_add(1);
        let retry_at = Instant::now() + RETRY_DELAY.max(duration).min(8 * RETRY_DELAY);
        state.failed.replace((problem, retry_at)).is_none()
    }

    /// When to retry, if the last checkpoint has failed.
    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.state().failed.map(|(_, at)| at)
    }

    /// Why checkpoints fail repeatedly, if they do.
    pub(crate) fn failure(&self) -> Option<HealthProblem> {
        let state = self.state();
        let (problem, _) = state.failed?;
        (state.failure_count >= FAILURES_MIN).then_some(problem)
    }

    pub(crate) fn last_duration(&self) -> Duration {
        self.state().last_duration
    }

    pub(crate) fn set_apply_waits(&self, waits: bool) {
        let mut state = self.state();
        state.apply_waits_since = waits.then(|| state.apply_waits_since.unwrap_or_else(Instant::now));
    }

    /// The time for which the next entry has been waiting for a checkpoint.
    pub(crate) fn apply_wait(&self) -> Option<Duration> {
        self.state().apply_waits_since.map(|since| since.elapsed())
    }

    fn state(&self) -> MutexGuard<'_, CheckpointState> {
        self.0.lock().expect("no panic while the state is locked")
    }
}
