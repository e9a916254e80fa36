//! Finds the cause of each revision that no response accounts for.
//!
//! The cause is a call with an unknown outcome, a lock, or an expired lease. One call explains at most one revision, so
//! this is a bipartite matching, which is solved with augmenting paths.

use super::execute::{execute, lock_key};
use super::linear::RevisionTimeline;
use super::witness::Witness;
use super::{Findings, Invariant};
use crate::history::{
    DeleteRangeRequest, Event, EventExt, History, Lease, LeaseRevokeRequest, Outcome, PutRequest, Request,
    Revision,
};
use almadia_model::Model;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The cause of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RevisionCause {
    /// The call with this index.
    Call(usize),
    /// A side effect of the lock, unlock or revoke call with this index, before its response or after it was abandoned.
    Within(usize),
    /// The expiry of a lease.
    LeaseEnd(Lease),
}

/// A candidate write, which a call may have performed at most once.
struct CandidateWrite {
    call: usize,
    deed: WriteEffect,
    invoked_us: u64,
    until_us: u64,
}

enum WriteEffect {
    /// Executes the request itself.
    Whole,
    /// Creates the client's key in a lock queue.
    Enter(Bytes, Lease),
    /// Deletes the client's key from a lock queue.
    Leave(Bytes),
}

/// Finds the cause of each remaining revision, and reports those that have none.
pub(super) fn rest(
    history: &History,
    witness: &Witness,
    model: &Model,
    timeline: &RevisionTimeline,
    writers: &mut BTreeMap<Revision, RevisionCause>,
    findings: &mut Findings,
) {
    let candidate_index = CandidateIndex::of(history);
    let mut wanting: Vec<UnexplainedRevision> = Vec::new();
    for (revision, events) in witness.iter() {
        if writers.contains_key(&revision) {
            continue;
        }
        let fitting = candidate_index.fitting(history, events, revision, model, timeline);
        match lease_that_ended(events, revision, model) {
            Some(lease) if fitting.is_empty() => {
                writers.insert(revision, RevisionCause::LeaseEnd(lease));
            }
            // Either a call or the expiry may be the cause, so nothing is inferred.
            Some(_) => {}
            None => wanting.push(UnexplainedRevision { revision, fitting }),
        }
    }
    for (wanting, candidate_write) in wanting.iter().zip(matching(&wanting, candidate_index.all.len())) {
        let Some(candidate_write) = candidate_write else {
            findings.add(Invariant::Linear, || {
                let events = witness.at(wanting.revision);
                format!("no call explains revision {}: {events:?}", wanting.revision)
            });
            continue;
        };
        let candidate_write = &candidate_index.all[candidate_write];
        let is_answered = matches!(history.calls[candidate_write.call].outcome, Outcome::Done(_));
        let writer = match candidate_write.deed {
            WriteEffect::Whole if !is_answered => RevisionCause::Call(candidate_write.call),
            _ => RevisionCause::Within(candidate_write.call),
        };
        writers.insert(wanting.revision, writer);
    }
}

/// A revision without a known cause.
struct UnexplainedRevision {
    revision: Revision,
    /// Candidates that could explain the revision, earliest first.
    fitting: Vec<usize>,
}

/// Returns the candidate matched to each revision.
fn matching(wanting: &[UnexplainedRevision], candidate_index: usize) -> Vec<Option<usize>> {
    // For each candidate, the index of the revision that it explains.
    let mut taken = vec![None; candidate_index];
    for place in 0..wanting.len() {
        // The augmenting path holds revisions, each with the next candidate to try.
        let mut seen = std::collections::BTreeSet::new();
        let mut path = vec![(place, 0)];
        while let Some((revision, next)) = path.last_mut() {
            let Some(candidate_write) = wanting[*revision].fitting.get(*next).copied() else {
                path.pop();
                continue;
            };
            *next += 1;
            if !seen.insert(candidate_write) {
                continue;
            }
            match taken[candidate_write] {
                Some(holder) => path.push((holder, 0)),
                None => {
                    // The candidate is unmatched, so every revision on the path takes the candidate it tried last.
                    for (revision, next) in &path {
                        taken[wanting[*revision].fitting[next - 1]] = Some(*revision);
                    }
                    break;
                }
            }
        }
    }
    let mut found = vec![None; wanting.len()];
    for (candidate_write, place) in taken.into_iter().enumerate() {
        if let Some(place) = place {
            found[place] = Some(candidate_write);
        }
    }
    found
}

/// All candidate writes, indexed by the keys and leases that they may affect.
struct CandidateIndex {
    all: Vec<CandidateWrite>,
    by_key: BTreeMap<Bytes, Vec<usize>>,
    by_lease: BTreeMap<Lease, Vec<usize>>,
    /// Candidates that delete a key range, directly or in a transaction.
    wide: Vec<usize>,
}

