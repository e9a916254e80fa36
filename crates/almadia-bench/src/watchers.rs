//! Watches all changes and checks that each arrives once and in order.
//!
//! Latency is measured from a put's scheduled time, stored in its value, until its event is read. Watchers never write.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::engine::load::{Load, Window};
use super::engine::subscription::{self, Subscriber};
use super::message::{self, Event};
use super::revision_digest::RevisionDigest;
use super::workload::STAMP_BYTES;
use almadia_client::global::Address;

/// Maximum time to wait for events after the last write is acknowledged.
const LATE_MAX: Duration = Duration::from_secs(10);
/// Time to wait for unexpected events after all expected ones have arrived.
const SURPLUS: Duration = Duration::from_millis(50);

/// A half-open key range.
pub type KeyRange = (&'static [u8], &'static [u8]);

/// The configuration of a benchmark's watchers.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// The number of watchers.
    pub watchers: usize,
    /// Number of watches per stream.
    pub per_stream: usize,
    /// The key ranges, which are assigned to watchers round-robin.
    pub ranges: Vec<KeyRange>,
    /// The first revision to receive, or 0 for only future changes. It and all later revisions must exist.
    pub start_revision: u64,
    /// Use kube-apiserver's options: the previous pair of each change, and progress notifications.
    pub as_kubernetes: bool,
}

/// The events that the watchers must have received by the end of the run.
#[derive(Clone, Debug)]
pub enum ExpectedEvents {
    /// A digest of the acknowledged writes to each range, and the number of writes with an unknown outcome.
    Written(Vec<RevisionDigest>, u64),
    /// All events up to this revision.
    UpTo(u64),
    /// No further events are checked.
    Nothing,
}

/// The state shared by watchers and writers.
#[derive(Debug, Default)]
pub struct SharedWatchState {
    /// The measurement window.
    pub window: OnceLock<Window>,
    /// Set when all writes have ended.
    pub expected: OnceLock<ExpectedEvents>,
    created: AtomicUsize,
    reached: AtomicU64,
    is_broken: AtomicBool,
}

impl SharedWatchState {
    /// The number of watches that the server has created.
    pub fn created(&self) -> usize {
        self.created.load(Ordering::Acquire)
    }

    /// The newest revision that a watcher has received.
    pub fn reached(&self) -> u64 {
        self.reached.load(Ordering::Acquire)
    }

    /// Whether a watch ended unexpectedly.
    pub fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Acquire)
    }
}

/// Watches over `connections` until the events that `board` expects have arrived. The result counts events within the
/// window as operations, and missing or incorrect events as failures. Timestamps in values are relative to
/// `stamps_from`.
pub fn run(
    watching: &WatchOptions,
    token: Option<&str>,
    connections: &[Address],
    stamps_from: Instant,
    board: &SharedWatchState,
) -> Load {
    let streams = watching.watchers.div_ceil(watching.per_stream);
    let mut watchers = Watchers::new(watching, stamps_from, board);
    subscription::run_as(token, connections, streams, message::WATCH, &mut watchers);
    watchers.verdict()
}

#[derive(Clone, Debug, Default)]
struct Watcher {
    digest: RevisionDigest,
    last: u64,
}

struct Watchers<'a> {
    watching: &'a WatchOptions,
    stamps_from: Instant,
    board: &'a SharedWatchState,
    each: Vec<Watcher>,
    /// The IDs of each stream's watches, in the order of their creation.
    ids: Vec<Vec<u64>>,
    is_ended: Vec<bool>,
    load: Load,
    over_since: Option<Instant>,
    complete_since: Option<Instant>,
}

impl<'a> Watchers<'a> {
    fn new(watching: &'a WatchOptions, stamps_from: Instant, board: &'a SharedWatchState) -> Self {
        assert!(watching.per_stream > 0 && !watching.ranges.is_empty());
        let streams = watching.watchers.div_ceil(watching.per_stream);
        Self {
            watching,
            stamps_from,
            board,
            each: vec![Watcher::default(); watching.watchers],
            ids: vec![Vec::new(); streams],
            is_ended: vec![false; streams],
            load: Load::empty(),
            over_since: None,
            complete_since: None,
        }
    }

    /// The watcher with this ID on this stream.
    fn find(&self, stream: usize, id: u64) -> Option<usize> {
        let place = match &self.ids[stream][..] {
            [only] if *only == id => 0,
            ids => ids.iter().position(|known| *known == id)?,
        };
        Some(stream * self.watching.per_stream + place)
    }

    fn created(&mut self, stream: usize, id: u64) {
        let first = stream * self.watching.per_stream;
        let asked = self.watching.per_stream.min(self.watching.watchers - first);
        if self.ids[stream].len() < asked && !self.ids[stream].contains(&id) {
            self.ids[stream].push(id);
            self.board.created.fetch_add(1, Ordering::Release);
        } else {
            self.load.note_failure("an unrequested watch was created", 1);
        }
    }

