//! Compares the index with a `BTreeMap` that stores every version.

use super::node::Node;

use super::*;

use crate::record::{RecordParts, end_of};
use crate::usage::Usage;
use almadia_command::LeaseId;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, Vec<Record>>;

fn record(key: &[u8], main: i64, tombstone: bool) -> Record {
    Record::from_parts(RecordParts {
        main: Revision(main),
        sub: (main % 7 / 5) as u32,
        create_revision: Revision(main),
        version: 1 + main % 3 / 2,
        lease: LeaseId(-(main % 5 / 4)),
        tombstone,
        key,
        value: b"value",
    })
}

/// Checks the invariants of every node.
fn check(index: &Index) {
    fn walk(node: &Node, low: Option<&[u8]>, high: Option<&[u8]>, root: bool) -> (KeyCounts, usize) {
        assert!(root || node.len() > 0, "only the root may be empty");
        let inner = match node {
            Node::Leaf(leaf) => {
                let keys: Vec<Vec<u8>> = (0..leaf.len()).map(|slot| leaf.key(slot)).collect();
                assert!(keys.windows(2).all(|pair| pair[0] < pair[1]), "keys ascend");
                let inside = |key: &Vec<u8>| {
                    low.is_none_or(|low| low <= &key[..]) && high.is_none_or(|high| &key[..] < high)
                };
                assert!(keys.iter().all(inside), "keys lie between the separators");
                let newest = (0..leaf.len()).map(|slot| leaf.newest(slot));
                let live = newest.filter(|record| !record.is_tombstone()).count() as u64;
                let counts = KeyCounts {
                    entries: keys.len() as u64,
                    live,
                };
                assert_eq!(node.counts(), counts);
                assert_eq!(node.usage(), leaf.usage_by_key().map(|(_, usage)| usage).sum());
                return (counts, 1);
            }
            Node::Inner(inner) => inner,
        };
        let (mut sum, mut depth) = (KeyCounts::default(), None);
        for at in 0..inner.len() {
            let before = at.checked_sub(1).map(|at| inner.separator(at));
            let after = (at + 1 < inner.len()).then(|| inner.separator(at));
            let (low, high) = (before.as_deref().or(low), after.as_deref().or(high));
            assert_eq!(inner.usage_of(at), inner.child(at).usage());
            let (counts, below) = walk(inner.child(at), low, high, false);
            assert_eq!(
                inner.counts_of(at),
                counts,
                "an inner node knows what its children hold"
            );
            assert!(
                depth.is_none_or(|depth| depth == below),
                "all leaves are equally deep"
            );
            depth = Some(below);
            sum += counts;
        }
        (sum, depth.unwrap_or(0) + 1)
    }
    let (counts, _) = walk(&index.root, None, None, true);
    assert_eq!(index.total, counts);
    assert_eq!(
        index.bytes,
        leaves(&index.root).iter().map(|leaf| leaf.bytes()).sum()
    );
    let records = entries(index)
        .flat_map(versions)
        .filter_map(|version| match version {
            Version::Resident(record) => Some(record.memory_bytes()),
            Version::Evicted(_) => None,
        });
    assert_eq!(index.record_bytes, records.sum());
}

fn leaves(node: &Node) -> Vec<&Leaf> {
    match node {
        Node::Leaf(leaf) => vec![leaf],
        Node::Inner(inner) => (0..inner.len()).flat_map(|at| leaves(inner.child(at))).collect(),
    }
}

fn entries(index: &Index) -> ForwardIter<'_> {
    index.forward(index.span(KeyBounds {
        start: b"",
        end: UpperBound::Open,
    }))
}

/// Returns a key's versions, newest first.
fn versions(entry: EntryRef<'_>) -> impl Iterator<Item = Version<'_>> {
    entry.before(end_of(Revision(i64::MAX)))
}

/// Simulates loading the record from a segment.
fn loaded(found: &Record) -> Record {
    let whole = record(found.key(), found.mod_revision().0, found.is_tombstone());
    assert!(found.is_stub_of(&whole), "{found:?}");
    whole
}

fn newest(entry: EntryRef<'_>) -> Record {
    loaded(&entry.record(entry.newest()))
}

fn content(index: &Index) -> Model {
    let of_key = |entry: EntryRef<'_>| {
        let mut all: Vec<Record> = versions(entry)
            .map(|version| loaded(&entry.record(version)))
            .collect();
        all.reverse();
        (entry.key(), all)
    };
    entries(index).map(of_key).collect()
}

