//! Checks the nine watch guarantees for every watcher against the witness.
//!
//! Unlike etcd's checks, which compare watchers with each other, these compare each watcher with the actual changes.
//! Delivery latency is not checked.

use super::execute::key_value;
use super::witness::Witness;
use super::{Findings, Invariant};
use crate::history::{
    Event, EventExt, FilterType, History, Request, Revision, Watch, WatchCreateRequest, WatchMessage,
};
use almadia_model::{Model, covers};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Checks every watcher.
pub(super) fn check(history: &History, witness: &Witness, model: &Model, findings: &mut Findings) {
    let asked = RequestedCompactions::of(history);
    for watch in &history.watches {
        let Some(first) = first_revision(watch) else {
            continue;
        };
        let mut sent = WatcherResponses {
            watch,
            first,
            findings,
        };
        sent.filter();
        sent.ordered();
        sent.unique();
        sent.atomic();
        sent.bookmarkable(witness);
        sent.resumable(witness);
        sent.reliable(witness);
        sent.is_create(model);
        sent.prev_kv(model, &asked);
    }
}

/// Returns the first revision that a watcher must receive, or `None` if its creation was never confirmed.
fn first_revision(watch: &Watch) -> Option<Revision> {
    if watch.request.start_revision > 0 {
        return Some(watch.request.start_revision);
    }
    let created = watch
        .responses
        .iter()
        .find(|received| received.response.created)?;
    Some(created.revision + 1)
}

/// Returns whether an event matches the watcher's range and filters, ignoring its revision.
fn wants(request: &WatchCreateRequest, event: &Event) -> bool {
    let filter = match event.is_put() {
        true => FilterType::Noput,
        false => FilterType::Nodelete,
    };
    let is_filtered = request.filters.contains(&filter.into());
    !is_filtered && covers(&request.key, &request.range_end, &event.changed().key)
}

/// The responses that one watcher received.
struct WatcherResponses<'a> {
    watch: &'a Watch,
    first: Revision,
    findings: &'a mut Findings,
}

impl<'a> WatcherResponses<'a> {
    fn add(&mut self, promise: Invariant, what: impl FnOnce() -> String) {
        let Watch {
            id, member, request, ..
        } = self.watch;
        self.findings.add(promise, || {
            format!("watcher {id} at member {member:?}, {request:?}: {}", what())
        });
    }

    /// Returns the responses that contain events, in order.
    fn batches(&self) -> impl Iterator<Item = &'a WatchMessage> + use<'a> {
        let received = self.watch.responses.iter();
        received.filter(|received| !received.response.events.is_empty())
    }

    fn events(&self) -> impl Iterator<Item = &'a Event> + use<'a> {
        self.batches().flat_map(|received| &received.response.events)
    }

    /// Returns the events that the watcher should receive for revisions `from..=to`.
    fn wanted(
        &self,
        witness: &'a Witness,
        from: Revision,
        to: Revision,
    ) -> impl Iterator<Item = &'a Event> + use<'a> {
        let request = &self.watch.request;
        let revisions = from.max(self.first)..=to;
        let events = revisions.flat_map(|revision| witness.at(revision).unwrap_or_default());
        events.filter(move |event| wants(request, event))
    }

    /// Checks that only matching events are delivered.
    fn filter(&mut self) {
        for event in self.events() {
            if !wants(&self.watch.request, event) || revision(event) < self.first {
                self.add(Invariant::WatchFilter, || {
                    format!("was sent {event:?}, which it did not ask for")
                });
            }
        }
    }

    /// Checks that event revisions never decrease.
    fn ordered(&mut self) {
        let mut newest = 0;
        for event in self.events() {
            if revision(event) < newest {
                self.add(Invariant::WatchOrdered, || {
                    format!("was sent {event:?} after revision {newest}")
                });
            }
            newest = newest.max(revision(event));
        }
    }

    /// Checks that no event is delivered twice.
    fn unique(&mut self) {
        let mut seen: BTreeSet<(Revision, &Bytes)> = BTreeSet::new();
        for event in self.events() {
            if !seen.insert((revision(event), &event.changed().key)) {
                self.add(Invariant::WatchUnique, || format!("was sent {event:?} twice"));
            }
        }
    }

    /// Checks that a revision is split across responses only if they are fragments.
    fn atomic(&mut self) {
        let mut finished = 0;
        for received in self.batches() {
            let events = &received.response.events;
            if events.first().map(revision) == Some(finished) {
                self.add(Invariant::WatchAtomic, || {
                    format!("was sent revision {finished} in two answers")
                });
            }
            finished = match received.response.fragment {
                true => 0,
                false => events.last().map_or(finished, revision),
            };
        }
    }

