//! Compares a store that uses range tombstones with one that deletes key by key.

use crate::disk::{DiskStore, Options};
use crate::usage::tests::{delete, put};
use crate::{PagingBudget, Record, Store, View};
use almadia_command::{
    Compact, Control, ControlKind, DeleteRange, Entry, Kind, LeaseGrant, LeaseId, LeaseRevoke, LogIndex,
    Operation, OperationKind, Put, Quota, Range, Revision, Term, Txn,
};
use almadia_disk::MemDisk;
use proptest::prelude::*;
use std::sync::Arc;

/// Enough for an index of three levels.
const KEYS: usize = 900;

fn key(number: usize) -> String {
    format!("{:03}", number.min(999))
}

fn txn(kinds: impl IntoIterator<Item = OperationKind>) -> Kind {
    let success = (kinds.into_iter().map(|kind| Operation { kind: Some(kind) })).collect();
    Kind::Txn(Txn {
        success,
        ..Txn::default()
    })
}

fn puts(keys: impl Iterator<Item = String>, lease: i64) -> impl Iterator<Item = OperationKind> {
    keys.enumerate().map(move |(at, key)| {
        OperationKind::Put(Put {
            lease,
            prev_kv: true,
            ..put(&key, at % 9)
        })
    })
}

fn entry(kind: Kind) -> Entry {
    let mut entry = Entry::from(almadia_command::Command::from(kind));
    entry.time_ms = 1000;
    entry
}

fn control(kind: ControlKind) -> Entry {
    Control::from(kind).into()
}

fn grant(id: i64) -> Entry {
    entry(Kind::LeaseGrant(LeaseGrant { id, ttl: 60 }))
}

fn revoke(id: i64) -> Entry {
    entry(Kind::LeaseRevoke(LeaseRevoke {
        id,
        ..LeaseRevoke::default()
    }))
}

fn quota(prefix: String, bytes: u64) -> Entry {
    let mut quota = Quota::default();
    (quota.prefix, quota.bytes) = (prefix.into(), Some(bytes));
    control(ControlKind::SetQuota(quota))
}

fn open(disk: &MemDisk, paging: &Arc<PagingBudget>) -> (DiskStore, Store) {
    let (files, mut store) =
        DiskStore::open_paged(Arc::new(disk.clone()), Options::deterministic(), Some(paging)).unwrap();
    store.enable_range_tombstones();
    (files, store)
}

fn apply(store: &mut Store, entry: &Entry) -> crate::Outcome {
    let index = LogIndex(store.publish().applied().0.0 + 1);
    let mut outcome = store.apply_entry(index, Term(1), entry);
    if let Ok(response) = &mut outcome.result {
        store.publish().load_answer(response).unwrap();
    }
    outcome
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<Entry>),
    /// Compacts at this many revisions before the current one.
    Compact(i64),
    Slice(usize),
    Checkpoint,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let written = (0..KEYS, 1..80_usize, 1..6_usize, 0..3_i64).prop_map(|(first, count, stride, lease)| {
        puts((first..KEYS).step_by(stride).take(count).map(key), lease).collect()
    });
    let deleted = (
        0..KEYS,
        prop_oneof![1..5_usize, 1..60_usize, 1..KEYS],
        any::<bool>(),
    )
        .prop_map(|(first, count, prev_kv)| {
            vec![OperationKind::DeleteRange(DeleteRange {
                prev_kv,
                key: key(first).into(),
                range_end: key(first + count).into(),
            })]
        });
    prop_oneof![
        8 => prop::collection::vec(prop_oneof![written, deleted], 1..4).prop_map(|parts| Step::Apply(vec![entry(txn(parts.concat()))])),
        2 => (1..3_i64).prop_map(|id| Step::Apply(vec![revoke(id), grant(id)])),
        2 => ("[0-8]{1,2}", 0..900_u64).prop_map(|(prefix, bytes)| Step::Apply(vec![quota(prefix, bytes)])),
        2 => (0..3_i64).prop_map(Step::Compact),
        4 => (0..30_usize).prop_map(Step::Slice),
        2 => Just(Step::Checkpoint),
        1 => Just(Step::Restart),
    ]
}