/// Compacts the model. Returns the number and total size of the dropped versions.
fn compact_model(model: &mut Model, compacted: Revision) -> (u64, u64) {
    let mut gone = Vec::new();
    model.retain(|_, all| {
        let old = all.partition_point(|record| record.mod_revision() <= compacted);
        let is_seen = old > 0 && !all[old - 1].is_tombstone();
        gone.extend(all.drain(..old - usize::from(is_seen)));
        !all.is_empty()
    });
    (gone.len() as u64, gone.iter().map(Record::encoded_len).sum())
}

/// Runs a sweep to completion. Returns the same values as [`compact_model`], and the number of steps.
fn sweep(index: &mut Index, trim: SweepOptions, effort: u64) -> ((u64, u64), usize) {
    let (mut dropped, mut pieces, mut from) = ((0, 0), 0, Some(Vec::new()));
    while let Some(key) = from {
        let (freed, next) = index.sweep(&key, trim, &[], effort);
        assert!(next.as_ref().is_none_or(|next| *next > key), "it goes on");
        (dropped, pieces, from) = (
            (dropped.0 + freed.versions, dropped.1 + freed.bytes),
            pieces + 1,
            next,
        );
    }
    (dropped, pieces)
}

fn compaction(revision: i64) -> SweepOptions {
    SweepOptions {
        visits: SweepFlags::HISTORY,
        compacted: Revision(revision),
        evictable: Revision(0),
    }
}

/// Evicts records, and checks that no leaf was skipped.
fn evict(index: &mut Index, revision: i64, values: bool, effort: u64) {
    let visits = SweepFlags::SUPERSEDED | SweepFlags::VALUES.when(values);
    sweep(
        index,
        SweepOptions {
            visits,
            compacted: Revision(0),
            evictable: Revision(revision),
        },
        effort,
    );
    for entry in entries(index) {
        let stays = !values || entry.newest().revision().0 > revision;
        let mut old = entry.before(end_of(Revision(revision))).skip(stays.into());
        assert!(old.all(|version| matches!(version, Version::Evicted(_))));
    }
}

fn check_usage(index: &Index, model: &Model, prefix: &[u8]) {
    let mut expected = Usage::default();
    for (key, all) in model.iter().filter(|(key, _)| key.starts_with(prefix)) {
        expected.history_bytes += all.iter().map(Record::encoded_len).sum::<u64>();
        if let Some(live) = all.last().filter(|newest| !newest.is_tombstone()) {
            expected.keys += 1;
            expected.live_bytes += (key.len() + live.value().len()) as u64;
            expected.history_bytes -= live.encoded_len();
        }
    }
    assert_eq!(index.usage(prefix), expected);
}

fn check_range(index: &Index, model: &Model, bounds: KeyBounds<'_>) {
    let inside: Vec<Record> = model
        .iter()
        .filter(|(key, _)| bounds.contains(key))
        .map(|(_, all)| all[all.len() - 1].clone())
        .collect();
    let live = inside.iter().filter(|record| !record.is_tombstone()).count() as u64;
    let (span, entries) = (index.span(bounds), inside.len() as u64);
    assert_eq!(span.inside, KeyCounts { entries, live });
    assert_eq!(index.usage_within(bounds).keys, live);
    let forward: Vec<Record> = index.forward(span).map(newest).collect();
    assert_eq!(forward, inside);
    let mut backward: Vec<Record> = index.backward(span).map(newest).collect();
    backward.reverse();
    assert_eq!(backward, inside);
    let seen: Vec<Record> = index.seen(bounds, None).map(|record| loaded(&record)).collect();
    assert_eq!(
        seen,
        inside
            .into_iter()
            .filter(|record| !record.is_tombstone())
            .collect::<Vec<_>>()
    );
}

