//! Checks that no acknowledged write is lost.
//!
//! Each write must appear in the witness with its value, at the acknowledged revision. The linearizability check covers
//! the rest of the response.

use super::witness::Witness;
use super::{Findings, Invariant};
use crate::history::{EventExt, History, Outcome, Request, Response, Revision};
use almadia_model::covers;

/// Checks every acknowledged write.
pub(super) fn check(history: &History, witness: &Witness, findings: &mut Findings) {
    for call in &history.calls {
        let Outcome::Done(answer) = &call.outcome else {
            continue;
        };
        if !is_there(&call.request, &answer.response, answer.revision, witness) {
            findings.add(Invariant::Durable, || {
                let told = witness.at(answer.revision);
                format!(
                    "{call:?} was acknowledged, but revision {} is {told:?}",
                    answer.revision
                )
            });
        }
    }
}

/// Returns whether every write that the response reports appears at its revision.
fn is_there(request: &Request, response: &Response, revision: Revision, witness: &Witness) -> bool {
    if !response.wrote() {
        return true;
    }
    let events = witness.at(revision).unwrap_or_default();
    match (request, response) {
        (Request::Put(put), _) => events.iter().any(|event| {
            let kv = event.changed();
            event.is_put() && kv.key == put.key && kv.value == put.value && kv.lease == put.lease
        }),
        (Request::DeleteRange(delete), Response::DeleteRange(response)) => {
            let gone = events.iter().filter(|event| {
                !event.is_put() && covers(&delete.key, &delete.range_end, &event.changed().key)
            });
            gone.count() as i64 >= response.deleted
        }
        (Request::Txn(txn), Response::Txn(response)) => {
            let list = match response.succeeded {
                true => &txn.success,
                false => &txn.failure,
            };
            let mut pairs = Request::operations(list).zip(Response::operations(&response.responses));
            pairs.all(|(request, response)| is_there(&request, &response, revision, witness))
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{delete_at, found, put, put_at};
    use crate::history::Event;

    #[test]
    fn detects_lost_and_altered_writes() {
        let lost = |call, changes: Vec<Vec<Event>>| {
            let history = History {
                calls: vec![call],
                ..History::default()
            };
            found(|findings| check(&history, &Witness::of(changes), findings))
        };
        let there = || vec![vec![put("a", "1", 2, 2, 1)]];
        assert_eq!(lost(put_at("a", "1", 1, 2, 2), there()), 0);
        assert_eq!(lost(put_at("a", "1", 1, 2, 2), vec![]), 1, "gone");
        assert_eq!(lost(put_at("a", "1", 1, 2, 3), there()), 1, "at another revision");
        assert_eq!(lost(put_at("a", "2", 1, 2, 2), there()), 1, "another value");
        assert_eq!(lost(delete_at("a", 1, 2, 2), there()), 1, "not deleted");
    }
}
