//! Compares usage reports with sums over all keys.

use super::*;
use crate::{CommandResponse, Refusal, Store};
use almadia_command::{Command, Compact, DeleteRange, Kind, LogIndex, Put, Range, Term};
use bytes::Bytes;
use std::collections::BTreeMap;

pub(crate) fn put(key: &str, value_len: usize) -> Put {
    Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: vec![b'v'; value_len].into(),
        ..Put::default()
    }
}

pub(crate) fn delete(key: &'static str, range_end: &'static str) -> DeleteRange {
    DeleteRange {
        key: key.into(),
        range_end: range_end.into(),
        ..DeleteRange::default()
    }
}

fn apply(store: &mut Store, kind: Kind) -> Result<CommandResponse, Refusal> {
    let index = LogIndex(store.publish().applied().0.0 + 1);
    store.apply(index, Term(1), &Command::from(kind)).result
}

fn store_with(puts: impl IntoIterator<Item = Put>) -> Store {
    let mut store = Store::empty();
    for (put, index) in puts.into_iter().zip(1..) {
        assert!(store.apply_unheard(LogIndex(index), Term(1), &Kind::Put(put).into()));
    }
    store
}

/// Computes the expected unlimited report from a range read. The store must have no history.
fn expected(view: &View, prefix: &str, depth: usize) -> (Usage, BTreeMap<Vec<u8>, Usage>) {
    let everything = Range {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Range::default()
    };
    let (mut total, mut groups) = (Usage::default(), BTreeMap::<_, Usage>::new());
    for record in view.range(&everything).unwrap().records {
        let key = record.key();
        if !key.starts_with(prefix.as_bytes()) {
            continue;
        }
        let usage = Usage {
            keys: 1,
            live_bytes: (key.len() + record.value().len()) as u64,
            history_bytes: 0,
        };
        total += usage;
        let ends = (prefix.len() + 1..key.len()).filter(|at| key[*at] == b'/');
        for end in ends.take(depth) {
            *groups.entry(key[..=end].to_vec()).or_default() += usage;
        }
    }
    (total, groups)
}

#[test]
fn report_matches_per_key_sums() {
    let key = |number: usize| match number % 8 {
        0 => format!("flat{number}"),
        1 => format!("/r/nodes/{number}"),
        2 => format!("/r/{number}"),
        3 => format!("/r2/{number}/x"),
        _ => format!("/r/pods/ns{}/{number}", number % 3),
    };
    let numbers = (0..6000).map(|number| number * 7 % 6000);
    let view = store_with(numbers.map(|number| put(&key(number), number % 200))).publish();
    for prefix in [
        "",
        "/",
        "/r",
        "/r/",
        "/r/pods/ns1",
        "/r2/",
        "flat",
        "g",
        "/r/nodes/9",
    ] {
        for depth in 0..4 {
            let report = view.usage_by_prefix(UsageQuery::new(prefix.as_bytes(), depth, usize::MAX));
            assert!(report.prefixes.is_sorted_by(|a, b| a.1.bytes() >= b.1.bytes()));
            assert_eq!(view.usage(prefix.as_bytes()), report.total);
            let found = (report.total, report.prefixes.iter().cloned().collect());
            assert_eq!(
                found,
                expected(&view, prefix, depth),
                "{prefix:?} at depth {depth}"
            );

            let limited = view.usage_by_prefix(UsageQuery::new(prefix.as_bytes(), depth, 5));
            let kept = report.prefixes.len().min(5);
            assert_eq!(limited.prefixes, report.prefixes[..kept]);
            assert_eq!(limited.other_prefixes, (report.prefixes.len() - kept) as u64);
        }
    }
}

#[test]
fn history_is_counted_until_compaction_drops_it() {
    let mut store = store_with([put("/a/x", 100), put("/a/x", 10), put("/b/y", 50)]);
    apply(&mut store, Kind::DeleteRange(delete("/b/y", ""))).unwrap();
    let view = store.publish();
    let (a, b) = (view.usage(b"/a/"), view.usage(b"/b/"));
    assert_eq!((a.keys, a.live_bytes, a.history_bytes), (1, 14, 114));
    assert_eq!((b.keys, b.live_bytes, b.history_bytes), (0, 0, 64 + 8));
    assert_eq!(
        (view.live_bytes_of(b"/a/x"), view.live_bytes_of(b"/b/y")),
        (Some(14), None)
    );

    let compact = Compact {
        revision: view.revision().0,
        physical: false,
    };
    apply(&mut store, Kind::Compact(compact)).unwrap();
    while store.compact_slice(100) {}
    let total = store.publish().usage(b"");
    assert_eq!((total.keys, total.live_bytes, total.history_bytes), (1, 14, 0));
}

#[test]
fn space_consumers_reports_largest_and_fastest_growing_prefix() {
    let large = (0..100).map(|number| put(&format!("/r/secrets/ns{}/{number}", number % 10), 10_000));
    let busy = (0..2100).map(|number| put(&format!("/r/events/\u{1b}/{}", number % 5), 10));
    let consumers = store_with(large.chain(busy)).publish().space_consumers();
    assert!(
        consumers.largest.starts_with("\"/r/secrets/\" (9"),
        "{consumers:?}"
    );
    assert_eq!(
        consumers.fastest_growing,
        r#""/r/events/\x1b/" (100% of recent writes)"#
    );

    let flat = store_with((0..100).map(|number| put(&format!("flood{number}"), 10))).publish();
    assert_eq!(flat.space_consumers().largest, "\"flood\" (100% of the store)");
    assert_eq!(View::empty().space_consumers().largest, "none stands out");
}