#[derive(Clone, Debug)]
enum Step {
    Put {
        key: u16,
        count: u16,
        stride: u16,
    },
    Delete {
        key: u16,
        count: u16,
        stride: u16,
    },
    /// Compaction and eviction proceed in steps, up to this percentage of the existing revisions.
    Compact {
        share: i64,
        effort: u64,
    },
    Evict {
        share: i64,
        values: bool,
        effort: u64,
    },
    Keep,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let run = || (0u16..3000, 1u16..700, 1u16..7);
    let step = prop_oneof![
        4 => run().prop_map(|(key, count, stride)| Step::Put { key, count, stride }),
        2 => run().prop_map(|(key, count, stride)| Step::Delete { key, count, stride }),
        3 => (0i64..150, 0u64..900).prop_map(|(share, effort)| Step::Compact { share, effort }),
        3 => (0i64..150, any::<bool>(), 0u64..900).prop_map(|(share, values, effort)| Step::Evict { share, values, effort }),
        1 => Just(Step::Keep),
    ];
    proptest::collection::vec(step, 1..24)
}

/// Generates long and short keys with common prefixes, whose sort order differs from the numeric order.
fn name(number: u16) -> Vec<u8> {
    let swapped = (number % 64) * 64 + number / 64;
    let mut key = format!("/registry/kind/{swapped:04}").into_bytes();
    key.extend(std::iter::repeat_n(b'x', (number % 3) as usize * 70));
    key
}

fn change(index: &mut Index, model: &mut Model, key: &[u8], main: i64, tombstone: bool) {
    let done = index.upsert(key, |previous| {
        assert_eq!(
            previous.map(loaded).as_ref(),
            model.get(key).and_then(|all| all.last())
        );
        record(key, main, tombstone)
    });
    let all = model.entry(key.to_vec()).or_default();
    assert_eq!(done.previous.as_ref().map(loaded).as_ref(), all.last());
    all.push(done.record);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Puts, deletes and drops in any order agree with the model; every node keeps its invariants; clones never change; counts, ranges and
    /// both directions of iteration agree.
    #[test]
    fn index_matches_btree_map(steps in steps(), ranges in proptest::collection::vec((0u16..4200, 0u16..4200), 4)) {
        let (mut index, mut model) = (Index::default(), Model::new());
        let mut kept = Vec::new();
        let mut main = 1;
        for step in steps {
            let keys = |key: u16, count: u16, stride: u16| (0..count).map(move |n| name((key + n * stride) % 4096));
            match step {
                Step::Put { key, count, stride } => for key in keys(key, count, stride) {
                    main += 1;
                    change(&mut index, &mut model, &key, main, false);
                },
                Step::Delete { key, count, stride } => for key in keys(key, count, stride) {
                    main += 1;
                    change(&mut index, &mut model, &key, main, true);
                },
                Step::Compact { share, effort } => {
                    let trim = compaction(main * share / 100);
                    prop_assert_eq!(sweep(&mut index, trim, effort).0, compact_model(&mut model, trim.compacted));
                }
                Step::Evict { share, values, effort } => evict(&mut index, main * share / 100, values, effort),
                Step::Keep => kept.push((index.clone(), model.clone())),
            }
            check(&index);
        }
        kept.push((index, model));
        for (index, model) in kept {
            check(&index);
            prop_assert_eq!(content(&index), model.clone());
            for (a, b) in &ranges {
                let (start, end) = (name(*a), name(*b));
                for end in [UpperBound::Only, UpperBound::Open, UpperBound::Before(&end), UpperBound::Before(&start)] {
                    check_range(&index, &model, KeyBounds { start: &start, end });
                }
                check_usage(&index, &model, &start[..15 + usize::from(*b) % 4]);
                let found = index.get(&start).map(newest);
                prop_assert_eq!(found.as_ref(), model.get(&start).and_then(|all| all.last()));
            }
        }
    }


}

