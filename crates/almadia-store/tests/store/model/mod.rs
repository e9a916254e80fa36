//! Compares the store with the reference model on random inputs.
//!
//! The tests cover commands, flat and nested transactions, reads at every readable revision, compaction in slices of
//! any size, restores from records, and retained views.

mod commands;
mod history;
mod import;
mod paged;
mod reference;

use almadia_command::{Command, LeaseId, LogIndex, Range, Revision, Term, Txn};
use almadia_model::KeyValue;
use almadia_store::{CommandResponse, Record, RestoredState, Sizes, Store, View};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use reference::{NormalizedResponse, ReferenceStore, key_value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TERM: Term = Term(reference::MODEL_TERM);

/// A command and the actions that accompany it.
#[derive(Clone, Debug)]
struct Step {
    command: Command,
    /// Size in revisions of the compaction slice that runs after the command.
    slice: usize,
    publish: bool,
    /// Whether to retain the view and check it again at the end.
    keep: bool,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let slice = prop_oneof![3 => Just(0_usize), 2 => 1..4_usize, 1 => Just(1000)];
    let step = (
        commands::command(),
        slice,
        any::<bool>(),
        prop::bool::weighted(0.1),
    )
        .prop_map(|(command, slice, publish, keep)| Step {
            command,
            slice,
            publish: publish || keep,
            keep,
        });
    vec(step, 1..60)
}

/// Ranges and read-only transactions to run against each view.
#[derive(Clone, Debug)]
struct ReadRequests {
    ranges: Vec<Range>,
    txns: Vec<Txn>,
}

fn reads() -> impl Strategy<Value = ReadRequests> {
    (vec(commands::range(), 12), vec(commands::txn(1), 4))
        .prop_map(|(ranges, txns)| ReadRequests { ranges, txns })
}

fn said_range(view: &View, range: &Range) -> Result<NormalizedResponse, almadia_store::Refusal> {
    view.range(range)
        .map(|answer| NormalizedResponse::from(&CommandResponse::Range(answer)))
}

/// Compares all reads on a view with the corresponding state of the model.
fn check_reads(view: &View, model: &ReferenceStore, reads: &ReadRequests) {
    assert_eq!(
        (view.revision().0, view.compacted().0),
        (model.revision, model.compacted)
    );
    for range in &reads.ranges {
        assert_eq!(said_range(view, range), model.read(range), "{range:?}");
        for revision in model.compacted.max(1)..=model.revision {
            let range = Range {
                revision,
                ..range.clone()
            };
            assert_eq!(said_range(view, &range), model.read(&range), "{range:?}");
        }
    }
    for txn in &reads.txns {
        assert_eq!(
            view.read_txn(txn)
                .map(|answer| NormalizedResponse::from(&CommandResponse::Txn(answer))),
            model.read_txn(txn)
        );
    }
    for revision in model.compacted..=model.revision {
        let found: Vec<KeyValue> = view.records_after(Revision(revision)).map(key_value).collect();
        assert_eq!(found, model.changes_after(revision), "changes after {revision}");
    }
}

fn kept_records(view: &View) -> Vec<Record> {
    view.kept_records()
        .map(|record| record.expect("no block is damaged").into_owned())
        .collect()
}

/// Compares the rest of a view with the model. `records` contains every record ever written.
fn check_view(view: &View, model: &ReferenceStore, records: &[Record], reads: &ReadRequests) {
    check_records(view, model, records, reads);
    check_sizes(view.sizes(), model, records, view.compaction_pending());
    check_leases(view, model);
}

/// Compares the part of a view that never lags behind a range tombstone.
fn check_records(view: &View, model: &ReferenceStore, records: &[Record], reads: &ReadRequests) {
    check_reads(view, model, reads);
    for pair in records.windows(2) {
        let (before, after) = (pair[0].position(), pair[1].position());
        let expected = if before.0 == after.0 { before.1 + 1 } else { 0 };
        assert_eq!(after.1, expected, "the changes of a revision are numbered from 0");
    }
    let needed = needed(model, records);
    for record in records {
        assert_eq!(
            view.is_live(record),
            needed.contains(&record.position()),
            "{record:?}"
        );
    }
    let is_kept = |record: &&Record| {
        needed.contains(&record.position())
            || view
                .records_after(Revision(model.compacted - 1))
                .any(|watched| watched == *record)
    };
    assert_eq!(
        kept_records(view),
        records.iter().filter(is_kept).cloned().collect::<Vec<_>>()
    );
}

/// Compares the leases, their checkpoints and their attached keys with the model.
fn check_leases(view: &View, model: &ReferenceStore) {
    let found: Vec<_> = view
        .leases()
        .iter()
        .map(|(id, lease)| (id.0, (lease.ttl, lease.remaining_ms)))
        .collect();
    let expected: Vec<_> = model.leases.iter().map(|(id, lease)| (*id, *lease)).collect();
    assert_eq!(found, expected);
    for (id, _) in found {
        let leases = view.leases();
        let keys: Vec<&[u8]> = leases.keys(LeaseId(id)).map(|key| key.bytes()).collect();
        assert_eq!(keys, model.keys_on(id), "on lease {id}");
    }
}

/// Returns the positions of the records visible at a revision. If a revision writes a key twice, the later record wins.
fn shown(model: &ReferenceStore, revision: i64, records: &[Record]) -> BTreeSet<(Revision, u32)> {
    let same = |record: &&Record| model.model.get(record.key(), revision) == Some(&key_value(record));
    let latest: BTreeMap<&[u8], &Record> = records
        .iter()
        .filter(same)
        .map(|record| (record.key(), record))
        .collect();
    latest.values().map(|record| record.position()).collect()
}

/// Returns the positions of the records that are still visible to reads or watches.
fn needed(model: &ReferenceStore, records: &[Record]) -> BTreeSet<(Revision, u32)> {
    let after = records
        .iter()
        .filter(|record| record.mod_revision().0 > model.compacted);
    let mut needed = shown(model, model.compacted, records);
    needed.extend(after.map(Record::position));
    needed
}

fn check_sizes(sizes: Sizes, model: &ReferenceStore, records: &[Record], pending: bool) {
    let bytes = |positions: &BTreeSet<(Revision, u32)>| {
        let those = records
            .iter()
            .filter(|record| positions.contains(&record.position()));
        those.map(|record| record.encoded().len() as u64).sum::<u64>()
    };
    let newest = shown(model, model.revision, records);
    assert_eq!(
        (sizes.keys, sizes.live_bytes),
        (newest.len() as u64, bytes(&newest))
    );
    let needed = needed(model, records);
    let expected = (needed.len() as u64, bytes(&needed));
    if pending {
        assert!(sizes.revisions >= expected.0 && sizes.bytes >= expected.1);
    } else {
        assert_eq!(
            (sizes.revisions, sizes.bytes),
            expected,
            "nothing is left of what was compacted"
        );
    }
}

/// A store under test, with every record that it has written.
struct StoreUnderTest {
    store: Store,
    records: Vec<Record>,
    kept: Vec<(Arc<View>, ReferenceStore, usize)>,
}

fn run(steps: &[Step], model: &mut ReferenceStore) -> StoreUnderTest {
    let mut run = StoreUnderTest {
        store: Store::empty(),
        records: Vec::new(),
        kept: Vec::new(),
    };
    for (number, step) in steps.iter().enumerate() {
        let before = run.store.revision();
        let outcome = run.store.apply(LogIndex(number as u64 + 1), TERM, &step.command);
        let expected = model.apply(&step.command);
        assert_eq!(
            outcome
                .result
                .as_ref()
                .map(NormalizedResponse::from)
                .map_err(|refusal| *refusal),
            expected,
            "{step:?}"
        );
        assert_eq!(outcome.revision.0, model.revision);
        if step.slice > 0 {
            run.store.compact_slice(step.slice);
        }
        // The new records can only be read through a view.
        let view = run.store.publish();
        run.records.extend(view.records_after(before).cloned());
        if step.keep {
            run.kept.push((view, model.clone(), run.records.len()));
        }
    }
    run
}

fn finish_compaction(store: &mut Store) {
    while store.compact_slice(3) {}
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(160))]

    /// All outcomes and reads match the model, retained views never change, and compaction slices affect only sizes.
    #[test]
    fn store_matches_model(steps in steps(), reads in reads()) {
        let mut model = ReferenceStore::new();
        let mut run = run(&steps, &mut model);
        check_view(&run.store.publish(), &model, &run.records, &reads);
        finish_compaction(&mut run.store);
        let view = run.store.publish();
        prop_assert!(!view.compaction_pending());
        check_view(&view, &model, &run.records, &reads);
        for (view, model, made) in &run.kept {
            check_view(view, model, &run.records[..*made], &reads);
        }
    }

    /// Restoring from records yields the same store, whether or not they include compacted records.
    #[test]
    fn restored_store_matches_original(steps in steps(), more in steps(), reads in reads(), all in any::<bool>()) {
        let mut model = ReferenceStore::new();
        let run = run(&steps, &mut model);
        let (mut store, mut records) = (run.store, run.records);
        let view = store.publish();
        let mut held = records.clone();
        if !all {
            // Files may omit all records that are not live.
            held.retain(|record| view.is_live(record));
        }
        let restored = RestoredState {
            sections: view.sections(),
            applied: view.applied(),
            membership: view.membership().clone(),
            revision: view.revision(),
            compacted: view.compacted(),
            records: held,
        };
        let mut again = Store::restore(restored).unwrap();
        let restored = again.publish();
        prop_assert_eq!(restored.applied(), view.applied());
        check_view(&restored, &model, &records, &reads);
        finish_compaction(&mut store);
        prop_assert_eq!(restored.sizes(), store.publish().sizes());
        // The restored store must continue to behave like the original.
        for step in &more {
            let index = view.applied().0.0 + 1 + more.len() as u64;
            let index = LogIndex(index.max(again.publish().applied().0.0 + 1));
            let before = again.revision();
            prop_assert_eq!(again.apply(index, TERM, &step.command), store.apply(index, TERM, &step.command));
            let _ = model.apply(&step.command);
            again.compact_slice(step.slice);
            records.extend(again.publish().records_after(before).cloned());
        }
        check_view(&again.publish(), &model, &records, &reads);
    }

    /// Records and outcomes do not depend on when views are published or compaction slices run.
    #[test]
    fn apply_is_deterministic(steps in steps()) {
        let (mut eager, mut lazy) = (Store::empty(), Store::empty());
        let mut kept = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let index = LogIndex(number as u64 + 1);
            prop_assert_eq!(eager.apply(index, TERM, &step.command), lazy.apply(index, TERM, &step.command));
            finish_compaction(&mut eager);
            if step.publish {
                kept.push(eager.publish());
            }
            lazy.compact_slice(step.slice);
        }
        let (eager_view, lazy_view) = (eager.publish(), lazy.publish());
        let from = eager_view.compacted();
        let records = |view: &View| view.records_after(from).cloned().collect::<Vec<_>>();
        prop_assert_eq!(records(&eager_view), records(&lazy_view));
        finish_compaction(&mut lazy);
        prop_assert_eq!(eager_view.sizes(), lazy.publish().sizes());
    }

    /// Records that are not checkpointed stay in the revision log, regardless of compaction progress.
    #[test]
    fn compaction_waits_for_the_checkpoint(steps in steps(), mark in 1_i64..30) {
        let mut store = Store::empty();
        store.publish().note_checkpointed(Revision(mark));
        let mut model = ReferenceStore::new();
        for (number, step) in steps.iter().enumerate() {
            store.apply(LogIndex(number as u64 + 1), TERM, &step.command);
            let _ = model.apply(&step.command);
            finish_compaction(&mut store);
        }
        let after = |view: &View| view.records_after(Revision(mark)).map(key_value).collect::<Vec<_>>();
        let view = store.publish();
        prop_assert!(!view.compaction_pending());
        prop_assert_eq!(after(&view), model.changes_after(mark));
        view.note_checkpointed(view.revision());
        // Now that everything is checkpointed, publishing releases the compacted records. Changes at the compacted
        // revision itself can still be watched.
        let released = store.publish();
        let first = released.records_after(Revision(0)).next();
        prop_assert!(first.is_none_or(|first| first.mod_revision() >= released.compacted()));
    }
}

/// Membership and empty entries advance the applied index without changing the data.
#[test]
fn entries_without_command_advance_applied_index() {
    let mut store = Store::empty();
    store.note_applied(LogIndex(1), TERM);
    store.set_membership(LogIndex(4), Term(2), Bytes::from_static(b"members"));
    assert_eq!(
        store.views().load().applied().0,
        LogIndex(0),
        "nothing is seen before it is published"
    );
    let view = store.publish();
    assert_eq!(
        (view.applied(), view.revision()),
        ((LogIndex(4), Term(2)), Revision(1))
    );
    assert_eq!(store.views().load().membership().as_ref(), b"members");
}