impl CandidateIndex {
    fn of(history: &History) -> CandidateIndex {
        let mut candidate_index = CandidateIndex {
            all: Vec::new(),
            by_key: BTreeMap::new(),
            by_lease: BTreeMap::new(),
            wide: Vec::new(),
        };
        let mut numbers: Vec<usize> = (0..history.calls.len()).collect();
        numbers.retain(|number| {
            let call = &history.calls[*number];
            let in_between = matches!(
                call.request,
                Request::Lock(_) | Request::Unlock(_) | Request::LeaseRevoke(_)
            );
            match call.outcome {
                Outcome::Unknown => call.request.may_write(),
                Outcome::Done(_) => in_between,
                // A client that gave up waiting for a lock has entered the queue and left it.
                Outcome::Refused(_) => matches!(call.request, Request::Lock(_)),
            }
        });
        numbers.sort_by_key(|number| history.calls[*number].invoked_us);
        for number in numbers {
            candidate_index.add(history, number);
        }
        candidate_index
    }

    fn add(&mut self, history: &History, number: usize) {
        let call = &history.calls[number];
        let answered_us = match call.outcome {
            Outcome::Done(_) => call.returned_us,
            Outcome::Refused(_) | Outcome::Unknown => u64::MAX,
        };
        let mut push = |deed, until_us| {
            self.all.push(CandidateWrite {
                call: number,
                deed,
                invoked_us: call.invoked_us,
                until_us,
            });
            self.all.len() - 1
        };
        match &call.request {
            Request::Lock(lock) => {
                let key = lock_key(&lock.name, lock.lease);
                let entered = push(WriteEffect::Enter(key.clone(), lock.lease), answered_us);
                let left = push(WriteEffect::Leave(key.clone()), u64::MAX);
                self.by_key.entry(key).or_default().extend([entered, left]);
            }
            Request::Unlock(unlock) => {
                let left = push(WriteEffect::Leave(unlock.key.clone()), answered_us);
                self.by_key.entry(unlock.key.clone()).or_default().push(left);
            }
            Request::LeaseRevoke(revoke) => {
                let whole = push(WriteEffect::Whole, answered_us);
                self.by_lease.entry(revoke.id).or_default().push(whole);
            }
            request => {
                let whole = push(WriteEffect::Whole, answered_us);
                self.touch(request, whole);
            }
        }
    }

    fn touch(&mut self, request: &Request, candidate_write: usize) {
        match request {
            Request::Put(put) => self
                .by_key
                .entry(put.key.clone())
                .or_default()
                .push(candidate_write),
            Request::DeleteRange(delete) if delete.range_end.is_empty() => {
                self.by_key
                    .entry(delete.key.clone())
                    .or_default()
                    .push(candidate_write);
            }
            Request::DeleteRange(_) => self.wide.push(candidate_write),
            Request::Txn(txn) => {
                let requests = Request::operations(&txn.success).chain(Request::operations(&txn.failure));
                requests.for_each(|request| self.touch(&request, candidate_write));
            }
            _ => {}
        }
    }

    /// Returns the candidates that would produce exactly these events at this revision, earliest first.
    fn fitting(
        &self,
        history: &History,
        events: &[Event],
        revision: Revision,
        model: &Model,
        timeline: &RevisionTimeline,
    ) -> Vec<usize> {
        let Some(first) = events.first() else {
            return Vec::new();
        };
        let key = &first.changed().key;
        let lease = model.get(key, revision - 1).map(|kv| kv.lease);
        let by_key = self.by_key.get(key).into_iter().flatten();
        let by_lease = lease
            .and_then(|lease| self.by_lease.get(&lease))
            .into_iter()
            .flatten();
        let mut fitting: Vec<usize> = by_key.chain(by_lease).chain(&self.wide).copied().collect();
        fitting.sort_unstable();
        fitting.dedup();
        fitting.retain(|candidate_write| {
            let candidate_write = &self.all[*candidate_write];
            let is_in_time = timeline.at(revision).is_none_or(|moment| {
                candidate_write.invoked_us <= moment.latest_us
                    && candidate_write.until_us >= moment.earliest_us
            });
            is_in_time && would_make(history, candidate_write, events, revision, model)
        });
        fitting
    }
}

fn would_make(
    history: &History,
    candidate_write: &CandidateWrite,
    events: &[Event],
    revision: Revision,
    model: &Model,
) -> bool {
    let request: Request = match &candidate_write.deed {
        WriteEffect::Whole => history.calls[candidate_write.call].request.clone(),
        WriteEffect::Enter(key, lease) => PutRequest {
            key: key.clone(),
            lease: *lease,
            ..PutRequest::default()
        }
        .into(),
        WriteEffect::Leave(key) => DeleteRangeRequest {
            key: key.clone(),
            ..DeleteRangeRequest::default()
        }
        .into(),
    };
    execute(&request, model, revision - 1).events == events
}

/// Returns the lease whose expiry would produce exactly these events.
fn lease_that_ended(events: &[Event], revision: Revision, model: &Model) -> Option<Lease> {
    let id = model.get(&events.first()?.changed().key, revision - 1)?.lease;
    let revoke = LeaseRevokeRequest { id }.into();
    let effect = execute(&revoke, model, revision - 1);
    (id != 0 && effect.events == events).then_some(id)
}
