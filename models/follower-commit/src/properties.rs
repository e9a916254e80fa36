//! States what must hold in every state, and what must be reachable.

use crate::reads::RenewalOutcome;
use crate::scenario::{Goal, Scenario};
use crate::state::{Member, State};
use stateright::Property;

pub(crate) const NO_LOST_ENTRY: &str = "no applied entry is lost";
pub(crate) const NO_STALE_READ: &str = "no stale read";
pub(crate) const NO_STALE_SLOW_READ: &str = "no stale slow read";
pub(crate) const NO_STALE_RENEWAL: &str = "no stale renewal";
pub(crate) const READ_INDEX_IN_LOG: &str = "the read index is in the leader's log";

pub(crate) fn of(scenario: &Scenario) -> Vec<Property<Scenario>> {
    let mut properties = vec![
        Property::always(NO_LOST_ENTRY, keeps_applied_entries),
        Property::always(NO_STALE_READ, |scenario: &Scenario, state| {
            !any_leader(scenario, state, |leader| {
                scenario.read_index(leader) < state.history.applied.end
                    && scenario.is_confirmable(state, leader)
            })
        }),
        Property::always(NO_STALE_SLOW_READ, |_, state: &State| {
            state
                .read
                .is_none_or(|read| read.confirmed_index().is_none_or(|index| index >= read.seen))
        }),
        Property::always(NO_STALE_RENEWAL, |scenario, state| {
            !any_leader(scenario, state, |leader| may_renew_stale(scenario, state, leader))
        }),
        // Otherwise reads would wait until clients have written that many entries.
        Property::always(READ_INDEX_IN_LOG, |scenario: &Scenario, state| {
            !any_leader(scenario, state, |leader| {
                leader.is_serving() && scenario.read_index(leader) > leader.log.end
            })
        }),
    ];
    properties.extend(scenario.goals.iter().map(|goal| reachability(*goal)));
    properties
}

fn keeps_applied_entries(scenario: &Scenario, state: &State) -> bool {
    let history = &state.history;
    let lacks_entry =
        |leader: &Member| leader.term >= history.applied_term && !leader.log.starts_with(&history.applied);
    !history.has_replaced_entry && !any_leader(scenario, state, lacks_entry)
}

/// Whether any view with which a leader may answer gives another outcome than the newest one that a client has seen.
fn may_renew_stale(scenario: &Scenario, state: &State, leader: &Member) -> bool {
    // The leader lease is assumed to keep its promise, and may last until a successor is elected.
    let has_lease = leader.is_serving() && leader.term == state.history.led_term;
    let seen = state.history.applied;
    (has_lease || scenario.is_confirmable(state, leader))
        && (scenario.renewal_index(leader)..seen.end)
            .any(|applied| RenewalOutcome::after(seen.prefix(applied)) != RenewalOutcome::after(seen))
}

fn reachability(goal: Goal) -> Property<Scenario> {
    match goal {
        Goal::FollowerFirst => {
            Property::sometimes("a follower commits before its leader", |scenario, state| {
                any_overtaken(scenario, state, |_| true)
            })
        }
        Goal::Inherited => Property::sometimes(
            "a later leader has a follower's commit",
            |scenario, state: &State| {
                let history = &state.history;
                history.is_applied_by_follower
                    && any_leader(scenario, state, |leader| leader.term > history.applied_term)
            },
        ),
        Goal::InLaterTerm => {
            Property::sometimes("a follower commits after it left the term", |_, state: &State| {
                state.history.applied_term > state.history.applied.newest().term
            })
        }
        Goal::DuringChange => Property::sometimes("a follower commits during a change", |scenario, state| {
            any_overtaken(scenario, state, |leader| {
                leader.log.membership_index() > leader.commit().max(1)
            })
        }),
        Goal::AfterChange => Property::sometimes("a follower commits after a change", |scenario, state| {
            any_overtaken(scenario, state, |leader| {
                (2..=leader.commit()).contains(&leader.log.membership_index())
            })
        }),
        Goal::ReadWaits => Property::sometimes(
            "a read waits for an uncommitted entry",
            |scenario: &Scenario, state| {
                any_leader(scenario, state, |leader| {
                    scenario.is_confirmable(state, leader)
                        && scenario.read_index(leader) > state.history.applied.end
                })
            },
        ),
        Goal::ReadCompletes => Property::sometimes(
            "a slow read covers a follower's commit",
            |scenario, state: &State| {
                let is_covering = state.read.is_some_and(|read| {
                    read.seen == state.history.applied.end && read.confirmed_index().is_some()
                });
                is_covering && any_overtaken(scenario, state, |_| true)
            },
        ),
        Goal::RenewalSkipsPut => Property::sometimes(
            "a renewal does not wait for a put",
            |scenario: &Scenario, state| {
                any_overtaken(scenario, state, |leader| {
                    scenario.renewal_index(leader) <= leader.commit()
                })
            },
        ),
        Goal::TwoVoters => Property::sometimes("two voters", |_, state| has_voters(state, 2)),
        Goal::FiveVoters => Property::sometimes("five voters", |_, state| has_voters(state, 5)),
    }
}

fn any_leader(scenario: &Scenario, state: &State, holds: impl Fn(&Member) -> bool) -> bool {
    scenario
        .members(state)
        .any(|(_, member)| member.is_leader() && holds(member))
}

/// Whether a follower has committed more than a matching leader.
fn any_overtaken(scenario: &Scenario, state: &State, holds: impl Fn(&Member) -> bool) -> bool {
    let applied = &state.history.applied;
    any_leader(scenario, state, |leader| {
        leader.term == applied.newest().term && leader.commit() < applied.end && holds(leader)
    })
}

fn has_voters(state: &State, count: u32) -> bool {
    state.history.applied.newest().membership.voters.count_ones() == count
}
