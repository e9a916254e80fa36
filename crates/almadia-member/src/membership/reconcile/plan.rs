//! Decides the next step towards the target membership, from the leader's observations.
//!
//! A pure function. At most one change is under way at a time, no reachable member is replaced, and a vote comes or goes only if the leader
//! reaches a majority both by the old count and by the new one. Names and instances identify the members; they come in as arguments.

use almadia_command::MemberId;
use almadia_command::planted::{Bug, planted};
use std::collections::BTreeSet;
use std::fmt;

/// The leader's observations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The leader itself.
    pub own: MemberId,
    /// All members, by the newest membership.
    pub members: Vec<Seen>,
    /// The newest membership is committed; else a change is under way.
    pub is_committed: bool,
    /// Two sets of voters decide together: a replacement was begun and not finished.
    pub is_joint: bool,
    /// The newest membership is so young that a new member need not have answered yet.
    pub is_fresh: bool,
    /// The target size; `None` while it is unknown, and then members are only replaced. 0 means that all of them pause: no member leaves
    /// for good.
    pub target_size: Option<u32>,
    /// Empty data directories that ask for admission.
    pub pending_members: Vec<PendingMember>,
}

/// A member, as the leader observes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Its id.
    pub id: MemberId,
    /// Its name, also before it has started.
    pub name: String,
    /// Its rank; `None` for a member that is no part of the set: it is left alone.
    pub rank: Option<u32>,
    /// The data directory that has this id; 0 for a first member's, or while no directory has it.
    pub instance: u64,
    /// It counts in majorities.
    pub votes: bool,
    /// It was admitted automatically, and must get a vote.
    pub is_unattended: bool,
    /// It has reported its name.
    pub is_started: bool,
    /// It answers the leader.
    pub is_heard: bool,
    /// It has reported lately that it is beyond the target size.
    pub is_leaving: bool,
    /// Clients have calls under way through it, or may begin some.
    pub serves_clients: bool,
    /// It lacks so little of the log that it acknowledges new entries at once.
    pub is_caught_up: bool,
}

/// An empty data directory that asks for admission.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingMember {
    /// Its name.
    pub name: String,
    /// Its rank; a read replica has none.
    pub rank: Option<u32>,
    /// The number drawn for it.
    pub instance: u64,
    /// It has asked long after the newest change of the membership: so this is no late request of a directory that is gone.
    pub has_asked_since: bool,
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// All members are as they should be.
    Rest,
    /// No step is possible now.
    Wait(Reason),
    /// Finish the replacement that was begun.
    Settle,
    /// Admit this data directory, without a vote.
    Admit(PendingMember),
    /// Give it a vote.
    Promote(MemberId),
    /// Give a vote to `new` and remove `dead`, in one change.
    Swap {
        /// The new member, which has caught up.
        new: MemberId,
        /// Its predecessor.
        dead: MemberId,
    },
    /// Remove this member.
    Remove(MemberId, Why),
    /// The leader itself must leave: hand leadership to this member first.
    HandOver(MemberId),
}

/// Why a member is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// It is beyond this target size.
    Surplus(u32),
    /// It never got a vote, and another data directory with its name is there instead: one that asks, or a member.
    Superseded,
    /// It is a read replica that has not responded for a long time.
    Unreachable,
}

/// Why no step is possible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The change before this one is not committed.
    UnderWay,
    /// A new member receives the log.
    CatchingUp(String),
    /// A new member was admitted and has not arrived yet.
    Coming(String),
    /// The member with that name answers: it is not dead.
    PredecessorReachable(String),
    /// The target size excludes it.
    BeyondTargetSize(String, u32),
    /// The target size is unknown.
    SizeUnknown(String),
    /// No member of this cluster can have this name.
    Stranger(String),
    /// This member, which a read replica cannot replace, has its name or its peer URL.
    Conflict(String, MemberId),
    /// The leader would not reach a majority after the change of this member.
    Unhealthy(String),
    /// It must leave, runs, and does not know it: this leader's target size may be outdated.
    Unaware(String),
    /// It is the next to leave, and still serves clients: it must let their calls finish.
    Serves(String, MemberId),
}

/// Decides the next step. The first possible one counts: finish a replacement, give votes, remove superseded members, shrink, admit.
pub fn next(observed: &Observed) -> Step {
    if !observed.is_committed {
        return Step::Wait(Reason::UnderWay);
    }
    if observed.is_joint {
        return Step::Settle;
    }
    let steps = [
        observed.give_vote(),
        observed.supersede(),
        observed.shrink(),
        observed.admit(),
    ];
    let mut waits = None;
    for step in steps.into_iter().flatten() {
        match step {
            Step::Wait(reason) => waits = waits.or(Some(reason)),
            step => return step,
        }
    }
    waits.map_or(Step::Rest, Step::Wait)
}

/// Why this data directory is not admitted now; `None` when it is, or is about to be.
pub fn obstacle(observed: &Observed, pending_member: &PendingMember) -> Option<Reason> {
    observed.refusal(pending_member)
}