/// Covers every storage representation of a long history.
#[test]
fn read_finds_correct_version_at_each_revision() {
    let mut index = Index::default();
    for main in (2..300).step_by(2) {
        index.upsert(b"k", |_| record(b"k", main, main % 10 == 0));
        if main % 70 == 0 {
            evict(&mut index, main - 40, false, 1);
        }
    }
    sweep(&mut index, compaction(52), 1);
    for revision in 0..320 {
        let newest = (revision / 2 * 2).min(298);
        let expected = (newest >= 52 && newest % 10 != 0).then_some(newest);
        let seen = index
            .get(b"k")
            .and_then(|entry| entry.at(Some(Revision(revision))));
        assert_eq!(
            seen.map(|record| record.mod_revision().0),
            expected,
            "at {revision}"
        );
    }
}

/// An evicted value's length is derived from its record's length, including at varint size boundaries.
#[test]
fn eviction_does_not_change_the_live_bytes() {
    for (value_len, main) in [0, 1, 126, 127, 128, 129, 16_383, 16_384, 1 << 21]
        .into_iter()
        .zip(125..)
    {
        let (mut index, value) = (Index::default(), vec![0; value_len]);
        let template = record(b"key", main, false);
        let whole = Record::from_parts(RecordParts {
            value: &value,
            ..template.parts()
        });
        index.upsert(b"key", |_| whole);
        evict(&mut index, main, true, 1);
        assert_eq!(index.usage(b"key").live_bytes, 3 + value_len as u64);
        assert_eq!(
            index.get(b"key").unwrap().newest().live_bytes(3),
            3 + value_len as u64
        );
        index.upsert(b"key", |_| record(b"key", main + 1, true));
        assert_eq!(index.usage(b"").live_bytes, 0);
    }
}

#[test]
fn ascending_inserts_fill_leaves() {
    let mut index = Index::default();
    for number in 0..10_000 {
        let key = format!("{number:05}");
        index.upsert(key.as_bytes(), |_| record(key.as_bytes(), 2, false));
    }
    check(&index);

    assert!(leaves(&index.root).len() <= 10_000_usize.div_ceil(leaf::LEAF_MAX) + 1);
}

/// Covers any number and interleaving of fresh versions.
#[test]
fn leaf_finds_unmerged_versions_by_slot() {
    let mut index = Index::default();
    let keys: Vec<Vec<u8>> = (0..leaf::LEAF_MAX as u16).map(name).collect();
    let mut model = Model::new();
    let mut main = 1;
    for round in 0..40_usize {
        for (at, key) in keys.iter().enumerate() {
            if (at * 7 + round * 5) % 3 == 0 {
                main += 1;
                change(&mut index, &mut model, key, main, (at + round) % 5 == 0);
                let kept = index.clone();
                assert_eq!(content(&kept), model);
            }
        }
        check(&index);
    }
}

/// The cost of a compaction is proportional to the garbage, not to the size of the store.
#[test]
fn sweep_visits_only_leaves_with_history() {
    let (mut index, mut model) = (Index::default(), Model::new());
    for (number, main) in (0..4000).chain([1, 20, 40]).zip(2..) {
        change(&mut index, &mut model, &name(number), main, false);
    }
    let ((dropped, _), pieces) = sweep(&mut index, compaction(5000), 0);
    assert_eq!((dropped, pieces), (3, 3));
}

/// A member that is low on memory advises deleting keys, so that must not need much more of it.
#[test]
fn deleting_hardly_enlarges_the_index() {
    for (puts_per_key, is_evicted) in [(1, false), (1, true), (2, true)] {
        let (mut index, mut main) = (Index::default(), 1);
        let mut change_all = |index: &mut Index, tombstone| {
            for number in 0..2000 {
                let key = format!("{:08}", number * 7 % 2000).into_bytes();
                main += 1;
                index.upsert(&key, |_| record(&key, main, tombstone));
            }
            evict(index, main, is_evicted, u64::MAX);
            index.bytes() + index.record_bytes()
        };
        let before = (0..puts_per_key).fold(0, |_, _| change_all(&mut index, false));
        let after = change_all(&mut index, true);
        assert!(after <= before + 5 * 2000, "{before} bytes became {after}");
    }
}
