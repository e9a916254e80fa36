//! Generates small histories and decides their linearizability by trying every order.
//!
//! Unlike the checker under test, it does not use revisions to order calls. Some histories are valid; the others have
//! injected errors.

use super::execute::{execute, model_of};
use super::witness::Witness;
use crate::history::compare::{CompareResult, TargetUnion};
use crate::history::request_op::Request::{RequestPut, RequestRange};
use crate::history::{
    Call, DeleteRangeRequest, Event, NormalizedResponse, Outcome, PutRequest, RangeRequest, Refusal, Request,
    Response, Revision, TxnRequest, comparing, operation, range_of,
};
use almadia_model::Model;
use bytes::Bytes;
use proptest::prelude::*;

/// A small history: its calls and the events of each revision.
#[derive(Clone, Debug)]
pub(super) struct SmallHistory {
    pub(super) calls: Vec<Call>,
    pub(super) changes: Vec<Vec<Event>>,
}

/// Returns whether some order of the calls respects real time and produces exactly the recorded responses and changes.
pub(super) fn is_linearizable(small: &SmallHistory) -> bool {
    let left = small.calls.iter().filter(|call| match call.outcome {
        Outcome::Done(_) => true,
        Outcome::Unknown => call.request.may_write(),
        Outcome::Refused(_) => false,
    });
    let model = model_of(&Witness::of(small.changes.clone()));
    search(small, &model, &left.collect::<Vec<_>>(), 1)
}

/// Returns whether the remaining calls have a valid order, starting at revision `newest`.
fn search(small: &SmallHistory, model: &Model, left: &[&Call], newest: Revision) -> bool {
    let needed = left
        .iter()
        .filter(|call| matches!(call.outcome, Outcome::Done(_)));
    let first_end = needed.clone().map(|call| call.returned_us).min();
    if needed.count() == 0 && newest as usize == small.changes.len() + 1 {
        return true;
    }
    left.iter().enumerate().any(|(place, call)| {
        let from = match &call.request {
            Request::Range(range) if range.revision > newest => return false,
            // A serializable read may be stale, so only its return time matters.
            Request::Range(range) if range.serializable => 0,
            _ => call.invoked_us,
        };
        if first_end.is_some_and(|end| from > end) {
            return false;
        }
        let effect = execute(&call.request, model, newest);
        let has_written = !effect.events.is_empty();
        let after = newest + i64::from(has_written);
        if has_written && small.changes.get(newest as usize - 1) != Some(&effect.events) {
            return false;
        }
        if let Outcome::Done(answer) = &call.outcome
            && (answer.revision != after || Some(&answer.response) != effect.response.as_ref())
        {
            return false;
        }
        let mut rest = left.to_vec();
        rest.remove(place);
        search(small, model, &rest, after)
    })
}

fn keys() -> impl Strategy<Value = Bytes> {
    prop_oneof!["a", "b"].prop_map(Bytes::from)
}

/// Generates reads of one key or of all keys.
fn ranges() -> impl Strategy<Value = RangeRequest> {
    prop_oneof![3 => keys().prop_map(|key| range_of(key, "")), 1 => Just(range_of("\0", "\0"))]
}

fn puts() -> impl Strategy<Value = PutRequest> {
    (keys(), "[xy]", any::<bool>()).prop_map(|(key, value, prev_kv)| PutRequest {
        key,
        value: value.into(),
        prev_kv,
        ..PutRequest::default()
    })
}

fn requests() -> impl Strategy<Value = Request> {
    let deletes = (ranges(), any::<bool>()).prop_map(|(range, prev_kv)| DeleteRangeRequest {
        key: range.key,
        range_end: range.range_end,
        prev_kv,
    });
    let reads = (ranges(), any::<bool>(), 0..3i64).prop_map(|(range, serializable, limit)| RangeRequest {
        serializable,
        limit: (limit - 1).max(0),
        ..range
    });
    let old = (ranges(), 1..4i64).prop_map(|(range, revision)| RangeRequest { revision, ..range });
    let txns = (keys(), 0..4i64, puts(), ranges()).prop_map(|(key, revision, put, read)| TxnRequest {
        compare: vec![comparing(
            key,
            CompareResult::Equal,
            TargetUnion::ModRevision(revision),
        )],
        success: vec![operation(RequestPut(put))],
        failure: vec![operation(RequestRange(read))],
    });
    prop_oneof![
        9 => puts().prop_map(Request::from),
        6 => deletes.prop_map(Request::from),
        9 => reads.prop_map(Request::from),
        4 => old.prop_map(Request::from),
        8 => txns.prop_map(Request::from),
    ]
}

