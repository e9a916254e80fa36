//! Assigns each completed call to a revision and verifies its response against that state.
//!
//! Real-time order is not checked here.

use super::execute::execute;
use super::explain::RevisionCause;
use super::witness::{EMPTY_REVISION, Witness};
use super::{Findings, Invariant};
use crate::history::{Call, History, NormalizedResponse, Outcome, Request, Response, Revision, shown};
use almadia_model::Model;
use std::collections::BTreeMap;

/// A call's position in the linearization order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinearizationPoint {
    /// The call created this revision.
    Write(Revision),
    /// The call read this revision as the latest.
    Read(Revision),
    /// The call read this revision, which may have been stale.
    Stale(Revision),
    /// The call had no effect, or its position is unknown.
    Nowhere,
}

impl LinearizationPoint {
    /// Returns the revision at which the call took effect, if any.
    pub(super) fn revision(self) -> Option<Revision> {
        match self {
            LinearizationPoint::Write(revision)
            | LinearizationPoint::Read(revision)
            | LinearizationPoint::Stale(revision) => Some(revision),
            LinearizationPoint::Nowhere => None,
        }
    }

    /// Returns the time by which the call must have taken effect, which is unbounded without a response.
    pub(super) fn until_us(self, call: &Call) -> u64 {
        match call.outcome {
            Outcome::Done(_) => call.returned_us,
            Outcome::Refused(_) | Outcome::Unknown => u64::MAX,
        }
    }
}

/// Returns the position of every call, and adds the calls that created revisions to `writers`.
pub(super) fn all(
    history: &History,
    witness: &Witness,
    model: &Model,
    writers: &mut BTreeMap<Revision, RevisionCause>,
    findings: &mut Findings,
) -> Vec<LinearizationPoint> {
    let mut places = Vec::with_capacity(history.calls.len());
    for (number, call) in history.calls.iter().enumerate() {
        let Outcome::Done(answer) = &call.outcome else {
            places.push(LinearizationPoint::Nowhere);
            continue;
        };
        let place = match one(call, answer, witness, model) {
            Ok(place) => place,
            Err(trouble) => {
                findings.add(Invariant::Linear, || format!("{call:?}: {trouble}"));
                LinearizationPoint::Nowhere
            }
        };
        if let LinearizationPoint::Write(revision) = place
            && let Some(other) = writers.insert(revision, RevisionCause::Call(number))
        {
            findings.add(Invariant::Linear, || {
                format!("{call:?} was told revision {revision}, and so was {other:?}")
            });
        }
        places.push(place);
    }
    places
}

/// Returns the position of a completed call, or the reason why its response is invalid.
fn one(
    call: &Call,
    answer: &NormalizedResponse,
    witness: &Witness,
    model: &Model,
) -> Result<LinearizationPoint, String> {
    let revision = answer.revision;
    if revision < EMPTY_REVISION || revision > witness.last() {
        return Err(format!(
            "undecided: the witness ends at revision {}",
            witness.last()
        ));
    }
    match &call.request {
        Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) | Request::Range(_) => {
            carried_out(&call.request, answer, witness, model)
        }
        Request::LeaseRevoke(revoke) => match model.attached(revoke.id, revision).next() {
            Some(kv) => {
                let key = shown(&kv.key);
                Err(format!("{key} is still attached to it at revision {revision}"))
            }
            None => Ok(LinearizationPoint::Read(revision)),
        },
        Request::Unlock(unlock) => match model.get(&unlock.key, revision) {
            Some(kv) => Err(format!("still there at revision {revision}: {kv:?}")),
            None => Ok(LinearizationPoint::Read(revision)),
        },
        Request::Lock(lock) => {
            let held = match &answer.response {
                Response::Lock(locked) => model.get(&locked.key, revision),
                _ => None,
            };
            match held {
                Some(kv) if kv.lease == lock.lease => Ok(LinearizationPoint::Read(revision)),
                _ => Err(format!("no such key of this lease at revision {revision}")),
            }
        }
        Request::Compact(_) | Request::LeaseGrant(_) => Ok(LinearizationPoint::Read(revision)),
        // Served from the member's local state, or by the leader, which alone tracks lease TTLs.
        Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) => Ok(LinearizationPoint::Stale(revision)),
    }
}

fn carried_out(
    request: &Request,
    answer: &NormalizedResponse,
    witness: &Witness,
    model: &Model,
) -> Result<LinearizationPoint, String> {
    let revision = answer.revision;
    let wrote = answer.response.wrote();
    let effect = execute(request, model, if wrote { revision - 1 } else { revision });
    if effect.response.as_ref() != Some(&answer.response) {
        let expected = effect.response;
        return Err(format!("the state there would have answered {expected:?}"));
    }
    if !wrote {
        return match request {
            _ if !effect.events.is_empty() => Err("it would have written".to_owned()),
            Request::Range(range) if range.revision > revision => Err("read in the future".to_owned()),
            _ if is_serializable(request) => Ok(LinearizationPoint::Stale(revision)),
            _ => Ok(LinearizationPoint::Read(revision)),
        };
    }
    match witness.at(revision) {
        Some(events) if events == effect.events => Ok(LinearizationPoint::Write(revision)),
        told => Err(format!("the witness says {told:?}, not {:?}", effect.events)),
    }
}

/// Returns whether the request is a serializable read, or a transaction of only such reads.
fn is_serializable(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => {
            let mut all = Request::operations(&txn.success)
                .chain(Request::operations(&txn.failure))
                .peekable();
            all.peek().is_some() && all.all(|request| is_serializable(&request))
        }
        _ => false,
    }
}
