//! Checks that revisions and versions increase by one and never decrease on a member.
//!
//! Values are not checked here.

use super::witness::{EMPTY_REVISION, Witness};
use super::{Findings, Invariant};
use crate::history::{EventExt, History, Outcome, Request, Revision};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Checks the key versions in the witness and the revisions that each member returned.
pub(super) fn check(history: &History, witness: &Witness, findings: &mut Findings) {
    check_versions(witness, findings);
    check_members(history, findings);
}

/// Checks that each put increments the key's version and that each delete removes an existing key.
fn check_versions(witness: &Witness, findings: &mut Findings) {
    // Create revision and version of each live key.
    let mut there: BTreeMap<&Bytes, (Revision, i64)> = BTreeMap::new();
    for (revision, events) in witness.iter() {
        for event in events {
            let kv = event.changed();
            let before = there.get(&kv.key).copied();
            let is_right = match before {
                _ if !event.is_put() => before.is_some(),
                None => kv.create_revision == revision && kv.version == 1,
                Some((created, version)) => kv.create_revision == created && kv.version == version + 1,
            };
            if !is_right {
                findings.add(Invariant::Revisions, || {
                    format!("{event:?} does not follow from (create revision, version) {before:?}")
                });
            }
            match event.is_put() {
                true => there.insert(&kv.key, (kv.create_revision, kv.version)),
                false => there.remove(&kv.key),
            };
        }
    }
}

/// Checks that a member never returns an older revision to a later call.
fn check_members(history: &History, findings: &mut Findings) {
    let mut moments: BTreeMap<u64, Vec<(u64, bool, Revision, usize)>> = BTreeMap::new();
    for (number, call) in history.calls.iter().enumerate() {
        // As in etcd, a keep-alive header has the revision from before the request was executed. Right after a restart,
        // this may be lower than a revision that the member returned earlier.
        if matches!(call.request, Request::LeaseKeepAlive(_)) {
            continue;
        }
        if let (Some(member), Outcome::Done(answer)) = (call.member, &call.outcome) {
            let of_member = moments.entry(member).or_default();
            // At equal times the invocation sorts first, so the two calls overlap.
            of_member.push((call.invoked_us, false, answer.revision, number));
            of_member.push((call.returned_us, true, answer.revision, number));
        }
    }
    for (member, mut of_member) in moments {
        of_member.sort_unstable();
        let mut shown = EMPTY_REVISION;
        let mut owed: BTreeMap<usize, Revision> = BTreeMap::new();
        for (_, is_return, revision, number) in of_member {
            if !is_return {
                owed.insert(number, shown);
                continue;
            }
            let owed = owed.remove(&number).unwrap_or(shown);
            if revision < owed {
                findings.add(Invariant::Revisions, || {
                    let call = &history.calls[number];
                    format!("member {member} had shown revision {owed} before {call:?} was invoked")
                });
            }
            shown = shown.max(revision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{at_member, deleted, found, get_at, put};
    use crate::history::Event;

    #[track_caller]
    fn check_witness(changes: Vec<Vec<Event>>, expected: usize) {
        let history = History::default();
        assert_eq!(
            found(|findings| check(&history, &Witness::of(changes), findings)),
            expected
        );
    }

    #[test]
    fn accepts_valid_history() {
        check_witness(
            vec![
                vec![put("a", "1", 2, 2, 1)],
                vec![put("a", "2", 2, 3, 2), put("b", "1", 3, 3, 1)],
                vec![deleted("a", 4)],
                vec![put("a", "3", 5, 5, 1)],
            ],
            0,
        );
    }

    #[test]
    fn detects_wrong_versions_and_create_revisions() {
        let first = || vec![put("a", "1", 2, 2, 1)];
        check_witness(vec![first(), vec![put("a", "2", 2, 3, 3)]], 1);
        check_witness(vec![first(), vec![put("a", "2", 3, 3, 2)]], 1);
        check_witness(vec![vec![put("a", "1", 1, 2, 1)]], 1);
        check_witness(vec![first(), vec![deleted("b", 3)]], 1);
        check_witness(
            vec![first(), vec![deleted("a", 3)], vec![put("a", "2", 2, 4, 2)]],
            1,
        );
    }

    #[test]
    fn detects_decreasing_revision_on_one_member() {
        let shown = |revisions: &[(u64, u64, Revision)]| {
            let calls = revisions.iter().map(|(invoked, returned, revision)| {
                at_member(1, get_at("a", *invoked, *returned, *revision))
            });
            let history = History {
                calls: calls.collect(),
                ..History::default()
            };
            found(|findings| check(&history, &Witness::default(), findings))
        };
        assert_eq!(shown(&[(1, 2, 5), (3, 4, 5), (5, 6, 7)]), 0);
        assert_eq!(shown(&[(1, 4, 5), (3, 6, 4)]), 0, "they overlap");
        assert_eq!(shown(&[(1, 2, 5), (3, 4, 4)]), 1, "planted: back in time");
    }
}
