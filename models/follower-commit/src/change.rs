//! Models the membership changes of a leader.
//!
//! A member may get a vote with any log, whether or not it has caught up.

use crate::log::{Command, Membership};
use crate::scenario::{Feature, Scenario};
use crate::state::Member;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Change {
    GiveVote(usize),
    Remove(usize),
    Swap { new: usize, dead: usize },
    Settle,
}

impl Scenario {
    pub(crate) fn changes(&self, member: &Member, own: usize, mut offer: impl FnMut(Change)) {
        if member.log.membership_index() > member.commit() {
            return;
        }
        let now = member.membership();
        if now.is_joint() {
            return offer(Change::Settle);
        }
        let removable = || (0..self.member_count()).filter(|peer| *peer != own && now.is_voter(*peer));
        let learners = || (0..self.member_count()).filter(|peer| !now.is_voter(*peer));
        if self.has(Feature::Changes) {
            learners().for_each(|new| offer(Change::GiveVote(new)));
            if now.voters.count_ones() > 1 {
                removable().for_each(|peer| offer(Change::Remove(peer)));
            }
        }
        if self.has(Feature::Swaps) {
            for new in learners() {
                removable().for_each(|dead| offer(Change::Swap { new, dead }));
            }
        }
    }

    pub(crate) fn change(&self, leader: &mut Member, change: Change) -> Option<()> {
        let voters = leader.membership().voters;
        let next = match change {
            Change::GiveVote(new) => Membership::new(voters | 1 << new),
            Change::Remove(peer) => Membership::new(voters & !(1 << peer)),
            Change::Swap { new, dead } => Membership {
                voters: voters & !(1 << dead) | 1 << new,
                outgoing: voters,
            },
            Change::Settle => Membership::new(voters),
        };
        self.append(leader, next, Command::Put)
    }
}
