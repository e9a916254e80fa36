//! Tests the linearizability checker with valid, invalid and random histories.
//!
//! It must accept valid histories, detect each injected violation, and agree with brute force on small random ones.

use super::*;
use crate::checks::brute_force;
use crate::checks::execute::model_of;
use crate::checks::sample::{
    call, delete_at, delete_request, deleted, done, get_at, kv, list, put, put_at, put_request,
    range_response, revoke, sees,
};
use crate::history::{
    DeleteRangeRequest, Event, KeyValue, LockRequest, LockResponse, NormalizedResponse, Outcome, PutRequest,
    PutResponse, RangeRequest, Refusal, Request, UnlockRequest, UnlockResponse, range_of,
};

/// Returns sample changes: key `a` is put at revisions 2 and 3 and deleted at 4, and `b` is put at 5.
fn story() -> Vec<Vec<Event>> {
    vec![
        vec![put("a", "1", 2, 2, 1)],
        vec![put("a", "2", 2, 3, 2)],
        vec![deleted("a", 4)],
        vec![put("b", "1", 5, 5, 1)],
    ]
}

/// Returns the sequential calls, 10 us each, that produce the changes in `story`.
fn writers() -> Vec<Call> {
    vec![
        put_at("a", "1", 10, 20, 2),
        put_at("a", "2", 30, 40, 3),
        delete_at("a", 50, 60, 4),
        put_at("b", "1", 70, 80, 5),
    ]
}

#[track_caller]
fn check_calls(calls: Vec<Call>, changes: Vec<Vec<Event>>, expected: usize) {
    let history = History {
        calls,
        ..History::default()
    };
    let witness = Witness::of(changes);
    let found = list(|findings| {
        check(&history, &witness, &model_of(&witness), findings);
    });
    assert_eq!(found.len(), expected, "{found:#?}");
}

/// Checks the valid history with one additional call.
#[track_caller]
fn check_with(more: Call, expected: usize) {
    let mut calls = writers();
    calls.push(more);
    check_calls(calls, story(), expected);
}

fn stale(key: &str, kvs: Vec<KeyValue>, invoked_us: u64, returned_us: u64, revision: Revision) -> Call {
    let mut call = sees(key, kvs, invoked_us, returned_us, revision);
    if let Request::Range(range) = &mut call.request {
        range.serializable = true;
    }
    call
}

#[test]
fn accepts_valid_histories() {
    check_calls(writers(), story(), 0);
    check_with(sees("a", vec![kv("a", "1", 2, 2, 1)], 15, 35, 2), 0);
    check_with(sees("a", vec![kv("a", "2", 2, 3, 2)], 41, 42, 3), 0);
    check_with(get_at("a", 61, 62, 4), 0);
    check_with(stale("a", vec![kv("a", "1", 2, 2, 1)], 90, 99, 2), 0);
    let old = RangeRequest {
        revision: 3,
        ..range_of("a", "")
    };
    let found = range_response(vec![kv("a", "2", 2, 3, 2)]);
    check_with(done(old, 90, 99, 5, found), 0);
    check_with(call(put_request("z", "9"), 10, 99, Outcome::Unknown), 0);
    check_with(
        call(
            put_request("a", "2"),
            10,
            99,
            Outcome::Refused(Refusal::Other("full".into())),
        ),
        0,
    );
}

#[test]
fn detects_stale_reads() {
    check_with(sees("a", vec![kv("a", "1", 2, 2, 1)], 41, 42, 2), 1);
    // The read conflicts with both writes that completed before it.
    check_with(get_at("a", 41, 42, 1), 2);
}

#[test]
fn detects_reads_from_the_future() {
    check_with(sees("a", vec![kv("a", "2", 2, 3, 2)], 21, 25, 3), 1);
    check_with(stale("a", vec![kv("a", "2", 2, 3, 2)], 21, 25, 3), 1);
}

#[test]
fn detects_wrong_values() {
    check_with(sees("a", vec![kv("a", "2", 2, 2, 1)], 15, 35, 2), 1);
    check_with(sees("a", vec![kv("a", "1", 2, 2, 2)], 15, 35, 2), 1);
    check_with(get_at("b", 90, 99, 5), 1);
    check_with(stale("b", vec![], 90, 99, 5), 1);
}

#[test]
fn detects_lost_unexplained_and_duplicate_writes() {
    check_with(put_at("c", "1", 90, 99, 6), 1);
    let mut unsaid = writers();
    unsaid.remove(1);
    check_calls(unsaid.clone(), story(), 1);
    unsaid.push(call(put_request("a", "2"), 30, 40, Outcome::Unknown));
    check_calls(unsaid.clone(), story(), 0);
    unsaid[3] = call(
        put_request("a", "2"),
        30,
        40,
        Outcome::Refused(Refusal::Other("full".into())),
    );
    check_calls(unsaid.clone(), story(), 1);
    unsaid[3] = call(put_request("a", "2"), 75, 90, Outcome::Unknown);
    check_calls(unsaid, story(), 1);
    check_with(put_at("b", "1", 70, 80, 5), 1);
}

