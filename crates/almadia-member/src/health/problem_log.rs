//! Logs each health problem once, even if it flaps.

use almadia_consensus::{Health, HealthProblem};
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a problem must be absent before it is considered cleared. This suppresses flapping when the member,
/// or the majority that it is compared with, is close to a threshold.
const CLEARED_AFTER: Duration = Duration::from_secs(30);

/// The problems that were logged and have not cleared, each with the time at which it was last observed.
#[derive(Default)]
pub(super) struct ProblemLog(Vec<(HealthProblem, Instant)>);

#[derive(Debug, PartialEq, Eq)]
enum HealthChange {
    Unhealthy(HealthProblem),
    Healthy,
}

impl ProblemLog {
    /// Logs the problems that have appeared or cleared since the last call.
    pub(super) fn observe(&mut self, health: &Health) {
        match self.update(health.problem, Instant::now()) {
            Some(HealthChange::Unhealthy(problem)) => tracing::error!(
                problem = problem.name(),
                unsynced_ms = health.unsynced_age.as_millis() as u64,
                ready = health.is_ready(),
                "member is unhealthy: {problem}. Healthy members are preferred as leader until the cause is fixed; no restart is needed"
            ),
            Some(HealthChange::Healthy) => tracing::info!("member health problem cleared"),
            None => {}
        }
    }

    fn update(&mut self, problem: Option<HealthProblem>, now: Instant) -> Option<HealthChange> {
        let was_healthy = self.0.is_empty();
        let is_logged = self.0.iter().any(|(logged, _)| Some(*logged) == problem);
        self.0
            .retain(|(logged, at)| Some(*logged) != problem && now - *at < CLEARED_AFTER);
        self.0.extend(problem.map(|problem| (problem, now)));
        match problem {
            Some(problem) => (!is_logged).then_some(HealthChange::Unhealthy(problem)),
            None => (!was_healthy && self.0.is_empty()).then_some(HealthChange::Healthy),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use HealthChange::{Healthy, Unhealthy};
    use HealthProblem::{DiskStalled, LowOnMemory};

    #[tokio::test(start_paused = true)]
    async fn flapping_problem_is_logged_once() {
        let (mut log, started_at) = (ProblemLog::default(), Instant::now());
        let steps = [
            (0, None, None),
            (1, Some(LowOnMemory), Some(Unhealthy(LowOnMemory))),
            (2, None, None),
            (20, Some(LowOnMemory), None),
            (21, Some(DiskStalled), Some(Unhealthy(DiskStalled))),
            (40, Some(LowOnMemory), None),
            (69, None, None),
            (70, None, Some(Healthy)),
            (71, None, None),
            (72, Some(LowOnMemory), Some(Unhealthy(LowOnMemory))),
        ];
        for (second, problem, expected) in steps {
            let now = started_at + Duration::from_secs(second);
            assert_eq!(log.update(problem, now), expected, "at {second} s");
        }
    }
}
