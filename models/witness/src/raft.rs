//! Models elections, replication and crashes as openraft performs them.
//!
//! No message has to arrive. Responses arrive late, because winning and committing are steps of their own.

use crate::log::{Membership, contains};
use crate::scenario::{Bug, Feature, Scenario};
use crate::state::{Member, Role, State, require};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RaftStep {
    Campaign,
    GetVote { from: usize },
    Win,
    Propose,
    Sync,
    Replicate { to: usize, end: u8 },
    Commit { index: u8 },
    LearnTerm { from: usize },
    ReceiveDelayed { end: u8 },
    ExpirePromise,
    Restart { commit: u8 },
    RollBackDisk,
}

impl Scenario {
    pub(crate) fn raft_steps(&self, state: &State, own: usize, mut offer: impl FnMut(RaftStep)) {
        let member = &state.members[own];
        let mut offer_if = |condition: bool, step| {
            if condition {
                offer(step)
            }
        };
        let (newest, committed) = (
            member.membership(),
            member.log.at(member.presumed_commit()).membership,
        );
        let may_campaign = newest.is_voter(own) || committed.is_voter(own);
        let is_free = !member.is_leader() && !member.keeps_promise();
        offer_if(
            may_campaign && is_free && member.term < self.term_max(),
            RaftStep::Campaign,
        );
        for (peer, other) in self
            .members(state)
            .filter(|(peer, _)| *peer != own && newest.is_member(*peer))
        {
            if let Role::Candidate(votes) = member.role {
                let is_needed = newest.is_voter(peer) && !newest.is_quorum(|voter| contains(votes, voter));
                offer_if(
                    is_needed && other.term < member.term,
                    RaftStep::GetVote { from: peer },
                );
            } else if member.is_leader() && other.term <= member.term {
                let common = member.log.common_end(&other.log);
                for end in [common, common + 1] {
                    offer_if(end <= member.log.end, RaftStep::Replicate { to: peer, end });
                }
            }
            // Without leases, a member reaches the same term by campaigning, and can then do at least as much.
            offer_if(
                self.has(Feature::Leases) && other.term > member.term,
                RaftStep::LearnTerm { from: peer },
            );
        }
        self.local_steps(state, own, offer_if);
    }

    fn local_steps(&self, state: &State, own: usize, mut offer_if: impl FnMut(bool, RaftStep)) {
        let member = &state.members[own];
        let newest = member.membership();
        match member.role {
            Role::Follower => {}
            Role::Candidate(votes) => {
                offer_if(newest.is_quorum(|voter| contains(votes, voter)), RaftStep::Win)
            }
            Role::Leader(mut matched) => {
                matched[own] = member.synced;
                for index in member.commit + 1..=member.log.end {
                    let has_quorum = newest.is_quorum(|voter| matched[voter] >= index);
                    offer_if(
                        has_quorum && member.log.at(index).term == member.term,
                        RaftStep::Commit { index },
                    );
                }
                offer_if(self.has(Feature::ClientWrites), RaftStep::Propose);
            }
        }
        if let Some((_, sender)) = state.delayed.filter(|(from, _)| *from != own) {
            (1..=sender.log.end)
                .for_each(|end| offer_if(sender.term >= member.term, RaftStep::ReceiveDelayed { end }));
        }
        let is_unsynced = member.synced < member.log.end;
        offer_if(is_unsynced, RaftStep::Sync);
        offer_if(member.promise != 0, RaftStep::ExpirePromise);
        // Any other restart that keeps the commit index enables no step.
        let kept = member.commit.min(member.synced);
        offer_if(
            member.is_leader() || is_unsynced,
            RaftStep::Restart { commit: kept },
        );
        offer_if(
            self.has(Feature::LostCommitIndex) && kept > 1,
            RaftStep::Restart { commit: 1 },
        );
        offer_if(self.plants(Bug::DiskRolledBack), RaftStep::RollBackDisk);
    }

    pub(crate) fn take_raft_step(&self, state: &mut State, own: usize, step: RaftStep) -> Option<()> {
        let mut member = state.members[own];
        let (term, membership) = (member.term, member.membership());
        match step {
            RaftStep::Campaign => self.enter_term(&mut member, term + 1, Role::Candidate(1 << own)),
            RaftStep::GetVote { from } => {
                self.vote(&mut state.members[from], &member)?;
                if let Role::Candidate(votes) = &mut member.role {
                    *votes |= 1 << from;
                }
            }
            RaftStep::Win => {
                self.append(&mut member, membership)?;
                member.role = Role::Leader(Default::default());
                state.history.record_leader(term);
            }
            RaftStep::Propose => self.append(&mut member, membership)?,
            RaftStep::Sync => member.synced = member.log.end,
            RaftStep::Replicate { to, end } => {
                self.follow(state, to, &member, end);
                if let Role::Leader(matched) = &mut member.role
                    && end > member.commit
                    && member.log.at(end).term == term
                {
                    matched[to] = end;
                }
            }
            RaftStep::Commit { index } => {
                member.commit = index;
                state.history.record_commit(member.log.prefix(index));
                if let Role::Leader(matched) = &mut member.role {
                    *matched = matched.map(|end| if end > index { end } else { 0 });
                }
            }
            RaftStep::LearnTerm { from } => {
                self.enter_term(&mut member, state.members[from].term, Role::Follower)
            }
            RaftStep::ReceiveDelayed { end } => {
                let (_, sender) = state.delayed.take()?;
                if sender.is_leader() {
                    self.follow(state, own, &sender, end);
                    return Some(());
                }
                self.vote(&mut member, &sender)?;
            }
            RaftStep::ExpirePromise => member.promise = 0,
            RaftStep::Restart { commit } => {
                member.log = member.log.prefix(member.synced);
                (member.role, member.claim, member.commit) = (Role::Follower, None, commit);
            }
            RaftStep::RollBackDisk => member = self.start.state().members[1],
        }
        state.members[own] = member;
        Some(())
    }

    /// The entry is not synced yet, but a leader may already send it.
    pub(crate) fn append(&self, member: &mut Member, membership: Membership) -> Option<()> {
        (member.log.end < self.index_max()).then(|| member.log.push(member.term, membership))
    }

    /// Saving a vote also syncs the log, and ends a takeover.
    pub(crate) fn enter_term(&self, member: &mut Member, term: u8, role: Role) {
        (member.term, member.role, member.synced) = (term, role, member.log.end);
        if !self.plants(Bug::ClaimOutlivesTerm) && !self.plants(Bug::ClaimUnfenced) {
            member.claim = None;
        }
    }

    /// Only pairs are modelled with leases. A promise does not stop a vote for the leader that received it.
    fn vote(&self, voter: &mut Member, candidate: &Member) -> Option<()> {
        let last = |member: &Member| member.log.position(member.log.end);
        require(candidate.term > voter.term && last(candidate) >= last(voter))?;
        self.enter_term(voter, candidate.term, Role::Follower);
        Some(())
    }

    /// The follower syncs at once: entries that it loses before its response are like a lost request.
    fn follow(&self, state: &mut State, own: usize, leader: &Member, end: u8) {
        let follower = &mut state.members[own];
        let common = follower.log.common_end(&leader.log);
        if common < end {
            state.history.has_overwritten_commit |= common < follower.presumed_commit();
            follower.log = leader.log.prefix(end);
        }
        follower.commit = follower.commit.max(leader.commit.min(end)).min(follower.log.end);
        self.enter_term(follower, leader.term, Role::Follower);
        if self.has(Feature::Leases) {
            follower.promise = leader.term;
        }
    }
}