#[test]
fn detects_out_of_order_writes() {
    let mut calls = writers();
    (calls[1].invoked_us, calls[1].returned_us) = (61, 65);
    check_calls(calls, story(), 1);
}

#[test]
fn detects_write_applied_twice() {
    let twice = vec![vec![put("a", "1", 2, 2, 1)], vec![put("a", "1", 2, 3, 2)]];
    check_calls(vec![put_at("a", "1", 10, 20, 2)], twice.clone(), 1);
    let unknown = || call(put_request("a", "1"), 10, 20, Outcome::Unknown);
    check_calls(vec![unknown()], twice.clone(), 1);
    check_calls(vec![unknown(), unknown()], twice, 0);
}

#[test]
fn matching_of_unknown_calls_backtracks() {
    // The wide delete explains both revisions, the narrow one only the first; taking them in order would fail.
    let changes = vec![
        vec![put("a", "1", 2, 2, 1)],
        vec![deleted("a", 3)],
        vec![put("b", "1", 4, 4, 1)],
        vec![deleted("b", 5)],
    ];
    let wide = DeleteRangeRequest {
        range_end: "\0".into(),
        ..delete_request("\0")
    };
    let narrow = delete_request("a");
    let calls = vec![
        put_at("a", "1", 10, 20, 2),
        call(wide, 21, 99, Outcome::Unknown),
        call(narrow, 22, 99, Outcome::Unknown),
        put_at("b", "1", 30, 40, 4),
    ];
    check_calls(calls.clone(), changes.clone(), 0);
    let mut alone = calls;
    alone.remove(2);
    check_calls(alone, changes, 1);
}

fn leased(key: &str, value: &str, revision: Revision) -> Event {
    let kv = KeyValue {
        lease: 7,
        ..kv(key, value, revision, revision, 1)
    };
    Event {
        kv: Some(kv),
        ..Event::default()
    }
}

#[test]
fn lease_expiry_must_delete_all_attached_keys() {
    let with_lease = |key: &str, at: u64, revision| {
        let request = PutRequest {
            lease: 7,
            ..put_request(key, "1")
        };
        done(request, at, at + 1, revision, PutResponse::default())
    };
    let calls = vec![with_lease("a", 1, 2), with_lease("b", 3, 3)];
    let both = || vec![vec![leased("a", "1", 2)], vec![leased("b", "1", 3)]];
    let ended = |events: Vec<Event>| both().into_iter().chain([events]).collect::<Vec<_>>();
    check_calls(calls.clone(), ended(vec![deleted("a", 4), deleted("b", 4)]), 0);
    check_calls(calls.clone(), ended(vec![deleted("a", 4)]), 1);
    let revoked = [calls.clone(), vec![revoke(7, 5, 6, 4)]].concat();
    check_calls(revoked.clone(), ended(vec![deleted("a", 4), deleted("b", 4)]), 0);
    check_calls(revoked, ended(vec![deleted("a", 4)]), 2);
}

#[test]
fn intermediate_writes_are_attributed_to_lock_calls() {
    let lock = |outcome| {
        let request = LockRequest {
            name: "l".into(),
            lease: 7,
        };
        call(request, 1, 5, outcome)
    };
    let entered = || vec![vec![leased("l/7", "", 2)]];
    let locked = LockResponse {
        key: "l/7".into(),
        header: None,
    };
    let held = Outcome::Done(NormalizedResponse {
        revision: 2,
        response: locked.into(),
    });
    check_calls(vec![lock(held.clone())], entered(), 0);
    let left = || vec![vec![leased("l/7", "", 2)], vec![deleted("l/7", 3)]];
    check_calls(vec![lock(Outcome::Unknown)], left(), 0);
    let unlock = UnlockRequest { key: "l/7".into() };
    let unlock = done(unlock, 6, 7, 3, UnlockResponse::default());
    check_calls(vec![lock(held.clone()), unlock], left(), 0);
    check_calls(vec![lock(held)], vec![vec![put("x", "", 2, 2, 1)]], 2);
}

proptest::proptest! {
    #[test]
    fn checker_matches_brute_force(small in brute_force::small_histories()) {
        let witness = Witness::of(small.changes.clone());
        let history = History { calls: small.calls.clone(), ..History::default() };
        let found = list(|findings| { check(&history, &witness, &model_of(&witness), findings); });
        let slow = brute_force::is_linearizable(&small);
        proptest::prop_assert_eq!(found.is_empty(), slow, "{:#?}\n{:#?}", small, found);
    }
}
