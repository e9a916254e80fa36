//! Counts how often each of a limited number of events has occurred recently.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Older occurrences are forgotten. A throttled log message repeats within this time.
pub const RECENT_WINDOW: Duration = Duration::from_secs(60);

/// At the limit, a new event replaces the one that occurred least recently.
const EVENTS_MAX: usize = 128;

/// For each event, the start and the count of each second in which it occurred, oldest first.
#[derive(Debug)]
pub struct RecentCounts<K>(Mutex<BTreeMap<K, VecDeque<(Instant, u64)>>>);

/// The occurrences of one event within [`RECENT_WINDOW`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentCount {
    /// The number of occurrences.
    pub count: u64,
    /// The number of seconds that had one.
    pub seconds_count: u32,
    /// The time since the last of those seconds began.
    pub age: Duration,
}

impl<K> Default for RecentCounts<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Ord> RecentCounts<K> {
    /// Counts one occurrence.
    pub fn note(&self, event: K, now: Instant) {
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if events.len() == EVENTS_MAX && !events.contains_key(&event) {
            let oldest = events.iter().min_by_key(|(_, seconds)| seconds.back());
            let oldest = oldest.expect("the table is full").0.clone();
            events.remove(&oldest);
        }
        let seconds = events.entry(event).or_default();
        match seconds.back_mut() {
            Some((start, count)) if now - *start < Duration::from_secs(1) => *count += 1,
            _ => {
                seconds.retain(|(start, _)| now - *start < RECENT_WINDOW);
                seconds.push_back((now, 1));
            }
        }
    }

    /// Returns the events that have occurred within [`RECENT_WINDOW`].
    pub fn read(&self, now: Instant) -> Vec<(K, RecentCount)> {
        let events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = events.iter().filter_map(|(event, seconds)| {
            let recent = seconds.iter().filter(|(start, _)| now - *start < RECENT_WINDOW);
            let count = RecentCount {
                age: now - recent.clone().next_back()?.0,
                seconds_count: recent.clone().count() as u32,
                count: recent.map(|(_, count)| count).sum(),
            };
            Some((event.clone(), count))
        });
        counts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_occurrences_and_the_stalest_event_are_dropped() {
        let (counts, start) = (RecentCounts::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for ms in [0, 1000, 1999, 5000] {
            counts.note(7, at(ms));
        }
        let expected = RecentCount {
            count: 3,
            seconds_count: 2,
            age: Duration::from_secs(55),
        };
        assert_eq!(counts.read(at(60_000)), [(7, expected)]);
        assert_eq!(counts.read(at(65_000)), []);
        let others = Vec::from_iter((0..=EVENTS_MAX).filter(|event| *event != 7));
        others.iter().for_each(|event| counts.note(*event, at(6000)));
        assert!(counts.read(at(6000)).iter().map(|(event, _)| event).eq(&others));
    }
}
