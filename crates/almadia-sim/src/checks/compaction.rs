//! Checks the errors for compacted and future revisions.
//!
//! A revision is reported as compacted or future only if it is, and compacted revisions are no longer served. The
//! linearizability check covers the contents of responses.

use super::linear::Order;
use super::{Findings, Invariant};
use crate::history::{Call, History, Outcome, Refusal, Request, Revision};

/// Checks compactions, reads at a revision, and watchers that were cancelled.
pub(super) fn check(history: &History, order: &Order, findings: &mut Findings) {
    let compactions = CompactionTimeline::of(history);
    for call in &history.calls {
        let trouble = match &call.request {
            Request::Range(range) if range.revision > 0 => {
                let is_confirmed = !range.serializable;
                compactions.of_read(call, range.revision, is_confirmed, order)
            }
            Request::Compact(compact) => compactions.of_compaction(call, compact.revision, order),
            _ => None,
        };
        if let Some(trouble) = trouble {
            findings.add(Invariant::Compaction, || format!("{call:?}: {trouble}"));
        }
    }
    for watch in &history.watches {
        for received in &watch.responses {
            let compacted = received.response.compact_revision;
            if compacted > 0 && !compactions.was_asked(compacted, received.at_us) {
                findings.add(Invariant::Compaction, || {
                    format!(
                        "watcher {} was cancelled for compaction {compacted}, which no client asked for",
                        watch.id
                    )
                });
            }
        }
    }
}

struct CompactionRequest {
    revision: Revision,
    invoked_us: u64,
    /// Time of the acknowledgement, if any.
    done_us: Option<u64>,
}

/// Compactions that may have taken effect, sorted by time, with running maxima.
struct CompactionTimeline {
    /// Sorted by invocation time. `highest_asked` holds the running maximum revision.
    asked: Vec<CompactionRequest>,
    highest_asked: Vec<Revision>,
    /// Response time and running maximum revision, sorted by response time.
    done: Vec<(u64, Revision)>,
}

impl CompactionTimeline {
    fn of(history: &History) -> CompactionTimeline {
        let mut asked: Vec<CompactionRequest> = Vec::new();
        for call in &history.calls {
            let Request::Compact(compact) = &call.request else {
                continue;
            };
            let done_us = match call.outcome {
                Outcome::Refused(_) => continue,
                Outcome::Done(_) => Some(call.returned_us),
                Outcome::Unknown => None,
            };
            asked.push(CompactionRequest {
                revision: compact.revision,
                invoked_us: call.invoked_us,
                done_us,
            });
        }
        asked.sort_by_key(|asked| asked.invoked_us);
        let highest_asked = running_max(asked.iter().map(|asked| asked.revision));
        let mut done: Vec<(u64, Revision)> = asked
            .iter()
            .filter_map(|asked| Some((asked.done_us?, asked.revision)))
            .collect();
        done.sort_unstable();
        let highest_done = running_max(done.iter().map(|(_, revision)| *revision));
        for ((_, revision), highest) in done.iter_mut().zip(highest_done) {
            *revision = highest;
        }
        CompactionTimeline {
            asked,
            highest_asked,
            done,
        }
    }

    /// Returns an upper bound on the compacted revision at time `at_us`.
    fn possible(&self, at_us: u64) -> Revision {
        let count = self.asked.partition_point(|asked| asked.invoked_us <= at_us);
        self.highest_asked[..count].last().copied().unwrap_or(0)
    }

    /// Returns a lower bound on the compacted revision before time `before_us`.
    fn certain(&self, before_us: u64) -> Revision {
        let count = self.done.partition_point(|(done_us, _)| *done_us < before_us);
        self.done[..count].last().map_or(0, |(_, revision)| *revision)
    }

    fn was_asked(&self, revision: Revision, at_us: u64) -> bool {
        let count = self.asked.partition_point(|asked| asked.invoked_us <= at_us);
        self.asked[..count].iter().any(|asked| asked.revision == revision)
    }

