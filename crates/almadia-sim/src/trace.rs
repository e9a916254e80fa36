//! Records a hash of all events in a run, and a human-readable timeline.

use crate::rng::mix;
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum number of timeline lines. Later lines are dropped.
const LINES_MAX: usize = 100_000;

/// The trace of one run. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    hash: u64,
    events: u64,
    lines: Vec<(u64, String)>,
    /// The full event list, kept only for comparing two runs.
    all: Option<Vec<Box<[u64]>>>,
}

impl Trace {
    /// Creates a trace that also keeps every event, for comparison with another trace.
    pub fn keeping_all() -> Self {
        let trace = Self::default();
        trace.lock().all = Some(Vec::new());
        trace
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no task panics while noting an event")
    }

    /// Mixes an event into the hash.
    pub fn note(&self, numbers: &[u64]) {
        let mut inner = self.lock();
        inner.events += 1;
        if let Some(all) = &mut inner.all {
            all.push(numbers.into());
        }
        for number in numbers {
            inner.hash = mix(inner.hash ^ number);
        }
    }

    /// Mixes an event into the hash and adds it to the timeline.
    pub fn tell(&self, at_ms: u64, text: String) {
        let sum = u64::from(crc32c::crc32c(text.as_bytes()));
        self.note(&[at_ms, sum]);
        let mut inner = self.lock();
        if inner.lines.len() < LINES_MAX {
            inner.lines.push((at_ms, text));
        }
    }

    /// Describes the first event in which two traces differ, or returns `None` if they are equal.
    pub fn parting(&self, other: &Self) -> Option<String> {
        let (one, other) = (self.lock().all.clone()?, other.lock().all.clone()?);
        let both = one.iter().zip(&other);
        let at = both.take_while(|(one, other)| one == other).count();
        (at < one.len().max(other.len()))
            .then(|| format!("event {at}: {:?}, and again {:?}", one.get(at), other.get(at)))
    }

    /// The hash over all events so far.
    pub fn hash(&self) -> u64 {
        self.lock().hash
    }

    /// The number of events.
    pub fn events(&self) -> u64 {
        self.lock().events
    }

    /// Returns the timeline as pairs of time in milliseconds and text.
    pub fn lines(&self) -> Vec<(u64, String)> {
        self.lock().lines.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_first_divergent_event() {
        let record = |numbers: &[u64]| {
            let trace = Trace::keeping_all();
            numbers.iter().for_each(|number| trace.note(&[*number]));
            trace
        };
        assert_eq!(record(&[1, 2]).parting(&record(&[1, 2])), None);
        let parting = record(&[1, 2, 3]).parting(&record(&[1, 4, 3]));
        assert_eq!(parting.unwrap(), "event 1: Some([2]), and again Some([4])");
        let parting = record(&[1]).parting(&record(&[1, 4]));
        assert_eq!(parting.unwrap(), "event 1: None, and again Some([4])");
    }

    #[test]
    fn hash_depends_on_event_order() {
        let hash = |order: [u64; 2]| {
            let trace = Trace::default();
            order.iter().for_each(|number| trace.note(&[*number]));
            trace.hash()
        };
        assert_eq!(hash([1, 2]), hash([1, 2]));
        assert_ne!(hash([1, 2]), hash([2, 1]));
    }
}
