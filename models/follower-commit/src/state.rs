//! Defines the state of the members, the network and the clients.

use crate::log::{Log, MemberSet, Membership};

pub(crate) const MEMBERS_MAX: usize = 5;

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) enum Role {
    #[default]
    Follower,
    /// With the votes that it has received.
    Candidate(MemberSet),
    Leader(Progress),
}

/// What a leader knows about the entries of its own term.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Progress {
    /// 0 until it has committed an entry of its term.
    pub(crate) commit: u8,
    /// The acknowledgements that may still advance the commit index, whether or not they have arrived.
    pub(crate) matched: [u8; MEMBERS_MAX],
}

/// A member enters a term only by spending its vote, as in openraft, so the vote needs no field.
///
/// Only a leader has a commit index. A follower's would only disable steps, and a crash may reset it. What a follower
/// applies is recorded in [`History`].
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Member {
    pub(crate) term: u8,
    pub(crate) role: Role,
    pub(crate) log: Log,
    pub(crate) synced: u8,
    /// The last index that is known to match the log of this term's leader. It may be unsynced.
    pub(crate) accepted: u8,
    /// The highest index that it has announced as the leader of this term, or 0 once it has committed that far.
    pub(crate) announced: u8,
}

impl Member {
    pub(crate) fn membership(&self) -> Membership {
        self.log.newest().membership
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(crate) fn commit(&self) -> u8 {
        match self.role {
            Role::Leader(progress) => progress.commit,
            _ => 0,
        }
    }

    /// Whether it leads, and has committed an entry of its term.
    pub(crate) fn is_serving(&self) -> bool {
        self.commit() > 0
    }

    pub(crate) fn acknowledged(&self) -> u8 {
        self.accepted.min(self.synced)
    }
}

/// A leader's statement that it has synced its log up to `index`. It may arrive late, repeatedly or never.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Notice {
    /// All followers that may receive it.
    pub(crate) to: MemberSet,
    pub(crate) term: u8,
    pub(crate) index: u8,
    /// What each follower had acknowledged when it left `term`, if it keeps that.
    pub(crate) acknowledged: [u8; MEMBERS_MAX],
}

/// A linearizable read in progress.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Read {
    /// The last index that a client may have seen when the read began.
    pub(crate) seen: u8,
    /// The term of its member at that time, and then the leader's.
    pub(crate) term: u8,
    /// The members that have confirmed `term`.
    pub(crate) confirmed: MemberSet,
    /// The read index and the leader's membership, once the leader has received the request.
    pub(crate) index: Option<(u8, Membership)>,
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct State {
    pub(crate) members: [Member; MEMBERS_MAX],
    /// A commit needs only one notice, and the leader may omit all others, so one stands for all that are in flight.
    pub(crate) notice: Option<Notice>,
    pub(crate) read: Option<Read>,
    pub(crate) history: History,
}

/// Facts that no single member knows.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct History {
    /// The longest log that any member has committed. It may have applied it, and answered clients, at once.
    pub(crate) applied: Log,
    /// The term of that member at that time.
    pub(crate) applied_term: u8,
    pub(crate) is_applied_by_follower: bool,
    pub(crate) has_replaced_entry: bool,
    /// The latest term that has had a leader.
    pub(crate) led_term: u8,
}

impl History {
    pub(crate) fn record_commit(&mut self, member: &Member, index: u8) {
        let log = member.log.prefix(index);
        if log.end > self.applied.end && log.starts_with(&self.applied) {
            (self.applied, self.applied_term) = (log, member.term);
            self.is_applied_by_follower = !member.is_leader();
        }
        self.has_replaced_entry |= !self.applied.starts_with(&log);
    }
}

/// Disables a step unless its precondition holds.
pub(crate) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
