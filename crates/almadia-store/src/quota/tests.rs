//! Tests the accounting and the enforcement of quotas.

use super::*;
use crate::apply::{ResponseMode, apply};
use crate::restore::{RestoredState, restore};
use crate::usage::tests::{delete as delete_range, put};
use almadia_command::{
    AlarmChange, AlarmKind, Compare, CompareTarget, Kind, LeaseGrant, LeaseRevoke, Operation, OperationKind,
    Put, Revision, Term, Txn,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

fn quota(prefix: &'static str, bytes: Option<u64>, keys: Option<u64>) -> Quota {
    let mut quota = Quota::default();
    (quota.prefix, quota.bytes, quota.keys) = (prefix.into(), bytes, keys);
    quota
}

fn state_with(quotas: &[Quota]) -> View {
    let mut state = View::empty();
    quotas.iter().for_each(|quota| set(&mut state, quota).unwrap());
    state
}

/// Applies a command; the error names the quota that rejected it. The preview must predict the same.
fn run(state: &mut View, kind: Kind) -> Result<(), String> {
    state.applied.0.0 += 1;
    let before = (state.revision, state.hash, state.sizes());
    let predicted = state.quota_exceeded_by(&kind.clone().into());
    match apply(state, Term(1), &kind.clone().into(), ResponseMode::Yes) {
        Ok(_) => {
            assert_eq!(predicted, None);
            Ok(())
        }
        Err(refusal) => {
            assert!(matches!(refusal, Refusal::NoSpace), "{refusal:?}");
            assert_eq!((state.revision, state.hash, state.sizes()), before);
            let exceeded = state.exceeded_quota(Some(state.applied.0), None);
            assert_eq!(state.exceeded_quota(None, Some(&kind)), exceeded);
            let is_tried = !matches!(&kind, Kind::Txn(txn) if preview::has_range(txn));
            assert_eq!(predicted, exceeded.clone().filter(|_| is_tried));
            Err(exceeded.map_or("alarm".to_owned(), |exceeded| exceeded.to_string()))
        }
    }
}

fn write(state: &mut View, key: &str, value_len: usize) -> Result<(), String> {
    run(state, Kind::Put(put(key, value_len)))
}

fn operations(kinds: impl IntoIterator<Item = OperationKind>) -> Vec<Operation> {
    kinds
        .into_iter()
        .map(|kind| Operation { kind: Some(kind) })
        .collect()
}

fn txn(kinds: impl IntoIterator<Item = OperationKind>) -> Txn {
    Txn {
        success: operations(kinds),
        ..Txn::default()
    }
}

fn used(state: &View) -> Vec<(u64, u64)> {
    let quotas = state.quotas.iter();
    quotas
        .map(|status| (status.used_bytes, status.used_keys))
        .collect()
}

fn restored(state: &View) -> View {
    let saved = RestoredState {
        applied: state.applied,
        membership: Bytes::new(),
        revision: state.revision,
        compacted: state.compacted,
        sections: state.sections(),
        records: state
            .recent_after(Revision(0))
            .map(std::borrow::Cow::into_owned)
            .collect(),
    };
    restore(saved).unwrap()
}

#[test]
fn quota_can_be_filled_exactly_and_error_reports_limit() {
    let mut state = state_with(&[quota("/a/", Some(20), None), quota("/b\n/", None, Some(2))]);
    write(&mut state, "/a/x", 16).unwrap();
    let error = write(&mut state, "/a/x", 17).unwrap_err();
    assert_eq!(error, r#"quota exceeded for prefix "/a/": the limit is 20 bytes"#);
    for key in ["/b\n/1", "/b\n/2", "/b\n/2", "/a", "/c"] {
        write(&mut state, key, 1000).unwrap();
    }
    let error = write(&mut state, "/b\n/3", 0).unwrap_err();
    assert_eq!(error, r#"quota exceeded for prefix "/b\n/": the limit is 2 keys"#);
    assert!(!state.alarms.is_raised(AlarmKind::NoSpace));
}

/// Encoded size grows with the revision and version, and that growth must not be charged to the quota.
#[test]
fn quota_below_current_usage_rejects_only_growth() {
    let mut state = View::empty();
    write(&mut state, "/a/x", 200).unwrap();
    write(&mut state, "/a/y", 200).unwrap();
    set(&mut state, &quota("/a/", Some(10), Some(0))).unwrap();
    assert_eq!(used(&state), [(408, 2)]);
    for _ in 0..130 {
        write(&mut state, "/a/x", 200).unwrap();
    }
    write(&mut state, "/a/x", 100).unwrap();
    write(&mut state, "/a/x", 101).unwrap_err();
    run(&mut state, Kind::DeleteRange(delete_range("/a/y", ""))).unwrap();
    write(&mut state, "/a/y", 0).unwrap_err();
    assert_eq!(used(&state), [(104, 1)]);
}

#[test]
fn txn_is_charged_net_effect_of_executed_branch() {
    let mut state = state_with(&[quota("/a/", None, Some(1))]);
    let add = |key| OperationKind::Put(put(key, 1));
    let nested = OperationKind::Txn(txn([add("/a/2")]));
    run(&mut state, Kind::Txn(txn([add("/other"), add("/a/1"), nested]))).unwrap_err();
    assert_eq!(state.usage(b"").keys, 0);

    write(&mut state, "/a/1", 1).unwrap();
    let remove = OperationKind::DeleteRange(delete_range("/a/1", ""));
    run(&mut state, Kind::Txn(txn([add("/a/2"), remove]))).unwrap();
    let not_taken = Txn {
        compares: vec![Compare {
            key: "/a/2".into(),
            target: Some(CompareTarget::Version(7)),
            ..Compare::default()
        }],
        ..txn([add("/a/3")])
    };
    run(&mut state, Kind::Txn(not_taken)).unwrap();
    assert_eq!(used(&state), [(5, 1)]);
}

#[test]
fn lease_revoke_releases_quota() {
    let mut state = state_with(&[quota("", None, Some(1))]);
    let grant = LeaseGrant { id: 7, ttl: 60 };
    run(&mut state, Kind::LeaseGrant(grant)).unwrap();
    run(
        &mut state,
        Kind::Put(Put {
            lease: 7,
            ..put("a", 1)
        }),
    )
    .unwrap();
    run(
        &mut state,
        Kind::Put(Put {
            lease: 7,
            ..put("b", 1)
        }),
    )
    .unwrap_err();
    let revoke = LeaseRevoke {
        id: 7,
        ..LeaseRevoke::default()
    };
    run(&mut state, Kind::LeaseRevoke(revoke)).unwrap();
    assert_eq!(used(&state), [(0, 0)]);
}

#[test]
fn nospace_alarm_is_not_attributed_to_quota() {
    let mut state = state_with(&[quota("", None, Some(0))]);
    write(&mut state, "a", 1).unwrap_err();
    let raise = AlarmChange {
        raise: true,
        member: 1,
        kind: AlarmKind::NoSpace as i32,
    };
    run(&mut state, Kind::Alarm(raise)).unwrap();
    assert_eq!(write(&mut state, "a", 1).unwrap_err(), "alarm");
}

#[test]
fn priority_uses_longest_matching_prefix() {
    let with = |prefix, priority: Option<Priority>| {
        let mut quota = quota(prefix, None, None);
        quota.priority = priority.map(i32::from);
        quota
    };
    let mut state = state_with(&[
        with("/a/b/c/", Some(Priority::Normal)),
        with("/a/", Some(Priority::Low)),
        with("/a/b/", None),
        with("/a/a", Some(Priority::High)),
    ]);
    let found =
        ["/a", "/a/ab", "/a/b/d", "/a/b/c/", "/a/z", "/b"].map(|key| state.quotas.priority(key.as_bytes()));
    let (low, normal, high) = (Priority::Low, Priority::Normal, Priority::High);
    assert_eq!(found, [normal, high, low, normal, low, normal]);

    set(&mut state, &with("/a/", Some(high))).unwrap();
    delete(&mut state, b"/a/a").unwrap();
    assert!(state.quotas.has_high_priority());
    set(&mut state, &with("/a/", None)).unwrap();
    assert!(!state.quotas.has_high_priority());
}

#[test]
fn table_matches_golden_bytes_and_keeps_configured_flag() {
    assert!(View::empty().quotas.encode().is_empty());
    let mut state = state_with(&[quota("a", Some(0), Some(2))]);
    assert_eq!(
        state.quotas.encode()[..],
        *b"\x0a\x07\x0a\x01a\x10\0\x18\x02\x10\x01"
    );
    delete(&mut state, b"a").unwrap();
    assert!(matches!(delete(&mut state, b"a"), Err(Refusal::KeyNotFound)));
    assert!(restored(&state).quotas.is_configured());
    assert!(QuotaTable::decode(Bytes::from_static(b"\x0a\0\x0a\0")).is_err());
}

/// The table has enough rules for a tree of several levels.
#[test]
fn many_nested_quotas_are_found_in_any_order_of_changes() {
    let (mut state, mut model) = (View::empty(), std::collections::BTreeSet::new());
    for step in 0..3000 {
        let mut quota = quota("", None, None);
        quota.prefix = (step * 7919 % 1201).to_string().into();
        if model.remove(&quota.prefix) {
            delete(&mut state, &quota.prefix).unwrap();
        } else {
            set(&mut state, &quota).unwrap();
            model.insert(quota.prefix);
        }
        let key = (step * 31 % 1300).to_string().into_bytes();
        let expected = (1..=key.len()).rev().filter_map(|len| model.get(&key[..len]));
        assert!(
            expected.eq(state.quotas.covering(&key).map(|quota| &quota.prefix)),
            "{step}"
        );
    }
}

/// A view holds each earlier state, as in a member. Copying the table would cost 100 times as much.
#[test]
fn changes_copy_only_the_affected_quotas() {
    let phases: [fn(&mut View, String); 3] = [
        |state, prefix| {
            let mut quota = quota("", None, Some(1));
            quota.prefix = prefix.into();
            set(state, &quota).unwrap();
        },
        |state, prefix| write(state, &prefix, 1).unwrap(),
        |state, prefix| delete(state, prefix.as_bytes()).unwrap(),
    ];
    let [small, large] = [100, 1000].map(|count| {
        let mut state = state_with(&[quota("/", None, None)]);
        phases.map(|phase| {
            let measured = allocation_counter::measure(|| {
                for at in 0..count {
                    let _published = state.quotas.clone();
                    phase(&mut state, format!("/{at}/"));
                }
            });
            measured.bytes_total
        })
    });
    let is_linear = small.iter().zip(large).all(|(small, large)| large < 25 * small);
    assert!(is_linear, "{small:?} {large:?}");
}

const PREFIXES: [&str; 6] = ["", "a", "aa", "ab", "aba", "b"];

/// Computes the usage of a prefix in the model, which maps keys to value lengths.
fn sums(model: &BTreeMap<String, usize>, prefix: &str) -> (u64, u64) {
    let inside = || model.iter().filter(|(key, _)| key.starts_with(prefix));
    let bytes: usize = inside().map(|(key, len)| key.len() + len).sum();
    (bytes as u64, inside().count() as u64)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Nested quotas that change between transactions behave like a map-based model, even after a restore.
    #[test]
    fn nested_quotas_match_model(steps in proptest::collection::vec((
        proptest::option::weighted(0.3, (0..PREFIXES.len(), proptest::option::of((0u64..900, 0u64..8)))),
        proptest::collection::btree_map("[ab]{1,3}", proptest::option::weighted(0.7, 0usize..200), 1..4),
    ), 1..60)) {
        let (mut state, mut model, mut limits) = (View::empty(), BTreeMap::new(), BTreeMap::new());
        for (change, writes) in steps {
            match change {
                Some((at, Some((bytes, keys)))) => {
                    set(&mut state, &quota(PREFIXES[at], Some(bytes), Some(keys))).unwrap();
                    limits.insert(PREFIXES[at], (bytes, keys));
                }
                Some((at, None)) => {
                    let deleted = delete(&mut state, PREFIXES[at].as_bytes());
                    prop_assert_eq!(deleted.is_ok(), limits.remove(PREFIXES[at]).is_some());
                    if writes.len() == 1 {
                        state = restored(&state);
                    }
                }
                None => {}
            }
            let mut next = model.clone();
            let kinds = writes.into_iter().map(|(key, value_len)| match value_len {
                Some(value_len) => {
                    next.insert(key.clone(), value_len);
                    OperationKind::Put(put(&key, value_len))
                }
                None => {
                    next.remove(&key);
                    let mut delete = delete_range("", "");
                    delete.key = key.into();
                    OperationKind::DeleteRange(delete)
                }
            });
            let result = run(&mut state, Kind::Txn(txn(kinds)));
            let fits = limits.iter().all(|(prefix, (bytes, keys))| {
                let (before, after) = (sums(&model, prefix), sums(&next, prefix));
                after.0 <= before.0.max(*bytes) && after.1 <= before.1.max(*keys)
            });
            prop_assert_eq!(result.is_ok(), fits);
            if fits {
                model = next;
            }
            let expected: Vec<_> = limits.keys().map(|prefix| sums(&model, prefix)).collect();
            prop_assert_eq!(used(&state), expected);
        }
    }
}

/// A store with two keys of 100,000 bytes each under `/a/`, a quota of `limit` bytes, and a priority for the key `/a/h`.
fn full_state(version: u32, limit: u64, priority: Priority) -> View {
    let mut state = View::empty();
    crate::cluster::execute(
        &mut state,
        &almadia_command::ControlKind::RaiseVersion(version).into(),
        &[],
    )
    .unwrap();
    for key in ["/a/h", "/a/n"] {
        write(&mut state, key, 99_996).unwrap();
    }
    let mut heartbeats = quota("/a/h", None, None);
    heartbeats.set_priority(priority);
    for quota in [heartbeats, quota("/a/", Some(limit), None)] {
        set(&mut state, &quota).unwrap();
    }
    restored(&state)
}

/// The KiB by which a key of [`full_state`] can grow.
fn growth_kib(state: &mut View, key: &str) -> usize {
    (1..)
        .take_while(|kib| write(state, key, 99_996 + kib * 1024).is_ok())
        .count()
}

#[test]
fn small_overwrites_exceed_a_full_quota_by_a_bounded_allowance() {
    for limit in [200_000, 10] {
        let state = &mut full_state(4, limit, Priority::High);
        write(state, "/a/new", 0).unwrap_err();
        write(state, "/a/n", 105_000).unwrap_err();
        assert_eq!(growth_kib(state, "/a/n"), 64);
        assert_eq!(growth_kib(state, "/a/h"), 64);
    }
}

/// Half of the data is deleted, which leaves the usage above or 10 KiB below the limit. Version 4 keeps its outcome.
#[test]
fn allowance_baseline_falls_with_usage() {
    for (version, limit, expected_kib) in [(5, 10, 64), (5, 110_240, 74), (4, 10, 161), (4, 110_240, 161)] {
        let state = &mut full_state(version, limit, Priority::High);
        run(state, Kind::DeleteRange(delete_range("/a/h", ""))).unwrap();
        assert_eq!(growth_kib(state, "/a/n"), expected_kib);
        write(&mut restored(state), "/a/n", 99_996 + (expected_kib + 1) * 1024).unwrap_err();
    }
}

#[test]
fn allowance_requires_cluster_version_and_high_priority_prefix() {
    for (version, priority) in [(3, Priority::High), (4, Priority::Normal)] {
        assert_eq!(growth_kib(&mut full_state(version, 200_000, priority), "/a/h"), 0);
    }
    let wire = WireQuotas::decode(full_state(3, 10, Priority::High).quotas.encode()).unwrap();
    assert!(wire.baselines.is_empty(), "earlier releases compare this section");
}
