//! Presents a scenario to the model checker.

use crate::change::Change;
use crate::properties;
use crate::raft::RaftStep;
use crate::scenario::{Feature, Scenario};
use crate::state::{Member, Role, State, require};
use crate::takeover::{StoreStep, TakeoverStep};
use stateright::{Model, Property};
use std::fmt;

/// A step, after the index of the member or the record that takes it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    Raft(usize, RaftStep),
    Takeover(usize, TakeoverStep),
    Change(usize, Change),
    Store(usize, StoreStep),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Action {
    pub(crate) step: Step,
    /// A leader or candidate that loses its role in this step, and leaves a request in the network.
    pub(crate) delays: Option<usize>,
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let delay = self.delays.map(|own| format!(", delaying a request of {own}"));
        write!(formatter, "{:?}{}", self.step, delay.unwrap_or_default())
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.start.state()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let mut offer = |step| {
            actions.push(Action { step, delays: None });
            if self.has(Feature::DelayedRequests) {
                let senders = self
                    .members(state)
                    .filter(|(_, member)| member.role != Role::Follower);
                actions.extend(senders.map(|(own, _)| Action {
                    step,
                    delays: Some(own),
                }));
            }
        };
        for (own, member) in self.members(state) {
            self.raft_steps(state, own, |step| offer(Step::Raft(own, step)));
            self.takeover_steps(member, own, |step| offer(Step::Takeover(own, step)));
            self.changes(member, own, |change| offer(Step::Change(own, change)));
        }
        for (index, register) in state.registers.iter().enumerate() {
            self.store_steps(register, |step| offer(Step::Store(index, step)));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = *before;
        match action.step {
            Step::Raft(own, step) => self.take_raft_step(&mut state, own, step),
            Step::Takeover(own, step) => self.take_takeover_step(&mut state, own, step),
            Step::Change(own, change) => self.change(&mut state, own, change),
            Step::Store(index, step) => self.take_store_step(&mut state, index, step),
        }?;
        if let Some(own) = action.delays {
            let (sender, now) = (&before.members[own], &state.members[own]);
            require(now.term != sender.term || now.role == Role::Follower)?;
            state.delayed = Some((own, request_of(sender)));
        }
        self.forget_past_terms(&mut state);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(self)
    }
}

impl Scenario {
    /// Merges states that differ only in a request that every peer rejects, or in terms that all members have left.
    fn forget_past_terms(&self, state: &mut State) {
        if let Some((from, sender)) = &state.delayed
            && self
                .members(state)
                .all(|(own, member)| own == *from || member.term > sender.term)
        {
            state.delayed = None;
        }
        let oldest = self.members(state).map(|(_, member)| member.term).min();
        state.history.led_terms &= u16::MAX << oldest.unwrap_or(0);
    }
}

/// Keeps only the fields that a request carries.
fn request_of(sender: &Member) -> Member {
    let (role, commit) = match sender.is_leader() {
        true => (Role::Leader(Default::default()), sender.commit),
        false => (Role::Candidate(0), 0),
    };
    Member {
        term: sender.term,
        role,
        log: sender.log,
        commit,
        ..Member::default()
    }
}
