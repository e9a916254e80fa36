//! Tests that changes and checks cost about the same in a large table.

use super::*;
use crate::steps;

/// Applies the changes while a view holds each earlier state, as in a member. Returns the allocated bytes.
fn allocated(state: &mut View, kinds: impl Iterator<Item = AuthChangeKind>) -> u64 {
    let measured = allocation_counter::measure(|| {
        for kind in kinds {
            let _published = state.auth.clone();
            change(state, kind).unwrap();
            apply_now(state, "ann", delete("a")).unwrap();
        }
    });
    measured.bytes_total
}

#[test]
fn changes_copy_only_the_affected_entries() {
    let phases: [fn(&str) -> AuthChangeKind; 12] = [
        user_add,
        role_add,
        |name| role_grant(name, READ_WRITE, name, ""),
        |name| user_grant(name, name),
        |name| user_grant(name, "r"),
        |name| user_grant("ann", name),
        |name| role_grant("r", READ_WRITE, name, "\0"),
        |name| role_grant("r", READ, "k", name),
        |name| role_revoke("r", name, "\0"),
        |name| user_revoke("ann", name),
        role_delete,
        user_delete,
    ];
    let [small, large] = [100, 1000].map(|count| {
        let mut state = with_ann();
        phases.map(|kind| allocated(&mut state, (0..count).map(|at| kind(&format!("n{at:04}")))))
    });
    // The trees are one level deeper. Copying a table would cost 100 times as much.
    let is_linear = small.iter().zip(large).all(|(small, large)| large < 20 * small);
    assert!(is_linear, "{small:?} {large:?}");
}

#[test]
fn check_visits_neither_all_roles_of_the_user_nor_all_roles_for_the_key() {
    let mut state = with_ann();
    for name in (0..1000).map(|at| format!("n{at:04}")) {
        for kind in [
            role_add(&name),
            role_grant(&name, WRITE, &name, ""),
            role_grant(&name, WRITE, "shared", ""),
            user_grant("ann", &name),
        ] {
            change(&mut state, kind).unwrap();
        }
    }
    change(&mut state, user_add("bob")).unwrap();
    change(&mut state, user_grant("bob", "r")).unwrap();
    for (user, key, is_permitted) in [
        ("ann", "n0999", true),
        ("ann", "n0500x", false),
        ("bob", "shared", false),
    ] {
        let steps = steps::of(|| assert_eq!(apply_now(&mut state, user, put(key, 0)).is_ok(), is_permitted));
        assert!((1..100).contains(&steps), "{key}: {steps}");
    }
}
