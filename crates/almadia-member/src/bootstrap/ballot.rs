//! Chooses the cluster to bootstrap, using single-decree Paxos.
//!
//! This module does no I/O. A member persists its [`Acceptor`] before it responds, and deletes it once it belongs to a
//! cluster and no initial member is missing. `docs/internals/bootstrap.md` proves that at most one cluster is created.

use super::message::{Accepted, InitialConfig, Promise};
use almadia_command::planted::Mutant;
use almadia_command::{ClusterId, MemberId};
use std::collections::{BTreeMap, BTreeSet};

/// A Paxos ballot number, which orders bootstrap attempts. Ballots are unique because instance IDs are unique.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// The round number, greater than any round that the proposer had seen.
    pub round: u64,
    /// The proposer's instance ID.
    pub proposer: MemberId,
}

/// The persistent state of a Paxos acceptor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptor {
    /// The highest promised ballot. Lower ballots are rejected.
    pub promised: Ballot,
    /// The accepted proposal with the highest ballot.
    pub accepted: Option<Accepted>,
    /// The last cluster seen among the initial members that this member does not belong to, or 0.
    pub known: ClusterId,
    /// Whether only the first member may bootstrap, because it runs a release without ballots and may already have
    /// created a cluster.
    pub is_bound: bool,
    /// Maps each ID reserved for an unreachable member to the only instance that this member has granted it to.
    pub vouched: BTreeMap<MemberId, MemberId>,
}

impl Acceptor {
    /// Returns the state after granting an ID to a data directory, or `None` if another directory has the ID.
    pub fn vouch(&self, member: MemberId, instance: MemberId) -> Option<Self> {
        let mut vouching = self.clone();
        let given = *vouching.vouched.entry(member).or_insert(instance);
        (given == instance).then_some(vouching)
    }

    /// Returns the state after promising to reject lower ballots, or `None` if `ballot` is not the highest so far.
    pub fn promise(&self, ballot: Ballot) -> Option<Self> {
        (ballot > self.promised).then(|| Self {
            promised: ballot,
            ..self.clone()
        })
    }

    /// Returns the state after accepting a proposal, or `None` unless its ballot is the highest promised one.
    pub fn accept(&self, accepted: &Accepted) -> Option<Self> {
        (accepted.ballot == self.promised).then(|| Self {
            accepted: Some(accepted.clone()),
            ..self.clone()
        })
    }
}

/// One attempt to bootstrap a cluster.
#[derive(Clone, Debug)]
pub struct Proposer {
    ballot: Ballot,
    listed_count: usize,
    /// The cluster to propose when no member has accepted another one before.
    fresh: InitialConfig,
    promises: BTreeMap<String, Promise>,
    /// Set once a majority has promised, and never changed after that.
    value: Option<InitialConfig>,
    accepted_by: BTreeSet<String>,
}

/// The result of choosing the value to propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Fewer than a majority of the members have promised.
    TooFew,
    /// The initial members created another cluster earlier, and not all of them have confirmed that they are not in it.
    Known(ClusterId),
    /// The cluster to propose.
    Value(InitialConfig),
}

impl Proposer {
    /// Creates a proposer for a cluster with `listed_count` initial members.
    pub fn new(ballot: Ballot, listed_count: usize, fresh: InitialConfig) -> Self {
        Self {
            ballot,
            listed_count,
            fresh,
            promises: BTreeMap::new(),
            value: None,
            accepted_by: BTreeSet::new(),
        }
    }

    /// Returns the ballot number.
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Records a member's response to the prepare request. Only promises for this ballot count.
    pub fn hear(&mut self, name: &str, promise: Promise) {
        if promise.is_given && promise.ballot == self.ballot && self.value.is_none() {
            self.promises.insert(name.to_owned(), promise);
        }
    }

    /// Chooses the value to propose: a previously accepted cluster if there is one, otherwise a new cluster.
    pub fn choose(&mut self) -> Choice {
        if let Some(value) = &self.value {
            return Choice::Value(value.clone());
        }
        if self.promises.len() < majority(self.listed_count) {
            return Choice::TooFew;
        }
        let is_whole = self.promises.len() == self.listed_count;
        let reported = self
            .promises
            .values()
            .filter_map(|promise| promise.accepted.as_ref());
        let living = reported.filter(|accepted| !(is_whole && self.is_dead(&accepted.found)));
        let newest = living.max_by_key(|accepted| accepted.ballot);
        let value = newest.map_or(&self.fresh, |accepted| &accepted.found).clone();
        let mut known = self.promises.values().map(|promise| promise.known);
        if let Some(other) = known.find(|known| known.get() != 0 && *known != value.cluster)
            && !is_whole
        {
            return Choice::Known(other);
        }
        self.value = Some(value.clone());
        Choice::Value(value)
    }

    /// Records that a member accepted the value. Returns true once a majority has, which means the value is chosen.
    pub fn count(&mut self, name: &str) -> bool {
        self.accepted_by.insert(name.to_owned());
        self.accepted_by.len() >= majority(self.listed_count)
    }

    /// Returns true if the cluster can never reach a quorum because too many of its members lost their disks. Only
    /// valid if every initial member has responded and none belongs to a cluster, so the remaining members never served
    /// in it.
    fn is_dead(&self, found: &InitialConfig) -> bool {
        let lives = |id: MemberId| self.promises.values().any(|promise| promise.member == id);
        let living = found.initial.iter().filter(|member| lives(member.id)).count();
        living < majority(self.listed_count)
    }
}

/// Returns the quorum size for `count` members.
pub fn majority(count: usize) -> usize {
    if Mutant::FoundsAlone.is_planted() {
        1
    } else {
        count / 2 + 1
    }
}
