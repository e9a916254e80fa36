//! Merges the changes that members report for each revision, and checks that they agree.
//!
//! It does not check whether the reports are correct.

use super::{Findings, Invariant};
use crate::history::{Change, Event, EventExt, Revision};
use std::collections::BTreeMap;

/// The revision of an empty store. The first write creates the next one.
pub const EMPTY_REVISION: Revision = 1;

/// The events of every revision, without previous values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witness {
    changes: Vec<Vec<Event>>,
}

impl Witness {
    /// Creates a witness from the events of revisions 2, 3 and so on.
    pub fn of(changes: Vec<Vec<Event>>) -> Witness {
        Witness { changes }
    }

    /// Returns the latest known revision.
    pub fn last(&self) -> Revision {
        EMPTY_REVISION + self.changes.len() as Revision
    }

    /// Returns the events of a revision, or `None` if the revision is unknown.
    pub fn at(&self, revision: Revision) -> Option<&[Event]> {
        let place = usize::try_from(revision - EMPTY_REVISION - 1).ok()?;
        self.changes.get(place).map(Vec::as_slice)
    }

    /// Iterates over the revisions and their events, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Revision, &[Event])> {
        (EMPTY_REVISION + 1..).zip(self.changes.iter().map(Vec::as_slice))
    }
}

/// Merges the changes of all members. Conflicts and gaps are reported, and revisions after a gap are ignored.
pub(super) fn merge(changes: &[Change], findings: &mut Findings) -> Witness {
    let mut told: BTreeMap<Revision, (u64, Vec<Event>)> = BTreeMap::new();
    for change in changes {
        let events: Vec<Event> = change.events.iter().map(EventExt::bare).collect();
        let Change { member, revision, .. } = change;
        if events.is_empty()
            || events
                .iter()
                .any(|event| event.changed().mod_revision != *revision)
        {
            findings.add(Invariant::OneStory, || {
                format!(
                    "member {member} says of revision {revision}: {events:?}, which is not a change of it"
                )
            });
        }
        match told.get(revision) {
            None => {
                told.insert(*revision, (*member, events));
            }
            Some((first, other)) if *other != events => findings.add(Invariant::OneStory, || {
                format!(
                    "revision {revision} is {other:?} to member {first}, but {events:?} to member {member}"
                )
            }),
            Some(_) => {}
        }
    }
    let mut witness = Witness::default();
    for (revision, (_, events)) in told {
        let wanted = witness.last() + 1;
        if revision != wanted {
            findings.add(Invariant::OneStory, || {
                format!("no member tells what happened at revision {wanted}, but one does of {revision}")
            });
            break;
        }
        witness.changes.push(events);
    }
    witness
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{deleted, put};

    fn found(changes: &[(u64, Revision, Vec<Event>)]) -> (Revision, usize) {
        let changes: Vec<Change> = changes
            .iter()
            .map(|(member, revision, events)| Change {
                member: *member,
                revision: *revision,
                events: events.clone(),
            })
            .collect();
        let mut findings = Findings::default();
        (merge(&changes, &mut findings).last(), findings.kept.len())
    }

    #[test]
    fn merges_consistent_members() {
        let (two, three) = (vec![put("a", "1", 2, 2, 1)], vec![deleted("a", 3)]);
        let changes = [
            (2, 3, three.clone()),
            (1, 2, two.clone()),
            (1, 3, three),
            (2, 2, two),
        ];
        assert_eq!(found(&changes), (3, 0));
        assert_eq!(found(&[]), (1, 0));
    }

    #[test]
    fn detects_divergent_members_and_gaps() {
        let put_one = vec![put("a", "1", 2, 2, 1)];
        let put_two = vec![put("a", "2", 2, 2, 1)];
        assert_eq!(found(&[(1, 2, put_one.clone()), (2, 2, put_two)]), (2, 1));
        assert_eq!(
            found(&[(1, 2, put_one.clone()), (1, 4, vec![deleted("a", 4)])]),
            (2, 1)
        );
        assert_eq!(found(&[(1, 2, vec![])]), (2, 1), "an empty change");
        assert_eq!(
            found(&[(1, 3, put_one)]),
            (1, 2),
            "filed under the wrong revision, and a hole"
        );
    }
}
