//! Represents memberships and logs in a few bytes.

use almadia_command::{LogIndex, Term};
use almadia_witness::{LogPosition, PairRole};
use std::hash::{Hash, Hasher};
use std::ops::Deref;

/// No scenario may allow longer logs.
pub(crate) const ENTRIES_MAX: usize = 12;

/// One bit for each member.
pub(crate) type MemberSet = u8;

pub(crate) fn contains(set: MemberSet, member: usize) -> bool {
    set & (1 << member) != 0
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Membership {
    pub(crate) voters: MemberSet,
    /// The former voters during joint consensus, and otherwise empty.
    pub(crate) outgoing: MemberSet,
    /// The ID of the attached witness, or 0.
    pub(crate) witness: u8,
    /// The members that carry that ID.
    pub(crate) pair: MemberSet,
}

impl Membership {
    pub(crate) fn new(voters: MemberSet, witness: u8) -> Self {
        Self {
            voters,
            outgoing: 0,
            witness,
            pair: if witness == 0 { 0 } else { voters },
        }
    }

    pub(crate) fn with_voters(self, voters: MemberSet) -> Self {
        Self { voters, ..self }
    }

    pub(crate) fn voter_sets(self) -> impl Iterator<Item = MemberSet> {
        [self.outgoing, self.voters].into_iter().filter(|set| *set != 0)
    }

    pub(crate) fn is_voter(self, member: usize) -> bool {
        contains(self.voters | self.outgoing, member)
    }

    pub(crate) fn is_member(self, member: usize) -> bool {
        self.is_voter(member) || contains(self.pair, member)
    }

    pub(crate) fn is_degraded(self) -> bool {
        self.witness != 0 && self.voters != self.pair
    }

    pub(crate) fn is_quorum(self, counts: impl Fn(usize) -> bool) -> bool {
        self.voter_sets().all(|set| {
            let counted =
                (0..=set.ilog2() as usize).filter(|&member| contains(set, member) && counts(member));
            2 * counted.count() > set.count_ones() as usize
        })
    }

    pub(crate) fn role(self, member: usize) -> PairRole {
        let witness = if contains(self.pair, member) {
            self.witness
        } else {
            0
        };
        let voter_count = (self.voters | self.outgoing).count_ones();
        PairRole::new(witness.into(), self.is_voter(member), voter_count as usize)
    }
}

/// Every entry repeats the membership in force. It needs no payload, because its term and index identify it.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Entry {
    pub(crate) term: u8,
    pub(crate) membership: Membership,
}

/// A sequence of entries with indexes from 1.
#[derive(Clone, Copy, Default)]
pub(crate) struct Log {
    entries: [Entry; ENTRIES_MAX],
    pub(crate) end: u8,
}

impl Log {
    pub(crate) fn push(&mut self, term: u8, membership: Membership) {
        self.entries[usize::from(self.end)] = Entry { term, membership };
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

    pub(crate) fn position(&self, index: u8) -> LogPosition {
        (Term(self.at(index).term.into()), LogIndex(index.into()))
    }

    /// The last index up to which both logs agree.
    pub(crate) fn common_end(&self, other: &Self) -> u8 {
        self.iter()
            .zip(other.iter())
            .take_while(|(own, other)| own == other)
            .count() as u8
    }

    /// The index of the entry that introduced the membership in force at `index`, or 1 for an index of 0.
    pub(crate) fn membership_index(&self, index: u8) -> u8 {
        (2..=index)
            .rfind(|&at| self.at(at).membership != self.at(at - 1).membership)
            .unwrap_or(1)
    }

    pub(crate) fn membership_term(&self) -> Term {
        self.position(self.membership_index(self.end)).0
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
        for entry in self.iter() {
            let Membership {
                voters,
                outgoing,
                witness,
                pair,
            } = entry.membership;
            hasher.write_u64(u64::from_le_bytes([
                self.end, entry.term, voters, outgoing, witness, pair, 0, 0,
            ]));
        }
    }
}