    /// Checks that a progress notification follows all events up to its revision.
    fn bookmarkable(&mut self, witness: &'a Witness) {
        let mut bookmark = 0;
        let mut sent = 0;
        for received in &self.watch.responses {
            if received.is_progress() {
                let progress = received.revision;
                if let Some(missing) = self.wanted(witness, sent + 1, progress).next() {
                    self.add(Invariant::WatchBookmarkable, || {
                        format!("was told of progress to {progress} without {missing:?}")
                    });
                }
                bookmark = bookmark.max(progress);
            }
            for event in &received.response.events {
                if revision(event) <= bookmark {
                    self.add(Invariant::WatchBookmarkable, || {
                        format!("was sent {event:?} after progress to {bookmark}")
                    });
                }
                sent = sent.max(revision(event));
            }
        }
    }

    /// Checks that delivery begins with the first matching event at or after the start revision.
    fn resumable(&mut self, witness: &'a Witness) {
        let Some(got) = self.events().next() else {
            return;
        };
        let wanted = self.wanted(witness, self.first, witness.last()).next();
        if wanted.is_none_or(|wanted| got.bare() != *wanted) {
            let first = self.first;
            self.add(Invariant::WatchResumable, || {
                format!("the first event from {first} on is {wanted:?}, but {got:?} was sent first")
            });
        }
    }

    /// Checks that the delivered events match the witness from the first to the last.
    fn reliable(&mut self, witness: &'a Witness) {
        let (Some(first), Some(last)) = (self.events().next(), self.events().last()) else {
            return;
        };
        if revision(last) > witness.last() {
            let end = witness.last();
            self.add(Invariant::WatchReliable, || {
                format!("undecided: {last:?}, but the witness ends at {end}")
            });
            return;
        }
        // The last revision may be incomplete only if it was fragmented.
        let mut wanted = self.wanted(witness, revision(first), revision(last));
        for event in self.events() {
            let expected = wanted.next();
            if expected.is_none_or(|expected| event.bare() != *expected) {
                self.add(Invariant::WatchReliable, || {
                    format!("was sent {event:?} instead of {expected:?}")
                });
                return;
            }
        }
        let last = self.batches().last();
        let is_cut = last.is_some_and(|received| received.response.fragment);
        if let Some(missing) = wanted.next()
            && !is_cut
        {
            self.add(Invariant::WatchReliable, || format!("was never sent {missing:?}"));
        }
    }

    /// Checks that a put event correctly reports whether it created the key.
    fn is_create(&mut self, model: &Model) {
        for event in self.events().filter(|event| event.is_put()) {
            let kv = event.changed();
            let told = kv.create_revision == kv.mod_revision;
            if told == model.get(&kv.key, kv.mod_revision - 1).is_some() {
                self.add(Invariant::WatchIsCreate, || {
                    format!("was sent {event:?}, created: {told}")
                });
            }
        }
    }

    /// Checks that `prev_kv` is correct and present only if requested. It may be missing after a compaction.
    fn prev_kv(&mut self, model: &Model, asked: &RequestedCompactions) {
        for received in self.batches() {
            for event in &received.response.events {
                let before = revision(event) - 1;
                let expected = model.get(&event.changed().key, before);
                let expected = expected.filter(|_| self.watch.request.prev_kv);
                let expected = expected.cloned().map(key_value);
                let is_right = match (&event.prev_kv, &expected) {
                    (None, Some(_)) => asked.may_have_forgotten(before, received.at_us),
                    (told, expected) => told == expected,
                };
                if !is_right {
                    self.add(Invariant::WatchPrevKv, || {
                        format!("was sent {event:?}, but before it was {expected:?}")
                    });
                }
            }
        }
    }
}

fn revision(event: &Event) -> Revision {
    event.changed().mod_revision
}

/// Invocation time and revision of each compaction request.
struct RequestedCompactions(Vec<(u64, Revision)>);

impl RequestedCompactions {
    fn of(history: &History) -> RequestedCompactions {
        let asked = history.calls.iter().filter_map(|call| match &call.request {
            Request::Compact(compact) => Some((call.invoked_us, compact.revision)),
            _ => None,
        });
        RequestedCompactions(asked.collect())
    }

    /// Returns whether `revision` may have been compacted by time `at_us`.
    fn may_have_forgotten(&self, revision: Revision, at_us: u64) -> bool {
        let mut asked = self.0.iter();
        asked.any(|(invoked_us, compacted)| *invoked_us <= at_us && revision < *compacted)
    }
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
