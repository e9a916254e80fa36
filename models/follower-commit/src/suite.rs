//! Lists the searches that CI runs.

use crate::properties::{
    NO_LOST_ENTRY, NO_STALE_READ, NO_STALE_RENEWAL, NO_STALE_SLOW_READ, READ_INDEX_IN_LOG,
};
use crate::scenario::{Bug, Bug::*, Feature, Feature::*, Goal, Goal::*, Scenario, Start, Start::*};

/// A name, the usual and the deep bounds, and the rest of a scenario.
type CorrectRow = (
    &'static str,
    [(u8, u8); 2],
    Start,
    &'static [Feature],
    &'static [Goal],
);

/// A bug, a property that it must violate, and the rest of a scenario.
type BrokenRow = (Bug, &'static str, (u8, u8), Start, &'static [Feature]);

#[rustfmt::skip]
const CORRECT: &[CorrectRow] = &[
    ("elections",       [(3, 2), (3, 3)], Uniform(3, 0), &[Puts], &[FollowerFirst, Inherited, ReadWaits]),
    ("unsynced",        [(2, 2), (2, 3)], Uniform(3, 0), &[Puts, UnsyncedFollowers], &[FollowerFirst, Inherited]),
    ("slow-reads",      [(1, 2), (2, 2)], Uniform(3, 0), &[Puts, SlowReads], &[ReadCompletes]),
    ("renewals",        [(1, 2), (2, 2)], Uniform(3, 0), &[Puts, Leases], &[RenewalSkipsPut]),
    ("shrinking",       [(2, 2), (2, 3)], Uniform(3, 0), &[Puts, Changes], &[DuringChange, TwoVoters]),
    ("learner",         [(1, 2), (2, 2)], Uniform(3, 1), &[Puts, Changes], &[DuringChange]),
    ("swap",            [(1, 2), (1, 3)], Uniform(3, 1), &[Puts, Swaps], &[DuringChange]),
    ("from-four",       [(1, 2), (2, 2)], Uniform(4, 0), &[Puts, Changes], &[AfterChange]),
    ("from-joint",      [(1, 2), (2, 2)], Joint,         &[Puts], &[AfterChange]),
    ("growing",         [(0, 3), (0, 3)], Uniform(3, 2), &[Puts, Changes], &[DuringChange, FiveVoters]),
    ("relaxed",         [(2, 2), (3, 2)], Uniform(3, 0), &[Puts, Relaxed], &[InLaterTerm]),
    ("relaxed-changes", [(1, 2), (2, 2)], Uniform(4, 0), &[Changes, Relaxed], &[InLaterTerm, DuringChange]),
];

/// Every invariant appears at least once, which shows that it can fail.
#[rustfmt::skip]
const BROKEN: &[BrokenRow] = &[
    (AnnouncesUnsynced,          NO_LOST_ENTRY,      (1, 1), Uniform(3, 0), &[Puts]),
    (AnnouncesToLearner,         NO_LOST_ENTRY,      (1, 1), Uniform(3, 1), &[Puts]),
    (AnnouncesWithFourVoters,    NO_LOST_ENTRY,      (2, 2), Uniform(4, 0), &[Changes]),
    (AnnouncesWithFiveVoters,    NO_LOST_ENTRY,      (1, 1), Uniform(5, 0), &[Puts]),
    (AnnouncesWhileJoint,        NO_LOST_ENTRY,      (2, 2), Joint,         &[]),
    (AnnouncementOutlivesTerm,   READ_INDEX_IN_LOG,  (2, 3), Uniform(3, 0), &[Puts]),
    (CountsUnsynced,             NO_LOST_ENTRY,      (1, 1), Uniform(3, 0), &[Puts, UnsyncedFollowers]),
    (CountsEarlierTerm,          NO_LOST_ENTRY,      (3, 2), Uniform(3, 0), &[Puts]),
    (CountsInLaterTerm,          NO_LOST_ENTRY,      (3, 2), Uniform(3, 0), &[Puts]),
    (ReadIgnoresAnnouncement,    NO_STALE_READ,      (0, 1), Uniform(3, 0), &[Puts]),
    (ReadIgnoresAnnouncement,    NO_STALE_SLOW_READ, (0, 1), Uniform(3, 0), &[Puts, SlowReads]),
    (RenewalIgnoresAnnouncement, NO_STALE_RENEWAL,   (0, 1), Uniform(3, 0), &[Leases]),
    (RenewalIgnoresPermissions,  NO_STALE_RENEWAL,   (0, 1), Uniform(3, 0), &[Leases]),
    (RenewalIgnoresAttachments,  NO_STALE_RENEWAL,   (0, 1), Uniform(3, 0), &[Leases]),
];

/// A scenario and its expected result.
pub(crate) struct Search {
    pub(crate) name: String,
    pub(crate) scenario: Scenario,
    pub(crate) violates: Option<&'static str>,
}

/// A deep run omits the scenarios that have no deeper bounds.
pub(crate) fn searches(is_deep: bool) -> Vec<Search> {
    let broken = BROKEN
        .iter()
        .map(|&(bug, property, bounds, start, features)| Search {
            name: format!("{bug:?}"),
            scenario: Scenario {
                start,
                features,
                goals: &[],
                bounds,
                bug: Some(bug),
            },
            violates: Some(property),
        });
    let correct = CORRECT
        .iter()
        .filter(|(_, [usual, deep], ..)| !is_deep || usual != deep)
        .map(|&(name, bounds, start, features, goals)| Search {
            name: name.to_owned(),
            scenario: Scenario {
                start,
                features,
                goals,
                bounds: bounds[usize::from(is_deep)],
                bug: None,
            },
            violates: None,
        });
    broken.chain(correct).collect()
}
