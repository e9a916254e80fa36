//! Describes one exhaustive search: its start, faults and bounds.

use crate::log::{Command, Entry, MemberSet, Membership};
use crate::state::{Member, Progress, Role, State};

/// The initial membership. Member 0 leads term 1, and all members have its first entry, which is committed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Start {
    /// The numbers of voters and of learners.
    Uniform(u8, u8),
    /// Member 3 is replacing member 2, one of three voters.
    Joint,
}

/// Optional steps. Every scenario has elections, crashes, unsynced entries on leaders, and lost and late messages.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Feature {
    Puts,
    /// Commands that change the result of a renewal.
    Leases,
    /// Without this, a follower syncs entries as it receives them.
    UnsyncedFollowers,
    /// A read takes several steps. Without this, only reads that take no time are checked.
    SlowReads,
    /// Any sequence of promotions and removals that fits into the log.
    Changes,
    /// Replacements of a voter through joint consensus.
    Swaps,
    /// Drops three conditions that safety does not need: the announced entry has the leader's term, the membership is
    /// committed, and the follower is still in the term in which it acknowledged the entry.
    Relaxed,
}

/// A state that some run must reach, which shows that the bounds are wide enough for it.
#[derive(Clone, Copy)]
pub(crate) enum Goal {
    FollowerFirst,
    Inherited,
    InLaterTerm,
    DuringChange,
    AfterChange,
    ReadWaits,
    ReadCompletes,
    RenewalSkipsPut,
    TwoVoters,
    FiveVoters,
}

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bug {
    AnnouncesUnsynced,
    AnnouncesToLearner,
    AnnouncesWithFourVoters,
    AnnouncesWithFiveVoters,
    AnnouncesWhileJoint,
    AnnouncementOutlivesTerm,
    CountsUnsynced,
    CountsEarlierTerm,
    /// After it has left the notice's term, the follower counts what it has acknowledged to a later leader.
    CountsInLaterTerm,
    ReadIgnoresAnnouncement,
    RenewalIgnoresAnnouncement,
    RenewalIgnoresPermissions,
    RenewalIgnoresAttachments,
}

#[derive(Clone, Copy)]
pub(crate) struct Scenario {
    pub(crate) start: Start,
    pub(crate) features: &'static [Feature],
    pub(crate) goals: &'static [Goal],
    /// The numbers of terms and of entries after those of the start.
    pub(crate) bounds: (u8, u8),
    pub(crate) bug: Option<Bug>,
}

impl Scenario {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn plants(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) fn term_max(&self) -> u8 {
        self.bounds.0.saturating_add(1)
    }

    pub(crate) fn index_max(&self) -> u8 {
        self.bounds.1.saturating_add(1)
    }

    pub(crate) fn member_count(&self) -> usize {
        match self.start {
            Start::Uniform(voters, learners) => usize::from(voters + learners),
            Start::Joint => 4,
        }
    }

    pub(crate) fn members<'a>(&self, state: &'a State) -> impl Iterator<Item = (usize, &'a Member)> {
        state.members[..self.member_count()].iter().enumerate()
    }

    pub(crate) fn members_where(&self, state: &State, holds: impl Fn(usize, &Member) -> bool) -> MemberSet {
        self.members(state)
            .fold(0, |set, (own, member)| set | u8::from(holds(own, member)) << own)
    }

    pub(crate) fn first_state(&self) -> State {
        let membership = match self.start {
            Start::Uniform(voters, _) => Membership::new((1 << voters) - 1),
            Start::Joint => Membership {
                voters: 0b1011,
                outgoing: 0b0111,
            },
        };
        let mut member = Member {
            term: 1,
            synced: 1,
            ..Member::default()
        };
        member.log.push(Entry {
            term: 1,
            membership,
            command: Command::Put,
        });
        let mut state = State::default();
        state.members[..self.member_count()].fill(member);
        state.members[0].role = Role::Leader(Progress {
            commit: 1,
            ..Progress::default()
        });
        state.history.record_commit(&state.members[0], 1);
        state.history.led_term = 1;
        state
    }
}
