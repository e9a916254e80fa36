//! Represents memberships, commands and logs in a few bytes.

use std::hash::{Hash, Hasher};
use std::ops::Deref;

/// No scenario may allow longer logs.
pub(crate) const ENTRIES_MAX: usize = 7;

/// One bit for each member.
pub(crate) type MemberSet = u8;

pub(crate) fn contains(set: MemberSet, member: usize) -> bool {
    set & (1 << member) != 0
}

/// Every member that is not a voter is a learner, even after its removal.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Membership {
    pub(crate) voters: MemberSet,
    /// The former voters during joint consensus, and otherwise empty.
    pub(crate) outgoing: MemberSet,
}

impl Membership {
    pub(crate) fn new(voters: MemberSet) -> Self {
        Self { voters, outgoing: 0 }
    }

    pub(crate) fn is_joint(self) -> bool {
        self.outgoing != 0
    }

    pub(crate) fn is_voter(self, member: usize) -> bool {
        contains(self.voters | self.outgoing, member)
    }

    pub(crate) fn is_quorum(self, members: MemberSet) -> bool {
        let has_majority = |set: MemberSet| 2 * (set & members).count_ones() > set.count_ones();
        has_majority(self.voters) && (!self.is_joint() || has_majority(self.outgoing))
    }
}

/// There is one lease, and one user that renews it. Each command but the first reverses its previous effect.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Command {
    /// Also stands for a leader's first entry, and for a membership.
    #[default]
    Put,
    /// Revokes the lease, or grants it again.
    Lease,
    /// Removes the user's permission, or grants it again.
    Permission,
    /// A put that attaches a key to the lease, or detaches it. The user may not write that key, and so may not renew.
    Attachment,
}

/// Every entry repeats the membership in force.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Entry {
    pub(crate) term: u8,
    pub(crate) membership: Membership,
    pub(crate) command: Command,
}

/// A sequence of entries with indexes from 1.
#[derive(Clone, Copy, Default)]
pub(crate) struct Log {
    entries: [Entry; ENTRIES_MAX],
    pub(crate) end: u8,
}

impl Log {
    pub(crate) fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.end)] = entry;
        self.end += 1;
    }

    pub(crate) fn prefix(self, end: u8) -> Self {
        Self {
            end: end.min(self.end),
            ..self
        }
    }

    pub(crate) fn at(&self, index: u8) -> Entry {
        self[usize::from(index) - 1]
    }

    pub(crate) fn newest(&self) -> Entry {
        self.at(self.end)
    }

    /// The last index up to which both logs agree.
    pub(crate) fn common_end(&self, other: &Self) -> u8 {
        self.iter()
            .zip(other.iter())
            .take_while(|(own, other)| own == other)
            .count() as u8
    }

    /// The index of the entry that introduced the newest membership.
    pub(crate) fn membership_index(&self) -> u8 {
        (2..=self.end)
            .rfind(|&at| self.at(at).membership != self.at(at - 1).membership)
            .unwrap_or(1)
    }
}

impl Deref for Log {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.entries[..self.end.into()]
    }
}

impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Hash for Log {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u8(self.end);
        for entry in self.iter() {
            let Membership { voters, outgoing } = entry.membership;
            hasher.write_u32(u32::from_le_bytes([
                entry.term,
                voters,
                outgoing,
                entry.command as u8,
            ]));
        }
    }
}
