//! Runs a lagging watcher that catches up on history while clients write.

use std::time::{Duration, Instant};

use super::{DisturbanceDriver, DisturbanceResult, DisturbanceRun};
use crate::watchers::{self, ExpectedEvents, SharedWatchState, WatchOptions};
use crate::workload::{KEY_PREFIX, KEY_PREFIX_END};
use almadia_client::error::CommandError;

/// Polling interval for the watcher's progress.
const LOOK: Duration = Duration::from_millis(2);

/// Watches from an old revision until it has caught up.
pub struct SlowWatcher {
    behind: u64,
    start_revision: u64,
}

impl SlowWatcher {
    /// Creates a watcher that lags by `behind` revisions, plus those that clients write before it starts.
    pub fn new(behind: u64) -> Self {
        let start_revision = 0;
        Self {
            behind,
            start_revision,
        }
    }
}

impl DisturbanceDriver for SlowWatcher {
    fn prepare(&mut self, course: &DisturbanceRun<'_>) -> Result<(), CommandError> {
        self.start_revision = course.foreground.block_on(course.target.revision())? + 1;
        course.write_history(self.behind)
    }

    fn disturb(&mut self, course: &DisturbanceRun<'_>) -> Result<DisturbanceResult, CommandError> {
        let newest = course.foreground.block_on(course.target.revision())?;
        let watching = WatchOptions {
            watchers: 1,
            per_stream: 1,
            ranges: vec![(KEY_PREFIX, KEY_PREFIX_END)],
            start_revision: self.start_revision,
            as_kubernetes: false,
        };
        let board = SharedWatchState::default();
        let (token, places) = (course.target.token(), &course.places[..1]);
        std::thread::scope(|scope| {
            let listening =
                scope.spawn(|| watchers::run(&watching, token, places, course.spec.stamps_from, &board));
            let until = Instant::now() + course.done_max;
            while board.reached() < newest && !board.is_broken() && Instant::now() < until {
                std::thread::sleep(LOOK);
            }
            let is_given_up = board.reached() < newest && !board.is_broken();
            let mut done = if is_given_up {
                DisturbanceResult::given_up()
            } else {
                DisturbanceResult::now()
            };
            let expected = match is_given_up {
                true => ExpectedEvents::Nothing,
                false => ExpectedEvents::UpTo(newest),
            };
            board.expected.set(expected).expect("set nowhere else");
            let events = listening
                .join()
                .map_err(|_| CommandError::failed("the watcher panicked"))?;
            done.failures = events.failures;
            Ok(done)
        })
    }
}