/// True when only its clients prevent the removal of this member.
pub fn awaits_clients_of(observed: &Observed, member: MemberId) -> bool {
    let is_free = observed.is_committed && !observed.is_joint;
    is_free && matches!(observed.shrink(), Some(Step::Wait(Reason::Serves(_, id))) if id == member)
}

impl Observed {
    /// A new member that has caught up gets a vote, and with it takes the place of a dead predecessor.
    fn give_vote(&self) -> Option<Step> {
        let ripe = |one: &&Seen| one.is_started && one.is_heard && one.is_caught_up && !self.is_surplus(one);
        let mut ripe: Vec<&Seen> = self.learners().filter(ripe).collect();
        ripe.sort_by_key(|one| (one.rank, one.id));
        let new = ripe.first()?;
        let predecessor = self.members.iter().find(|one| one.votes && one.rank == new.rank);
        let Some(predecessor) = predecessor else {
            return Some(if self.is_healthy_with(Some(new.id), None) {
                Step::Promote(new.id)
            } else {
                Step::Wait(Reason::Unhealthy(new.name.clone()))
            });
        };
        if predecessor.is_heard && !planted(Bug::NamesakeNotAwaited) {
            return Some(Step::Wait(Reason::PredecessorReachable(new.name.clone())));
        }
        Some(if self.is_healthy_with(Some(new.id), Some(predecessor.id)) {
            Step::Swap {
                new: new.id,
                dead: predecessor.id,
            }
        } else {
            Step::Wait(Reason::Unhealthy(new.name.clone()))
        })
    }

    /// A new member that never got a vote and is silent makes room for the one that is there instead: an empty data directory that asks
    /// with its name, or the member that it should have replaced, when that one answers again.
    ///
    /// A request of a data directory that is gone may arrive late, after its successor was admitted: it must not count, or the two would
    /// replace each other in turn. And a member that was admitted a moment ago may still arrive.
    fn supersede(&self) -> Option<Step> {
        let replaced = |one: &&Seen| {
            let asks_instead = |pending_member: &PendingMember| {
                pending_member.rank.is_some()
                    && pending_member.rank == one.rank
                    && pending_member.has_asked_since
                    && !self.is_let_in(pending_member)
            };
            let has_come_back = |other: &Seen| other.votes && other.is_heard && other.rank == one.rank;
            !one.is_heard
                && (self.pending_members.iter().any(asks_instead)
                    || !self.is_fresh && self.members.iter().any(has_come_back))
        };
        let replaced = self.learners().find(replaced)?;
        Some(Step::Remove(replaced.id, Why::Superseded))
    }

    /// Members beyond the target size leave: dead ones first, then from the highest rank. The leader never removes itself, nor a running
    /// member that does not know that size: members learn of a new size at different times, and a removed member deletes its data. A member
    /// that serves clients lets their calls finish first, so that no call is cut off.
    fn shrink(&self) -> Option<Step> {
        let target_size = self.target_size?;
        let mut surplus: Vec<&Seen> = self.members.iter().filter(|one| self.is_surplus(one)).collect();
        surplus.sort_by_key(|one| (one.votes, one.is_heard, std::cmp::Reverse(one.rank), one.id));
        let first = surplus.first()?;
        if surplus.iter().any(|one| one.id == self.own) {
            let heir = |one: &&Seen| one.votes && one.is_heard && one.is_caught_up && !self.is_surplus(one);
            let heir = self
                .members
                .iter()
                .filter(heir)
                .min_by_key(|one| (one.rank, one.id));
            if let Some(heir) = heir {
                return Some(Step::HandOver(heir.id));
            }
        }
        let agrees = |one: &Seen| !one.is_heard || one.is_leaving;
        let mut others = surplus.iter().filter(|one| one.id != self.own);
        let serves = |one: &Seen| one.is_heard && one.serves_clients && !planted(Bug::ClientsCutOff);
        let mut safe = others.clone().filter(|one| agrees(one) && self.may_go(one));
        let next = safe.clone().find(|one| !serves(one)).or_else(|| safe.next());
        Some(match (next, others.find(|one| !agrees(one))) {
            (Some(one), _) if serves(one) => Step::Wait(Reason::Serves(one.name.clone(), one.id)),
            (Some(one), _) => Step::Remove(one.id, Why::Surplus(target_size)),
            (None, Some(unaware)) => Step::Wait(Reason::Unaware(unaware.name.clone())),
            (None, None) => Step::Wait(Reason::Unhealthy(first.name.clone())),
        })
    }

    /// Admits empty data directories one at a time, from the lowest rank; dead members are replaced before the cluster grows.
    fn admit(&self) -> Option<Step> {
        let mut asking: Vec<&PendingMember> = self.pending_members.iter().collect();
        asking.sort_by_key(|pending_member| {
            (
                !self.is_replacement(pending_member),
                pending_member.rank,
                pending_member.instance,
            )
        });
        let mut waits = None;
        for pending_member in asking {
            if self.is_let_in(pending_member) {
                continue;
            }
            match self.refusal(pending_member) {
                None => return Some(Step::Admit(pending_member.clone())),
                // Only the directory itself gets this answer.
                Some(Reason::Stranger(_) | Reason::BeyondTargetSize(..)) => {}
                Some(reason) => waits = waits.or(Some(reason)),
            }
        }
        waits.or_else(|| self.coming()).map(Step::Wait)
    }