fn assert_same(view: &View, expected: &View, (first, count): (usize, usize)) {
    let oldest = view.compacted().0.max(view.revision().0 - 2).max(1);
    for revision in [0, oldest, view.revision().0] {
        let range = Range {
            key: key(first).into(),
            range_end: key(first + count).into(),
            revision,
            limit: 20,
            sort_order: (first % 3) as i32,
            ..Range::default()
        };
        assert_eq!(view.range(&range), expected.range(&range));
    }
    let stored = |record: Result<std::borrow::Cow<'_, Record>, _>| {
        record.map(|it| (it.position(), it.stored_bytes().to_vec()))
    };
    for from in [(Revision(oldest), count as u32), (view.revision(), 0)] {
        let changes = |view: &View| Vec::from_iter(view.changes_from(from).take(100).map(stored));
        assert_eq!(changes(view), changes(expected));
    }
    let key = key(first).into_bytes();
    assert!(view.history(&key, None).eq(expected.history(&key, None)));
    assert!(view.quotas().iter().eq(expected.quotas().iter()));
    assert_eq!(view.sizes().keys, expected.sizes().keys);
    assert_eq!(
        view.usage(&key[..2]).live_bytes,
        expected.usage(&key[..2]).live_bytes
    );
    assert!(
        view.lease_keys(LeaseId(1))
            .eq(expected.leases().key_copies(LeaseId(1)))
    );
    // Not always, so that the expansion also gets to compute the hash.
    if first % 4 == 0 {
        assert_eq!(view.sections(), expected.sections());
        assert!((view.sealed()).is_none_or(|sealed| sealed.hash() == expected.sealed().unwrap().hash()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Members expand at their own pace, and earlier releases not at all, so nothing may depend on it.
    #[test]
    fn range_tombstones_change_no_result(steps in prop::collection::vec((step(), (0..KEYS, 0..300_usize)), 1..30)) {
        let (disk, paging, mut plain) = (MemDisk::new(), PagingBudget::eager(1), Store::empty());
        let (mut files, mut store) = open(&disk, &paging);
        let initial = (0..KEYS).flat_map(|at| puts([key(at)].into_iter(), (if at < 300 { at % 3 } else { at / 200 % 3 }) as i64));
        let setup = vec![control(ControlKind::RaiseVersion(4)), quota(String::new(), 1 << 20), grant(1), grant(2), entry(txn(initial))];
        for (step, probe) in [(Step::Apply(setup), (0, 0))].into_iter().chain(steps) {
            let mut entries = Vec::new();
            match step {
                Step::Apply(more) => entries = more,
                Step::Compact(back) => entries.push(entry(Kind::Compact(Compact { revision: store.revision().0 - back, physical: false }))),
                Step::Slice(size) => _ = store.compact_slice(size),
                Step::Checkpoint | Step::Restart => {
                    files.checkpoint(&store.publish()).unwrap();
                    while files.collect_garbage(&store.publish()).unwrap() {}
                    if matches!(step, Step::Restart) {
                        (files, store) = open(&disk, &paging);
                    }
                }
            }
            for entry in &entries {
                prop_assert_eq!(apply(&mut store, entry), apply(&mut plain, entry));
            }
            assert_same(&store.publish(), &plain.publish(), probe);
        }
        files.checkpoint(&store.publish()).unwrap();
        while store.compact_slice(50) | plain.compact_slice(50) {}
        let (view, expected) = (store.publish(), plain.publish());
        assert_same(&view, &expected, (0, KEYS));
        prop_assert_eq!((view.sizes(), view.leases()), (expected.sizes(), expected.leases()));
        prop_assert!(view.range_tombstones.is_empty());
    }
}

/// Neither the deletion nor the writes after it visit its keys, and its memory does not depend on their length.
#[test]
fn large_deletion_defers_the_work_for_each_key() {
    let long_key = |number: usize| format!("{number:01000}");
    for deletion in [revoke(1), entry(Kind::DeleteRange(delete("0", "1")))] {
        let (mut files, mut store) = open(&MemDisk::new(), &PagingBudget::new(u64::MAX, |work| work()));
        apply(&mut store, &grant(1));
        apply(&mut store, &entry(txn(puts((0..3000).map(long_key), 1))));
        let before = store.publish();
        // A client may repeat its request.
        for entry in [&deletion, &deletion, &entry(Kind::Put(put(&long_key(7), 0)))] {
            apply(&mut store, entry);
        }
        let view = store.publish();
        assert_eq!((view.sizes().keys, view.sizes().revisions), (1, 3002));
        assert!(view.revlog_bytes - before.revlog_bytes < 10 * 3000);
        assert!(view.needs_checkpoint());
        files.checkpoint(&view).unwrap();
        while store.compact_slice(64) {}
        assert!(
            store.publish().memory().record_bytes < 3000,
            "the deleted records are evicted"
        );
    }
}
