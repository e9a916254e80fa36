//! Compares the bounds with what generated commands really add.

use super::*;
use crate::Store;
use almadia_command::{Compact, LeaseGrant, LeaseRevoke, Term};
use almadia_test_support::TestRng;
use bytes::Bytes;

fn key(rng: &mut TestRng) -> Bytes {
    format!("{:02}{}", rng.below(30), "k".repeat(rng.pick(&[0, 0, 5000]))).into()
}

fn put(rng: &mut TestRng, key: Bytes) -> Put {
    let ignore_value = rng.one_in(4);
    Put {
        key,
        value: vec![
            7;
            if ignore_value {
                0
            } else {
                rng.pick(&[0, 100, 50_000])
            }
        ]
        .into(),
        lease: rng.pick(&[0, 7]),
        ignore_value,
        ..Put::default()
    }
}

fn delete(rng: &mut TestRng) -> DeleteRange {
    let ends = [key(rng), Bytes::new(), Bytes::from_static(&[0])];
    DeleteRange {
        key: key(rng),
        range_end: rng.pick(&ends),
        prev_kv: true,
    }
}

fn command(rng: &mut TestRng, view: &View) -> Kind {
    let key = key(rng);
    let txn = |kinds: Vec<OperationKind>| Txn {
        success: kinds
            .into_iter()
            .map(|kind| Operation { kind: Some(kind) })
            .collect(),
        ..Txn::default()
    };
    match rng.below(40) {
        0 => Kind::DeleteRange(delete(rng)),
        1 => Kind::LeaseRevoke(LeaseRevoke {
            id: 7,
            ..LeaseRevoke::default()
        }),
        2 => Kind::Compact(Compact {
            revision: view.revision().0,
            physical: false,
        }),
        3..6 => Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 60 }),
        6..8 => {
            let nested = OperationKind::Txn(txn(vec![OperationKind::Put(put(rng, key))]));
            Kind::Txn(txn(vec![nested, OperationKind::DeleteRange(delete(rng))]))
        }
        _ => Kind::Put(put(rng, key)),
    }
}

fn apply_within_bounds(store: &mut Store, kind: Kind) {
    let (before, command) = (store.publish(), Command::from(kind));
    let bound = before.growth(&command);
    store.apply(before.applied().0.next(), Term(1), &command);
    let after = store.publish();
    let memory_bytes = after.backlog_bytes().saturating_sub(before.backlog_bytes());
    let written = after.recent_after(before.revision());
    let disk_bytes: u64 = written.map(|record| record.stored_bytes().len() as u64).sum();
    assert!(
        memory_bytes <= bound.memory_bytes && disk_bytes <= bound.disk_bytes,
        "{memory_bytes} in memory, {disk_bytes} on disk, {bound:?}"
    );
}

#[test]
fn real_growth_never_exceeds_the_bound() {
    let (mut rng, mut store) = (TestRng::new(1), Store::empty());
    for _ in 0..5000 {
        let kind = command(&mut rng, &store.publish());
        apply_within_bounds(&mut store, kind);
    }
}

#[test]
fn large_deletions_stay_within_the_bound() {
    let all = DeleteRange {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    let revoke = LeaseRevoke {
        id: 7,
        ..LeaseRevoke::default()
    };
    for deletion in [Kind::DeleteRange(all), Kind::LeaseRevoke(revoke)] {
        for (count, key_len) in [(1000, 1000), (3000, 10), (50, 50_000)] {
            let mut store = Store::empty();
            store.enable_range_tombstones();
            apply_within_bounds(&mut store, Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 60 }));
            for number in 0..count {
                let key = format!("{}{number}", "k".repeat(key_len)).into();
                apply_within_bounds(
                    &mut store,
                    Kind::Put(Put {
                        key,
                        lease: 7,
                        ..Put::default()
                    }),
                );
            }
            apply_within_bounds(&mut store, deletion.clone());
        }
    }
}

#[test]
fn response_counts_previous_values_of_the_range_only() {
    let mut store = Store::empty();
    for (key, len) in [("a/1", 97), ("a/2", 297), ("ab", 9000)] {
        let put = Put {
            key: key.into(),
            value: vec![7; len].into(),
            ..Put::default()
        };
        apply_within_bounds(&mut store, Kind::Put(put));
    }
    for (prev_kv, expected) in [(true, 400), (false, 0)] {
        let delete = DeleteRange {
            key: "a/".into(),
            range_end: "a0".into(),
            prev_kv,
        };
        assert_eq!(
            store.publish().response_bytes(&Kind::DeleteRange(delete).into()),
            expected
        );
    }
}
