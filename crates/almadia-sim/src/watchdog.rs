//! Exits the process and reports the seed when a run stalls.
//!
//! A run's own timeouts use simulated time, which does not advance while a task spins or deadlocks. The watchdog
//! therefore uses real time on a separate thread. It does not affect the simulation.

use crate::report::reproduction;
use crate::run::Plan;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Watchdog interval. Ticks are counted instead of elapsed time, so that a suspended process does not appear stalled.
const TICK: Duration = Duration::from_secs(1);

/// The process exits after this many ticks without progress.
const STALLED_TICKS_MAX: u32 = 120;

/// Minimum advance in simulated time that counts as progress, to detect very slow runs. It normally takes 0.2 s.
const PROGRESS_MS_MIN: u64 = 10_000;

/// Progress of the current run. A process executes only one run at a time.
static CURRENT: Mutex<Option<RunProgress>> = Mutex::new(None);

/// Starts the watchdog thread for all subsequent runs in this process.
pub fn start() {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(TICK);
            if let Some(message) = current().as_mut().and_then(RunProgress::tick) {
                eprintln!("{message}");
                std::process::exit(1);
            }
        }
    });
}

/// Calls `run`, which executes `plan`, under watchdog supervision.
pub(crate) fn watch<R>(plan: &Plan, run: impl FnOnce() -> R) -> R {
    *current() = Some(RunProgress::new(plan));
    let result = run();
    *current() = None;
    result
}

/// Records the simulated time of the current run.
pub(crate) fn note_time(now_ms: u64) {
    if let Some(progress) = current().as_mut() {
        progress.now_ms = now_ms;
    }
}

fn current() -> MutexGuard<'static, Option<RunProgress>> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

struct RunProgress {
    seed: u64,
    reproduction: String,
    now_ms: u64,
    /// The simulated time when `stalled_ticks` was reset.
    progressed_ms: u64,
    stalled_ticks: u32,
}

impl RunProgress {
    fn new(plan: &Plan) -> Self {
        Self {
            seed: plan.seed,
            reproduction: reproduction(plan),
            now_ms: 0,
            progressed_ms: 0,
            stalled_ticks: 0,
        }
    }

    /// Returns the failure message once the run has stalled.
    fn tick(&mut self) -> Option<String> {
        self.stalled_ticks += 1;
        if self.now_ms >= self.progressed_ms + PROGRESS_MS_MIN {
            (self.progressed_ms, self.stalled_ticks) = (self.now_ms, 0);
        }
        (self.stalled_ticks >= STALLED_TICKS_MAX).then(|| {
            format!(
                "seed {} FAILED: stalled at {} ms of simulated time for {:?}\n  {}",
                self.seed,
                self.now_ms,
                TICK * self.stalled_ticks,
                self.reproduction
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the watchdog's failure message, if any, given the simulated time at each tick.
    fn verdict(plan: &Plan, time_ms: impl Fn(u64) -> u64) -> Option<String> {
        let mut progress = RunProgress::new(plan);
        (1..1000).find_map(|tick| {
            progress.now_ms = time_ms(tick);
            progress.tick()
        })
    }

    #[test]
    fn reports_only_stalled_or_very_slow_runs() {
        let plan = Plan::draw(4, 320_000);
        assert_eq!(verdict(&plan, |tick| tick * 100), None);
        assert!(verdict(&plan, |tick| tick * 10).is_some());
        assert_eq!(
            verdict(&plan, |tick| tick.min(25) * 1000).unwrap(),
            "seed 4 FAILED: stalled at 25000 ms of simulated time for 120s\n  \
             reproduce with: cargo sim --seed 4 --seconds 320 --trace"
        );
    }

    #[test]
    fn lists_faults_if_seed_does_not_reproduce_plan() {
        let mut plan = Plan::draw(4, 320_000);
        plan.faults.truncate(1);
        let message = verdict(&plan, |_| 0).unwrap();
        assert!(message.ends_with(&plan.faults[0].to_string()), "{message}");
    }
}