    fn refusal(&self, pending_member: &PendingMember) -> Option<Reason> {
        let name = || pending_member.name.clone();
        let Some(rank) = pending_member.rank else {
            return Some(Reason::Stranger(name()));
        };
        if self.is_let_in(pending_member) {
            return None;
        }
        match self.target_size {
            None if !self.is_replacement(pending_member) => return Some(Reason::SizeUnknown(name())),
            Some(target_size) if rank >= target_size => {
                return Some(Reason::BeyondTargetSize(name(), target_size));
            }
            _ => {}
        }
        let mut predecessors = self.members.iter().filter(|one| one.rank == Some(rank));
        if predecessors.any(|one| one.is_heard) && !planted(Bug::NamesakeNotAwaited) {
            return Some(Reason::PredecessorReachable(name()));
        }
        if self.learners().any(|one| one.rank == Some(rank)) {
            // The old member is removed first.
            return Some(Reason::UnderWay);
        }
        self.coming()
    }

    /// The new member that is on its way: other directories wait until it is there.
    fn coming(&self) -> Option<Reason> {
        let fresh = self.learners().find(|one| one.is_heard || self.is_fresh)?;
        Some(if fresh.is_heard {
            Reason::CatchingUp(fresh.name.clone())
        } else {
            Reason::Coming(fresh.name.clone())
        })
    }

    pub(super) fn is_let_in(&self, pending_member: &PendingMember) -> bool {
        // A directory that has just received its id may ask once more with that id.
        let same = |one: &Seen| {
            (one.instance != 0 && one.instance == pending_member.instance)
                || one.id.0 == pending_member.instance
        };
        self.members.iter().any(same)
    }

    fn is_replacement(&self, pending_member: &PendingMember) -> bool {
        let is_predecessor = |one: &Seen| one.rank.is_some() && one.rank == pending_member.rank;
        self.members.iter().any(is_predecessor)
    }

    /// The members that were admitted automatically and have no vote yet.
    fn learners(&self) -> impl Iterator<Item = &Seen> {
        self.members
            .iter()
            .filter(|one| one.is_unattended && !one.votes && one.rank.is_some())
    }

    fn is_surplus(&self, one: &Seen) -> bool {
        match (one.rank, self.target_size) {
            (Some(rank), Some(target_size)) => target_size > 0 && rank >= target_size,
            _ => false,
        }
    }

    /// A running voter leaves ahead of a higher rank only if a majority remains without that one: it may have just failed,
    /// and a member beyond the target size is not restarted.
    fn may_go(&self, one: &Seen) -> bool {
        let staying = self
            .members
            .iter()
            .filter(|other| other.votes && other.id != one.id);
        let is_reliable = |other: &&Seen| other.id == self.own || other.is_heard && other.rank <= one.rank;
        let keeps_majority = staying.clone().filter(is_reliable).count() > staying.count() / 2;
        !one.votes || self.is_healthy_with(None, Some(one.id)) && (!one.is_heard || keeps_majority)
    }

    /// True when the leader reaches a majority of the voters, both now and with these changes.
    fn is_healthy_with(&self, more: Option<MemberId>, less: Option<MemberId>) -> bool {
        let now: BTreeSet<MemberId> = self
            .members
            .iter()
            .filter(|one| one.votes)
            .map(|one| one.id)
            .collect();
        let mut then = now.clone();
        then.extend(more);
        if let Some(less) = less {
            then.remove(&less);
        }
        let is_healthy = |voters: &BTreeSet<MemberId>| {
            let heard = self
                .members
                .iter()
                .filter(|one| one.is_heard && voters.contains(&one.id));
            heard.count() > voters.len() / 2
        };
        is_healthy(&now) && is_healthy(&then)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnderWay => f.write_str("a membership change is in progress"),
            Self::CatchingUp(name) => write!(f, "{name} is catching up"),
            Self::Coming(name) => write!(f, "{name} was added but has not connected yet"),
            Self::PredecessorReachable(name) => {
                write!(
                    f,
                    "the existing member named {name} is still reachable, so it cannot be replaced"
                )
            }
            Self::BeyondTargetSize(name, target_size) => {
                write!(f, "{name} cannot join: the target size is {target_size}")
            }
            Self::SizeUnknown(name) => {
                write!(f, "{name} cannot join until the target size is known")
            }
            Self::Stranger(name) => write!(f, "{name} is not a valid member name for this cluster"),
            Self::Conflict(name, id) => {
                write!(f, "{name} cannot join: member {id} has the same name or peer URL")
            }
            Self::Unhealthy(name) => {
                write!(
                    f,
                    "too few members are reachable to promote or remove {name} safely"
                )
            }
            Self::Serves(name, _) => {
                write!(f, "{name} will be removed once its client requests have finished")
            }
            Self::Unaware(name) => write!(
                f,
                "{name} is due for removal by a scale-down, but has not seen the new target size yet"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