/// The outcome to assign to a generated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GeneratedOutcome {
    Answered,
    UnknownDone,
    UnknownNotDone,
    Refused,
}

fn fates() -> impl Strategy<Value = GeneratedOutcome> {
    prop_oneof![
        6 => Just(GeneratedOutcome::Answered),
        2 => Just(GeneratedOutcome::UnknownDone),
        1 => Just(GeneratedOutcome::UnknownNotDone),
        1 => Just(GeneratedOutcome::Refused),
    ]
}

/// Generates histories of up to seven calls, with up to two injected errors.
pub(super) fn small_histories() -> impl Strategy<Value = SmallHistory> {
    let calls = prop::collection::vec((requests(), fates(), 0..35u64, 0..35u64), 1..8);
    let damages = prop::collection::vec((any::<prop::sample::Index>(), 0..7u8), 0..3);
    (calls, damages).prop_map(|(calls, damages)| {
        let mut small = made(calls);
        for (place, kind) in damages {
            let place = place.index(small.calls.len());
            damage(&mut small, place, kind);
        }
        small
    })
}

/// Executes the calls sequentially, 10 us apart. Each call's interval surrounds its execution time.
fn made(planned: Vec<(Request, GeneratedOutcome, u64, u64)>) -> SmallHistory {
    let mut small = SmallHistory {
        calls: vec![],
        changes: vec![],
    };
    for (number, (request, fate, before, after)) in planned.into_iter().enumerate() {
        let moment = 100 + 10 * number as u64;
        let mut outcome = match fate {
            GeneratedOutcome::Refused => Outcome::Refused(Refusal::Other("full".into())),
            _ => Outcome::Unknown,
        };
        let newest = 1 + small.changes.len() as Revision;
        let is_future = matches!(&request, Request::Range(range) if range.revision > newest);
        if is_future {
            outcome = Outcome::Refused(Refusal::FutureRevision);
        } else if matches!(fate, GeneratedOutcome::Answered | GeneratedOutcome::UnknownDone) {
            let model = model_of(&Witness::of(small.changes.clone()));
            let effect = execute(&request, &model, newest);
            if !effect.events.is_empty() {
                small.changes.push(effect.events);
            }
            if fate == GeneratedOutcome::Answered {
                outcome = Outcome::Done(NormalizedResponse {
                    revision: 1 + small.changes.len() as Revision,
                    response: effect.response.unwrap(),
                });
            }
        }
        small.calls.push(Call {
            client: number as u64,
            member: None,
            invoked_us: moment - before,
            returned_us: moment + after,
            request,
            outcome,
        });
    }
    small
}

fn damage(small: &mut SmallHistory, place: usize, kind: u8) {
    let call = &mut small.calls[place];
    match (kind, &mut call.outcome) {
        (0, Outcome::Done(answer)) => answer.revision += 1,
        (1, Outcome::Done(answer)) if answer.revision > 1 => answer.revision -= 1,
        (2, Outcome::Done(answer)) => match &mut answer.response {
            Response::Range(range) => drop(range.kvs.pop()),
            Response::Txn(txn) => txn.succeeded = !txn.succeeded,
            Response::Put(put) => put.prev_kv = None,
            Response::DeleteRange(delete) => delete.deleted += 1,
            _ => {}
        },
        (3, outcome) => *outcome = Outcome::Unknown,
        (4, outcome) => *outcome = Outcome::Refused(Refusal::Other("planted".into())),
        (5, _) => {
            call.invoked_us += 40;
            call.returned_us += 40;
        }
        _ => {
            call.invoked_us = call.invoked_us.saturating_sub(40);
            call.returned_us = call.returned_us.saturating_sub(40).max(call.invoked_us);
        }
    }
}
