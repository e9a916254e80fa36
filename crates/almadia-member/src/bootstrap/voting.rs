//! Answers and counts bootstrap ballots.
//!
//! Pure like the rest of the state: a caller that takes an [`Acceptor`] from it must persist it and hand it back with
//! [`BootstrapState::take_acceptor`] before it sends anything else.

use super::InitialState;
use super::ballot::{Acceptor, Ballot, Proposer};
use super::message::{Accepted, Ask, Found, Prepare, Promise};
use super::rules::Heard;
use super::state::BootstrapState;
use almadia_command::{ClusterId, MemberId};
use almadia_identity::{Identity, InitialMember};

/// The result for this member of a cluster that a majority has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Learned {
    /// It is one of its first members.
    Belongs(Identity),
    /// It is none of them, and must ask for admission.
    Knows(Acceptor),
}

impl BootstrapState {
    /// Takes over promises that have been persisted.
    pub fn take_acceptor(&mut self, acceptor: Acceptor) {
        self.acceptor = acceptor;
    }

    /// Begins an attempt to bootstrap a cluster of the members that [`BootstrapState::decide`] named; a member without an instance gets an
    /// id from `draw`. The returned acceptor is our own promise.
    pub fn propose(
        &self,
        members: &[(String, Option<MemberId>)],
        cluster: ClusterId,
        mut draw: impl FnMut() -> MemberId,
    ) -> (Acceptor, Proposer, Prepare) {
        assert!(cluster.get() != 0 && !self.identity.is_founded());
        let initial = self.initial.iter().zip(members).map(|(peer, (name, id))| {
            assert!(peer.name == *name, "both are in name order");
            InitialMember {
                id: id.unwrap_or_else(&mut draw),
                name: name.clone(),
                peer_urls: peer.peer_urls.clone(),
                client_urls: id.map_or_else(Vec::new, |_| self.client_urls_of(name)),
                is_awaited: id.is_none(),
            }
        });
        let fresh = Found {
            cluster,
            initial: initial.collect(),
        };
        let ballot = Ballot {
            round: self.round_heard.max(self.acceptor.promised.round) + 1,
            proposer: self.identity.member,
        };
        let acceptor = self.acceptor.promise(ballot).expect("its round is the highest");
        let mut proposer = Proposer::new(ballot, self.initial.len(), fresh);
        proposer.hear(&self.identity.name, self.report(&acceptor, ballot));
        let prepare = Prepare {
            ballot,
            name: self.identity.name.clone(),
            initial_names: self.names(),
        };
        (acceptor, proposer, prepare)
    }

    /// Returns the acceptor to persist for a peer's ballot, if we promise it, and the answer.
    pub fn promise(&mut self, prepare: &Prepare) -> (Option<Acceptor>, Promise) {
        self.round_heard = self.round_heard.max(prepare.ballot.round);
        let may_promise = self.state == InitialState::New
            && !self.identity.is_founded()
            && !self.is_bound()
            && prepare.initial_names == self.names();
        let promised = self.acceptor.promise(prepare.ballot).filter(|_| may_promise);
        let answer = self.report(promised.as_ref().unwrap_or(&self.acceptor), prepare.ballot);
        let is_given = promised.is_some();
        (promised, Promise { is_given, ..answer })
    }

    /// Returns the acceptor to persist when asked to accept; `None` when we must not.
    pub fn accept_ballot(&self, accepted: &Accepted) -> Option<Acceptor> {
        if self.identity.is_founded() || self.is_bound() {
            return None;
        }
        self.acceptor.accept(accepted)
    }

    /// Notes a peer's answer in our ballot.
    pub fn hear_promise(&mut self, peer: &str, promise: &Promise) {
        self.round_heard = self.round_heard.max(promise.ballot.round);
        if promise.cluster.get() != 0 {
            let founded = Heard::Founded {
                cluster: promise.cluster,
                says: String::new(),
                vouches: MemberId(0),
            };
            self.heard.insert(peer.to_owned(), founded);
        }
    }

    /// False once we have promised a higher ballot: its proposer may have found that the cluster of this one cannot work.
    pub fn stands_by(&self, ballot: Ballot) -> bool {
        self.acceptor.promised <= ballot
    }

    /// Returns what to persist for a cluster that a majority has accepted in our ballot; `None` when we belong to one.
    pub fn learn(&self, found: &Found) -> Option<Learned> {
        if self.identity.is_founded() {
            return None;
        }
        let is_named = found
            .initial
            .iter()
            .any(|member| member.id == self.identity.member);
        if !is_named {
            return self.know(found.cluster).map(Learned::Knows);
        }
        Some(Learned::Belongs(Identity {
            cluster: found.cluster,
            initial: found.initial.clone(),
            ..self.identity.clone()
        }))
    }

    /// Returns what to persist for a cluster to which we do not belong; `None` when it is known already or has no id.
    pub fn know(&self, cluster: ClusterId) -> Option<Acceptor> {
        let is_news = !self.identity.is_founded() && cluster.get() != 0 && self.acceptor.known != cluster;
        is_news.then(|| Acceptor {
            known: cluster,
            ..self.acceptor.clone()
        })
    }

    /// Returns what to persist before a question is answered. A first member of a release without ballots bootstraps as soon as all others
    /// have reported to it that they know each other. From then on we take part in no ballot.
    pub fn bind(&self, ask: &Ask) -> Option<Acceptor> {
        let is_due = self.is_first(&ask.name)
            && self.first_uses_ballots() == Some(false)
            && !self.identity.is_founded()
            && !self.acceptor.is_bound
            && self.acceptor.accepted.is_none();
        is_due.then(|| Acceptor {
            is_bound: true,
            ..self.acceptor.clone()
        })
    }

    /// True when this peer may learn which members we know: a peer that does not know ballots may bootstrap a cluster by that.
    pub(super) fn may_encourage(&self, peer: &str) -> bool {
        !self.is_first(peer) || self.acceptor.is_bound || self.first_uses_ballots() == Some(true)
    }

    /// Returns what to persist before an id is granted to a data directory; `None` when another directory has it.
    pub fn vouch(&self, member: MemberId, ask: &Ask) -> Option<Acceptor> {
        self.acceptor.vouch(member, ask.member)
    }

    /// True when the first member may bootstrap without ballots: it is of such a release as far as we know now.
    pub(super) fn is_bound(&self) -> bool {
        self.acceptor.is_bound && self.first_uses_ballots() != Some(true)
    }

    fn is_first(&self, name: &str) -> bool {
        self.initial.first().is_some_and(|first| first.name == name)
    }

    fn first_uses_ballots(&self) -> Option<bool> {
        let first = &self.initial.first()?.name;
        if *first == self.identity.name {
            return Some(true);
        }
        match self.heard.get(first)? {
            Heard::Empty { ballots, .. } => Some(*ballots),
            _ => None,
        }
    }

    fn report(&self, acceptor: &Acceptor, ballot: Ballot) -> Promise {
        Promise {
            member: self.identity.member,
            is_given: acceptor.promised == ballot,
            ballot: acceptor.promised,
            cluster: self.identity.cluster,
            known: acceptor.known,
            accepted: acceptor.accepted.clone(),
        }
    }
}
