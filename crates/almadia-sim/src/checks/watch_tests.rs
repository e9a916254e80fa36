//! Tests that the nine watch checks accept valid watchers and detect each violation.

use super::*;
use crate::checks::execute::model_of;
use crate::checks::sample::{compact_at, deleted, kv, list, put, watcher};
use crate::history::{KeyValue, WatchResponse};

/// Returns sample changes: key `a` is put at revisions 2, 3 and 5 and deleted at 4, `b` is put at 3, and `c` at 6.
fn story() -> Witness {
    Witness::of(vec![
        vec![put("a", "1", 2, 2, 1)],
        vec![put("a", "2", 2, 3, 2), put("b", "1", 3, 3, 1)],
        vec![deleted("a", 4)],
        vec![put("a", "3", 5, 5, 1)],
        vec![put("c", "1", 6, 6, 1)],
    ])
}

fn at(revision: Revision) -> Vec<Event> {
    story().at(revision).unwrap().to_vec()
}

fn events(events: Vec<Event>) -> WatchResponse {
    WatchResponse {
        events,
        ..WatchResponse::default()
    }
}

fn created() -> WatchResponse {
    WatchResponse {
        created: true,
        ..WatchResponse::default()
    }
}

fn progress() -> WatchResponse {
    WatchResponse::default()
}

fn of_all(start_revision: Revision) -> WatchCreateRequest {
    WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

fn of_one(key: &'static str, start_revision: Revision) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

fn received(at_us: u64, revision: Revision, response: WatchResponse) -> WatchMessage {
    WatchMessage {
        at_us,
        revision,
        response,
    }
}

/// Asserts which guarantees are violated, ignoring repeats.
#[track_caller]
fn check_watch(request: WatchCreateRequest, responses: Vec<WatchResponse>, expected: &[Invariant]) {
    check_with(History::default(), request, responses, expected);
}

#[track_caller]
fn check_with(
    mut history: History,
    request: WatchCreateRequest,
    responses: Vec<WatchResponse>,
    expected: &[Invariant],
) {
    let responses = responses.into_iter().map(|response| {
        let revision = if response == progress() { 5 } else { 6 };
        received(9, revision, response)
    });
    history.watches.push(watcher(request, responses.collect()));
    let witness = story();
    let model = model_of(&witness);
    let mut found: Vec<Invariant> = list(|findings| check(&history, &witness, &model, findings))
        .iter()
        .map(|finding| finding.promise)
        .collect();
    found.dedup();
    assert_eq!(found, expected);
}

#[test]
fn accepts_valid_watchers() {
    let whole: Vec<Event> = (2..=6).flat_map(at).collect();
    check_watch(of_all(1), vec![created(), events(whole)], &[]);
    check_watch(
        of_all(4),
        vec![events(at(4)), events(at(5)), progress(), events(at(6))],
        &[],
    );
    check_watch(of_one("c", 2), vec![progress(), events(at(6))], &[]);
    check_watch(of_all(7), vec![created()], &[]);
    check_watch(of_all(0), vec![], &[]);
    let no_put = WatchCreateRequest {
        filters: vec![FilterType::Noput.into()],
        ..of_all(2)
    };
    check_watch(no_put, vec![events(at(4))], &[]);
    let mut halves = at(3);
    let second = halves.split_off(1);
    let first = WatchResponse {
        fragment: true,
        ..events(halves)
    };
    let fragment = WatchCreateRequest {
        fragment: true,
        ..of_all(3)
    };
    check_watch(fragment.clone(), vec![first.clone(), events(second)], &[]);
    check_watch(fragment, vec![first], &[]);
}

#[test]
fn watch_without_start_revision_begins_after_creation() {
    let now = |revision| {
        let mut history = History::default();
        let responses = vec![received(1, revision, created()), received(2, 6, events(at(6)))];
        history.watches.push(watcher(of_all(0), responses));
        list(|findings| check(&history, &story(), &model_of(&story()), findings)).len()
    };
    assert_eq!(now(5), 0);
    assert_eq!(now(6), 3, "planted: filter, resumable, reliable");
    assert_eq!(now(4), 1, "planted: resumable");
}

#[test]
fn detects_event_outside_watched_range() {
    let only_b = of_one("b", 2);
    let report = events(at(3));
    check_watch(
        only_b,
        vec![report],
        &[
            Invariant::WatchFilter,
            Invariant::WatchResumable,
            Invariant::WatchReliable,
        ],
    );
}

#[test]
fn detects_out_of_order_events() {
    let reports = vec![events(at(5)), events(at(4))];
    let expected = [
        Invariant::WatchOrdered,
        Invariant::WatchResumable,
        Invariant::WatchReliable,
    ];
    check_watch(of_all(4), reports, &expected);
}

#[test]
fn detects_duplicate_event() {
    let reports = vec![events(at(4)), events(at(5)), events(at(5))];
    check_watch(
        of_all(4),
        reports,
        &[
            Invariant::WatchUnique,
            Invariant::WatchAtomic,
            Invariant::WatchReliable,
        ],
    );
}

#[test]
fn detects_split_revision() {
    let mut first = at(3);
    let second = first.split_off(1);
    check_watch(
        of_all(3),
        vec![events(first), events(second)],
        &[Invariant::WatchAtomic],
    );
}

#[test]
fn detects_progress_ahead_of_events() {
    let reports = vec![events(at(4)), progress(), events(at(5))];
    check_watch(of_all(4), reports, &[Invariant::WatchBookmarkable]);
}

#[test]
fn detects_missing_first_event() {
    check_watch(of_all(3), vec![events(at(4))], &[Invariant::WatchResumable]);
}

#[test]
fn detects_gap_in_events() {
    check_watch(
        of_all(3),
        vec![events(at(3)), events(at(5))],
        &[Invariant::WatchReliable],
    );
    let half = vec![at(3).remove(0)];
    check_watch(of_all(3), vec![events(half)], &[Invariant::WatchReliable]);
}

#[test]
fn detects_update_reported_as_create() {
    let wrong = vec![put("a", "2", 3, 3, 1), put("b", "1", 3, 3, 1)];
    let expected = [
        Invariant::WatchResumable,
        Invariant::WatchReliable,
        Invariant::WatchIsCreate,
    ];
    check_watch(of_all(3), vec![events(wrong)], &expected);
}

#[test]
fn prev_kv_must_match_previous_value() {
    let with_prev = |prev: Option<KeyValue>| {
        vec![events(vec![Event {
            prev_kv: prev,
            ..deleted("a", 4)
        }])]
    };
    let wanted = WatchCreateRequest {
        prev_kv: true,
        ..of_all(4)
    };
    let right = Some(kv("a", "2", 2, 3, 2));
    check_watch(wanted.clone(), with_prev(right.clone()), &[]);
    check_watch(of_all(4), with_prev(right), &[Invariant::WatchPrevKv]);
    check_watch(
        wanted.clone(),
        with_prev(Some(kv("a", "1", 2, 2, 1))),
        &[Invariant::WatchPrevKv],
    );
    check_watch(wanted.clone(), with_prev(None), &[Invariant::WatchPrevKv]);
    let compacted = |revision| History {
        calls: vec![compact_at(revision, 1, 2, 6)],
        ..History::default()
    };
    check_with(compacted(4), wanted.clone(), with_prev(None), &[]);
    check_with(compacted(3), wanted, with_prev(None), &[Invariant::WatchPrevKv]);
}
