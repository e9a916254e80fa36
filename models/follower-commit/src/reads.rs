//! Models the read index, linearizable reads and lease renewals.
//!
//! A member may apply entries arbitrarily late. So a read is stale, on some member, if its index is before an entry
//! that a client has seen.

use crate::log::{Command, Log, contains};
use crate::scenario::{Bug, Feature, Scenario};
use crate::state::{Member, Read, State};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ReadStep {
    /// The request carries the term of its member, which may be the leader, a follower or a learner.
    Begin,
    TakeIndex,
    Confirm,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RenewalOutcome {
    Renewed,
    NotFound,
    Denied,
}

impl Scenario {
    pub(crate) fn read_steps(&self, state: &State, own: usize, mut offer: impl FnMut(ReadStep)) {
        let member = &state.members[own];
        match state.read {
            None if self.has(Feature::SlowReads) => offer(ReadStep::Begin),
            Some(Read { index: None, .. }) if member.is_serving() => offer(ReadStep::TakeIndex),
            Some(read @ Read { index: Some(_), .. })
                if member.term <= read.term && !contains(read.confirmed, own) =>
            {
                offer(ReadStep::Confirm)
            }
            _ => {}
        }
    }

    pub(crate) fn take_read_step(&self, state: &mut State, own: usize, step: ReadStep) -> Option<()> {
        let member = &state.members[own];
        let read = state.read.get_or_insert(Read {
            seen: state.history.applied.end,
            term: member.term,
            confirmed: 0,
            index: None,
        });
        if step == ReadStep::TakeIndex {
            if read.term != member.term {
                (read.term, read.confirmed) = (member.term, 0);
            }
            read.index = Some((self.read_index(member), member.membership()));
        }
        read.confirmed |= 1 << own;
        Some(())
    }

    pub(crate) fn read_index(&self, leader: &Member) -> u8 {
        match self.plants(Bug::ReadIgnoresAnnouncement) {
            true => leader.commit(),
            false => leader.commit().max(leader.announced),
        }
    }

    /// The index that a leader must have applied before it answers a renewal.
    pub(crate) fn renewal_index(&self, leader: &Member) -> u8 {
        let end = match self.plants(Bug::RenewalIgnoresAnnouncement) {
            true => leader.commit(),
            false => self.read_index(leader),
        };
        let is_awaited = |index: &u8| match leader.log.at(*index).command {
            Command::Put => false,
            Command::Lease => true,
            Command::Permission => !self.plants(Bug::RenewalIgnoresPermissions),
            Command::Attachment => !self.plants(Bug::RenewalIgnoresAttachments),
        };
        (1..=end.min(leader.log.end)).rfind(is_awaited).unwrap_or(1)
    }

    /// Whether a majority could confirm the term of a leader that has committed an entry.
    pub(crate) fn is_confirmable(&self, state: &State, leader: &Member) -> bool {
        let in_term = || self.members_where(state, |_, member| member.term <= leader.term);
        leader.is_serving() && leader.membership().is_quorum(in_term())
    }
}

impl Read {
    /// The read index, once a majority has confirmed the term.
    pub(crate) fn confirmed_index(self) -> Option<u8> {
        let (index, membership) = self.index?;
        membership.is_quorum(self.confirmed).then_some(index)
    }
}

impl RenewalOutcome {
    pub(crate) fn after(applied: Log) -> Self {
        let is_reversed = |command| applied.iter().filter(|entry| entry.command == command).count() % 2 == 1;
        if is_reversed(Command::Lease) {
            Self::NotFound
        } else if is_reversed(Command::Permission) || is_reversed(Command::Attachment) {
            Self::Denied
        } else {
            Self::Renewed
        }
    }
}
