//! Compacts old revisions while clients write.

use std::time::Instant;

use super::{DisturbanceDriver, DisturbanceResult, DisturbanceRun};
use almadia_client::error::CommandError;

/// Compacts all old revisions.
pub struct Compaction {
    revisions: u64,
}

impl Compaction {
    /// Creates a disturbance that compacts `revisions` revisions, plus those that clients write before it starts.
    pub fn new(revisions: u64) -> Self {
        Self { revisions }
    }
}

impl DisturbanceDriver for Compaction {
    fn prepare(&mut self, course: &DisturbanceRun<'_>) -> Result<(), CommandError> {
        course.write_history(self.revisions)
    }

    fn disturb(&mut self, course: &DisturbanceRun<'_>) -> Result<DisturbanceResult, CommandError> {
        let until = Instant::now() + course.done_max;
        let compacted = async {
            let revision = course.target.revision().await?;
            course.target.compact(revision, course.done_max).await
        };
        match course.foreground.block_on(compacted) {
            Ok(()) => Ok(DisturbanceResult::now()),
            Err(_) if Instant::now() >= until => Ok(DisturbanceResult::given_up()),
            Err(error) => Err(error),
        }
    }
}
