//! Presents a scenario to the model checker.

use crate::change::Change;
use crate::notice::NoticeStep;
use crate::properties;
use crate::raft::RaftStep;
use crate::reads::ReadStep;
use crate::scenario::Scenario;
use crate::state::State;
use stateright::{Model, Property};
use std::fmt;

/// A step, after the index of the member that takes it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    Raft(usize, RaftStep),
    Notice(usize, NoticeStep),
    Read(usize, ReadStep),
    Change(usize, Change),
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{self:?}")
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![self.first_state()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        // A confirmed read has no effect, so the runs without it cover all that could follow.
        if state.read.is_some_and(|read| read.confirmed_index().is_some()) {
            return;
        }
        for (own, member) in self.members(state) {
            self.raft_steps(state, own, |step| steps.push(Step::Raft(own, step)));
            self.notice_steps(state, own, |step| steps.push(Step::Notice(own, step)));
            self.read_steps(state, own, |step| steps.push(Step::Read(own, step)));
            self.changes(member, own, |change| steps.push(Step::Change(own, change)));
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = *before;
        match step {
            Step::Raft(own, step) => self.take_raft_step(&mut state, own, step),
            Step::Notice(own, step) => self.take_notice_step(&mut state, own, step),
            Step::Read(own, step) => self.take_read_step(&mut state, own, step),
            Step::Change(own, change) => self.change(&mut state.members[own], change),
        }?;
        forget_applied(&mut state);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(self)
    }
}

/// Merges states that differ only in how a follower could commit what some member has already committed.
fn forget_applied(state: &mut State) {
    let applied = state.history.applied;
    state.notice.take_if(|notice| {
        notice.to == 0 || notice.index <= applied.end && applied.at(notice.index).term == notice.term
    });
    for member in &mut state.members {
        if member.accepted <= member.synced.min(applied.common_end(&member.log)) {
            member.accepted = 0;
        }
    }
}
