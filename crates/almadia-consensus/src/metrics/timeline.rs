//! Records when the log reached each index, for diagnosing slow requests.

use almadia_command::LogIndex;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Maximum number of samples. Few are needed, because there is one per batch of entries and a slow request looks up its
/// entry immediately.
const SAMPLES_MAX: usize = 1024;

/// Recent times at which entries reached a stage, such as persisted or committed.
#[derive(Debug, Default)]
pub struct IndexTimeline(Mutex<VecDeque<(LogIndex, Instant)>>);

impl IndexTimeline {
    fn samples(&self) -> MutexGuard<'_, VecDeque<(LogIndex, Instant)>> {
        self.0.lock().expect("no panic while the samples are locked")
    }

    /// Records that all entries up to and including `upto` reached the stage at `at`.
    pub fn note(&self, upto: LogIndex, at: Instant) {
        let mut samples = self.samples();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((upto, at));
    }

    /// Returns when an entry reached the stage, or `None` if that is unknown or was evicted.
    pub fn find(&self, index: LogIndex) -> Option<Instant> {
        let samples = self.samples();
        // Search from the newest sample, because the log may have been truncated and rewritten.
        let mut since = samples.iter().rev().take_while(|(upto, _)| *upto >= index);
        let found = since.by_ref().last().map(|(_, at)| *at);
        let is_first_kept = samples.front().is_some_and(|(upto, _)| *upto >= index);
        found.filter(|_| !(is_first_kept && samples.len() == SAMPLES_MAX))
    }

    /// The last sample.
    pub fn last(&self) -> Option<(LogIndex, Instant)> {
        self.samples().back().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn find_returns_first_sample_covering_index() {
        let samples = IndexTimeline::default();
        assert_eq!((samples.find(LogIndex(1)), samples.last()), (None, None));
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        for (upto, ms) in [(3, 1), (5, 2), (9, 3)] {
            samples.note(LogIndex(upto), after(ms));
        }
        let found = |index| samples.find(LogIndex(index));
        assert_eq!(
            [found(1), found(3), found(4), found(9), found(10)],
            [
                Some(after(1)),
                Some(after(1)),
                Some(after(2)),
                Some(after(3)),
                None
            ]
        );
        // The log is truncated after index 4 and continues.
        samples.note(LogIndex(4), after(4));
        samples.note(LogIndex(6), after(5));
        assert_eq!([found(5), found(6)], [Some(after(5)), Some(after(5))]);
    }

    #[test]
    fn find_returns_none_for_evicted_samples() {
        let samples = IndexTimeline::default();
        let start = Instant::now();
        for upto in 1..=SAMPLES_MAX as u64 + 10 {
            samples.note(LogIndex(upto), start + Duration::from_millis(upto));
        }
        assert_eq!(samples.find(LogIndex(5)), None);
        assert_eq!(
            samples.find(LogIndex(20)),
            Some(start + Duration::from_millis(20))
        );
    }
}