    fn of_read(&self, call: &Call, revision: Revision, is_confirmed: bool, order: &Order) -> Option<String> {
        match &call.outcome {
            Outcome::Done(_) => {
                let compacted = self.certain(call.invoked_us);
                (is_confirmed && revision < compacted)
                    .then(|| format!("answered, though {compacted} had been compacted before"))
            }
            Outcome::Refused(Refusal::Compacted) => (revision >= self.possible(call.returned_us))
                .then(|| "called compacted, though no client had asked for that".to_owned()),
            Outcome::Refused(Refusal::FutureRevision) if is_confirmed => {
                wrongly_future(call, revision, order)
            }
            _ => None,
        }
    }

    fn of_compaction(&self, call: &Call, revision: Revision, order: &Order) -> Option<String> {
        match &call.outcome {
            Outcome::Done(answer) if revision > answer.revision => {
                Some("compacted a revision that was not there yet".to_owned())
            }
            Outcome::Done(_) => {
                let compacted = self.certain(call.invoked_us);
                (revision <= compacted).then(|| format!("done, though {compacted} had been compacted before"))
            }
            Outcome::Refused(Refusal::Compacted) => (revision > self.possible(call.returned_us))
                .then(|| "called compacted, though no client had asked for that".to_owned()),
            Outcome::Refused(Refusal::FutureRevision) => wrongly_future(call, revision, order),
            _ => None,
        }
    }
}

/// Reports a "future revision" error for a revision that a client had seen before the call.
fn wrongly_future(call: &Call, revision: Revision, order: &Order) -> Option<String> {
    (revision <= order.last && order.latest_us(revision) < call.invoked_us)
        .then(|| "called a future revision, though it had been seen before".to_owned())
}

fn running_max(values: impl Iterator<Item = Revision>) -> Vec<Revision> {
    let mut highest = 0;
    let raise = |value: Revision| {
        highest = highest.max(value);
        highest
    };
    values.map(raise).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{call, cancelled, compact, compact_at, found, read_at};

    #[track_caller]
    fn check_calls(calls: Vec<Call>, expected: usize) {
        let history = History {
            calls,
            ..History::default()
        };
        assert_eq!(
            found(|findings| check(&history, &Order::default(), findings)),
            expected
        );
    }

    fn refused(request: impl Into<Request>, invoked_us: u64, returned_us: u64, refusal: Refusal) -> Call {
        call(request, invoked_us, returned_us, Outcome::Refused(refusal))
    }

    #[test]
    fn accepts_valid_responses() {
        let read = |revision| read_at("a", revision, 5, 6, 9);
        check_calls(vec![compact_at(5, 1, 2, 9), read(5), read(6)], 0);
        check_calls(vec![compact_at(5, 1, 9, 9), read(4)], 0);
        let gone = refused(read(4).request, 5, 6, Refusal::Compacted);
        check_calls(vec![compact_at(5, 4, 8, 9), gone.clone()], 0);
        let unknown = call(compact(5), 1, 2, Outcome::Unknown);
        check_calls(vec![unknown, gone], 0);
        let twice = refused(compact(5), 5, 6, Refusal::Compacted);
        check_calls(vec![compact_at(5, 1, 2, 9), twice], 0);
    }

    #[test]
    fn detects_invalid_responses() {
        let read = |revision| read_at("a", revision, 5, 6, 9);
        check_calls(vec![compact_at(5, 1, 2, 9), read(4)], 1);
        let gone = |revision| refused(read(revision).request, 5, 6, Refusal::Compacted);
        check_calls(vec![gone(4)], 1);
        check_calls(vec![compact_at(5, 1, 2, 9), gone(5)], 1);
        check_calls(vec![compact_at(5, 7, 8, 9), gone(4)], 1);
        check_calls(vec![compact_at(5, 1, 2, 9), compact_at(4, 3, 4, 9)], 1);
        check_calls(vec![compact_at(10, 1, 2, 9)], 1);
    }

    #[test]
    fn detects_watch_cancellation_without_compaction() {
        let history = |compacted| History {
            calls: vec![compact_at(5, 1, 2, 9)],
            watches: vec![cancelled(compacted, 3)],
            ..History::default()
        };
        assert_eq!(
            found(|findings| check(&history(5), &Order::default(), findings)),
            0
        );
        assert_eq!(
            found(|findings| check(&history(6), &Order::default(), findings)),
            1
        );
    }
}