    fn event(&mut self, at: usize, event: Event<'_>, now: Instant) {
        let watcher = &mut self.each[at];
        let is_first = watcher.last == 0;
        if event.revision <= watcher.last {
            self.load
                .note_failure("events were duplicated or out of order", 1);
            return;
        }
        // With a start revision, every revision after it must exist.
        let start = self.watching.start_revision;
        let due = if is_first { start } else { watcher.last + 1 };
        if start > 0 && event.revision != due {
            let gap = event.revision.abs_diff(due);
            self.load.note_failure("events are missing", gap);
        }
        watcher.last = event.revision;
        watcher.digest.add(event.revision);
        let Some(window) = self.board.window.get() else {
            return;
        };
        if now >= window.from && window.until.is_none_or(|until| now < until) {
            self.load.operations += 1;
        }
        if let Some(stamp) = event.value.first_chunk::<STAMP_BYTES>() {
            let due = self.stamps_from + Duration::from_nanos(u64::from_le_bytes(*stamp));
            if due >= window.from {
                let late_ns = now.saturating_duration_since(due).as_nanos() as u64;
                self.load.latencies_ns.saturating_record(late_ns);
            }
        }
    }

    /// Whether every watcher has received all expected events.
    fn is_complete(&self, expected: &ExpectedEvents) -> bool {
        let ranges = self.watching.ranges.len();
        self.each.iter().enumerate().all(|(at, watcher)| match expected {
            ExpectedEvents::Written(written, _) => watcher.digest.count >= written[at % ranges].count,
            ExpectedEvents::UpTo(revision) => watcher.last >= *revision,
            ExpectedEvents::Nothing => true,
        })
    }

    /// Compares the received events with the expected ones.
    fn verdict(mut self) -> Load {
        let Some(expected) = self.board.expected.get() else {
            return self.load;
        };
        let mut wrong: BTreeMap<&str, u64> = BTreeMap::new();
        for (at, watcher) in self.each.iter().enumerate() {
            let (reason, count) = match expected {
                ExpectedEvents::Written(written, uncertain) => {
                    compare(watcher.digest, written[at % written.len()], *uncertain)
                }
                ExpectedEvents::UpTo(revision) => {
                    ("events are missing", revision.saturating_sub(watcher.last))
                }
                ExpectedEvents::Nothing => ("", 0),
            };
            *wrong.entry(reason).or_default() += count;
        }
        for (reason, count) in wrong {
            self.load.note_failure(reason, count);
        }
        self.load
    }
}

/// Returns the kind and number of errors in a watcher's events.
fn compare(delivered: RevisionDigest, written: RevisionDigest, uncertain: u64) -> (&'static str, u64) {
    if delivered.count < written.count {
        ("events are missing", written.count - delivered.count)
    } else if delivered.count > written.count + uncertain {
        let surplus = delivered.count - written.count - uncertain;
        ("received events for which there was no write", surplus)
    } else if uncertain == 0 && delivered != written {
        ("the watchers received different revisions than were written", 1)
    } else {
        ("", 0)
    }
}

impl Subscriber for Watchers<'_> {
    fn open(&mut self, stream: usize) -> Vec<Vec<u8>> {
        let first = stream * self.watching.per_stream;
        let until = (first + self.watching.per_stream).min(self.watching.watchers);
        let create = |at: usize| {
            let (key, end) = self.watching.ranges[at % self.watching.ranges.len()];
            let mut request = Vec::new();
            message::watch(
                &mut request,
                &message::Watch {
                    key,
                    end,
                    start_revision: self.watching.start_revision,
                    progress_notify: self.watching.as_kubernetes,
                    prev_kv: self.watching.as_kubernetes,
                },
            );
            request
        };
        (first..until).map(create).collect()
    }

    fn message(&mut self, stream: usize, message: &[u8], now: Instant) {
        let answer = message::watch_answer(message);
        if answer.is_canceled {
            let mut reason = String::from_utf8_lossy(answer.cancel_reason).into_owned();
            if answer.compact_revision > 0 {
                reason += " (history was compacted)";
            }
            self.ended(stream, &format!("canceled: {reason}"));
            return;
        }
        if answer.is_created {
            self.created(stream, answer.watch_id);
        }
        let Some(at) = self.find(stream, answer.watch_id) else {
            // A notification for all watches of the stream has an ID that none of them has.
            let events = message::events(message).count() as u64;
            self.load.note_failure("events for an unknown watch", events);
            return;
        };
        for event in message::events(message) {
            self.event(at, event, now);
        }
        self.board
            .reached
            .fetch_max(self.each[at].last, Ordering::Release);
    }

    fn ended(&mut self, stream: usize, reason: &str) {
        if !std::mem::replace(&mut self.is_ended[stream], true) {
            self.load
                .note_failure(&format!("watch stream ended: {reason}"), 1);
            self.board.is_broken.store(true, Ordering::Release);
        }
    }

    fn is_over(&mut self, now: Instant) -> bool {
        let Some(expected) = self.board.expected.get() else {
            return false;
        };
        let over_since = *self.over_since.get_or_insert(now);
        if self.is_complete(expected) {
            let complete_since = *self.complete_since.get_or_insert(now);
            return matches!(expected, ExpectedEvents::Nothing) || now - complete_since >= SURPLUS;
        }
        self.board.is_broken() || now - over_since >= LATE_MAX
    }
}

#[cfg(test)]
#[path = "watchers_tests.rs"]
mod tests;
