//! Models elections, replication and crashes as openraft performs them.
//!
//! No message has to arrive. Acknowledgements arrive late, because committing is a step of its own. A request that
//! arrives after its sender has lost its role needs no step: the receiver has seen nothing of a later term, so the run
//! equals one in which the request arrived earlier.

use crate::log::{Command, Entry, Membership};
use crate::scenario::{Bug, Feature, Scenario};
use crate::state::{Member, Progress, Role, State, require};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RaftStep {
    Campaign,
    GetVote {
        from: usize,
    },
    Propose(Command),
    Replicate {
        to: usize,
        end: u8,
    },
    /// Syncs one more entry.
    Sync,
    Commit {
        index: u8,
    },
    Restart,
}

impl Scenario {
    pub(crate) fn raft_steps(&self, state: &State, own: usize, mut offer: impl FnMut(RaftStep)) {
        let member = &state.members[own];
        let newest = member.membership();
        let peers = self.members(state).filter(|(peer, _)| *peer != own);
        match member.role {
            Role::Follower => {}
            Role::Candidate(_) => peers
                .filter(|(peer, other)| newest.is_voter(*peer) && other.term < member.term)
                .for_each(|(from, _)| offer(RaftStep::GetVote { from })),
            Role::Leader(progress) => {
                for (to, other) in peers.filter(|(_, other)| other.term <= member.term) {
                    let common = member.log.common_end(&other.log);
                    (common..=member.log.end.min(common + 1))
                        .for_each(|end| offer(RaftStep::Replicate { to, end }));
                }
                self.leader_steps(state, own, progress, &mut offer);
            }
        }
        // A member can still be elected until it knows that the loss of its vote is committed.
        let previous = member.log.at(member.log.membership_index().max(2) - 1).membership;
        let may_campaign = newest.is_voter(own) || previous.is_voter(own);
        if may_campaign && !member.is_leader() && member.term < self.term_max() {
            offer(RaftStep::Campaign);
        }
        let is_unsynced = member.synced < member.log.end;
        if is_unsynced {
            offer(RaftStep::Sync);
        }
        // Any other restart enables no step.
        if is_unsynced || member.is_leader() {
            offer(RaftStep::Restart);
        }
    }

    /// Two followers can commit an entry that the leader has not synced.
    fn leader_steps(&self, state: &State, own: usize, progress: Progress, mut offer: impl FnMut(RaftStep)) {
        let (leader, mut matched) = (&state.members[own], progress.matched);
        matched[own] = leader.synced;
        for index in progress.commit + 1..=leader.log.end {
            let holders = self.members_where(state, |member, _| matched[member] >= index);
            if leader.membership().is_quorum(holders) && leader.log.at(index).term == leader.term {
                offer(RaftStep::Commit { index });
            }
        }
        if self.has(Feature::Puts) {
            offer(RaftStep::Propose(Command::Put));
        }
        if self.has(Feature::Leases) {
            for command in [Command::Lease, Command::Permission, Command::Attachment] {
                offer(RaftStep::Propose(command));
            }
        }
    }

    pub(crate) fn take_raft_step(&self, state: &mut State, own: usize, step: RaftStep) -> Option<()> {
        let (term, membership) = (state.members[own].term, state.members[own].membership());
        match step {
            RaftStep::Campaign => {
                self.enter_term(state, own, term + 1);
                state.members[own].role = Role::Candidate(0);
                self.count_vote(state, own, own)?;
            }
            RaftStep::GetVote { from } => {
                let last = |member: &Member| (member.log.newest().term, member.log.end);
                require(last(&state.members[own]) >= last(&state.members[from]))?;
                self.enter_term(state, from, term);
                self.count_vote(state, own, from)?;
            }
            RaftStep::Propose(command) => self.append(&mut state.members[own], membership, command)?,
            RaftStep::Replicate { to, end } => self.replicate(state, own, to, end),
            RaftStep::Sync => {
                state.members[own].synced += 1;
                acknowledge(state, own);
            }
            RaftStep::Commit { index } => {
                let leader = &mut state.members[own];
                let unless_committed = |end| if end > index { end } else { 0 };
                if let Role::Leader(progress) = &mut leader.role {
                    (progress.commit, progress.matched) = (index, progress.matched.map(unless_committed));
                }
                leader.announced = unless_committed(leader.announced);
                state.history.record_commit(leader, index);
            }
            RaftStep::Restart => {
                let member = &mut state.members[own];
                member.log = member.log.prefix(member.synced);
                (member.role, member.accepted, member.announced) = (Role::Follower, 0, 0);
            }
        }
        Some(())
    }

    /// The entry is not synced yet, but the leader may already send it.
    pub(crate) fn append(&self, leader: &mut Member, membership: Membership, command: Command) -> Option<()> {
        let entry = Entry {
            term: leader.term,
            membership,
            command,
        };
        (leader.log.end < self.index_max()).then(|| leader.log.push(entry))
    }

    /// A vote that arrives late only delays the leader's first step, so the candidate wins at once.
    fn count_vote(&self, state: &mut State, own: usize, voter: usize) -> Option<()> {
        let candidate = &mut state.members[own];
        let membership = candidate.membership();
        let Role::Candidate(votes) = &mut candidate.role else {
            return None;
        };
        *votes |= 1 << voter;
        if membership.is_quorum(*votes) {
            self.append(candidate, membership, Command::Put)?;
            candidate.role = Role::Leader(Progress::default());
            state.history.led_term = state.history.led_term.max(candidate.term);
        }
        Some(())
    }

    /// Saving a vote also syncs the log.
    fn enter_term(&self, state: &mut State, own: usize, term: u8) {
        self.leave_term(state, own, term);
        let member = &mut state.members[own];
        (member.term, member.role) = (term, Role::Follower);
        (member.synced, member.accepted) = (member.log.end, 0);
        if !self.plants(Bug::AnnouncementOutlivesTerm) {
            member.announced = 0;
        }
    }

    fn replicate(&self, state: &mut State, own: usize, to: usize, end: u8) {
        let leader = state.members[own];
        if state.members[to].term < leader.term {
            self.enter_term(state, to, leader.term);
        }
        let follower = &mut state.members[to];
        let common = follower.log.common_end(&leader.log);
        if common < end {
            (follower.log, follower.synced) = (leader.log.prefix(end), follower.synced.min(common));
        }
        if !self.has(Feature::UnsyncedFollowers) {
            follower.synced = follower.log.end;
        }
        follower.role = Role::Follower;
        follower.accepted = end;
        acknowledge(state, to);
    }
}

/// Sends a follower's acknowledgement to the leader of its term.
fn acknowledge(state: &mut State, own: usize) {
    let (term, index) = (state.members[own].term, state.members[own].acknowledged());
    for leader in state.members.iter_mut().filter(|member| member.term == term) {
        if let Role::Leader(progress) = &mut leader.role
            && index > progress.commit
            && leader.log.at(index).term == term
        {
            progress.matched[own] = progress.matched[own].max(index);
        }
    }
}
