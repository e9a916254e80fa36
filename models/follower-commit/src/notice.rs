//! Models the leader's announcement of its synced position, and the follower's commit.

use crate::log::{Membership, contains};
use crate::scenario::{Bug, Feature, Scenario};
use crate::state::{Member, Notice, State, require};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum NoticeStep {
    Announce,
    CommitAsFollower,
}

impl Scenario {
    pub(crate) fn notice_steps(&self, state: &State, own: usize, mut offer: impl FnMut(NoticeStep)) {
        if state.members[own].is_leader() && self.may_announce(state, own) {
            offer(NoticeStep::Announce);
        }
        if state.notice.is_some_and(|notice| contains(notice.to, own)) {
            offer(NoticeStep::CommitAsFollower);
        }
    }

    pub(crate) fn take_notice_step(&self, state: &mut State, own: usize, step: NoticeStep) -> Option<()> {
        match step {
            NoticeStep::Announce => {
                let leader = &state.members[own];
                let (term, index) = (leader.term, self.position(leader));
                // A notice to a member in a later term could as well have been sent before it left this one.
                let to = self.members_where(state, |peer, member| {
                    peer != own && member.term <= term && self.is_majority_with(leader.membership(), peer)
                });
                require(to != 0)?;
                state.members[own].announced = leader.announced.max(index);
                state.notice = Some(Notice {
                    to,
                    term,
                    index,
                    acknowledged: Default::default(),
                });
            }
            NoticeStep::CommitAsFollower => {
                let (follower, notice) = (&state.members[own], state.notice?);
                let index = notice.index.min(self.counted(own, follower, notice));
                require((1..=follower.log.end).contains(&index))?;
                require(follower.log.at(index).term == notice.term || self.plants(Bug::CountsEarlierTerm))?;
                state.history.record_commit(follower, index);
            }
        }
        Some(())
    }

    /// Updates the notice for a member that is about to enter the term `next`.
    pub(crate) fn leave_term(&self, state: &mut State, own: usize, next: u8) {
        let member = &state.members[own];
        let Some(notice) = state
            .notice
            .as_mut()
            .filter(|notice| contains(notice.to, own) && notice.term < next)
        else {
            return;
        };
        if self.has(Feature::Relaxed) && member.term == notice.term {
            notice.acknowledged[own] = member.acknowledged();
        }
        if notice.acknowledged[own] == 0 && !self.plants(Bug::CountsInLaterTerm) {
            notice.to &= !(1 << own);
        }
    }

    fn may_announce(&self, state: &State, own: usize) -> bool {
        let leader = &state.members[own];
        let index = self.position(leader);
        // A new leader may know of any commit under its predecessors.
        let known_commit = match leader.is_serving() {
            true => leader.commit(),
            false => state.history.applied.common_end(&leader.log),
        };
        let is_settled =
            leader.log.at(index).term == leader.term && leader.log.membership_index() <= known_commit;
        index > leader.commit()
            && leader.membership().is_voter(own)
            && (is_settled || self.has(Feature::Relaxed))
    }

    /// Whether a leader that votes may treat itself and the member `to` as a majority.
    fn is_majority_with(&self, membership: Membership, to: usize) -> bool {
        let has_size = match membership.voters.count_ones() {
            3 => true,
            4 => self.plants(Bug::AnnouncesWithFourVoters),
            5 => self.plants(Bug::AnnouncesWithFiveVoters),
            _ => false,
        };
        has_size
            && (!membership.is_joint() || self.plants(Bug::AnnouncesWhileJoint))
            && (membership.is_voter(to) || self.plants(Bug::AnnouncesToLearner))
    }

    /// The index that a leader announces.
    fn position(&self, leader: &Member) -> u8 {
        match self.plants(Bug::AnnouncesUnsynced) {
            true => leader.log.end,
            false => leader.synced,
        }
    }

    /// The index up to which a follower counts its own log.
    fn counted(&self, own: usize, follower: &Member, notice: Notice) -> u8 {
        if follower.term > notice.term && self.plants(Bug::CountsInLaterTerm) {
            follower.acknowledged()
        } else if follower.term != notice.term {
            notice.acknowledged[own]
        } else if self.plants(Bug::CountsUnsynced) {
            follower.accepted
        } else {
            follower.acknowledged()
        }
    }
}
