//! Implements the proposer and acceptor steps of bootstrap ballots.
//!
//! This module does no I/O. When a method returns an [`Acceptor`], the caller must persist it and pass it to
//! [`BootstrapState::take_acceptor`] before sending any message.

use super::InitialState;
use super::ballot::{Acceptor, Ballot, Proposer};
use super::message::{Accepted, InitialConfig, MembershipQuery, Prepare, Promise};
use super::rules::QueryResult;
use super::state::BootstrapState;
use almadia_command::{ClusterId, MemberId};
use almadia_identity::{Identity, InitialMember};

/// The state to persist after a majority has accepted a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChosenCluster {
    /// This member is an initial member of the cluster.
    Belongs(Identity),
    /// This member is not an initial member, and must request admission.
    Knows(Acceptor),
}

impl BootstrapState {
    /// Installs an acceptor state that the caller has persisted.
    pub fn take_acceptor(&mut self, acceptor: Acceptor) {
        self.acceptor = acceptor;
    }

    /// Starts a ballot for the members returned by [`BootstrapState::decide`]. Members without an instance ID get one
    /// from `draw`. The returned acceptor state contains this member's own promise.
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
        let fresh = InitialConfig {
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

    /// Handles a prepare request. Returns the state to persist, if the promise is granted, and the response.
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

    /// Handles an accept request. Returns the state to persist, or `None` if the request is rejected.
    pub fn accept_ballot(&self, accepted: &Accepted) -> Option<Acceptor> {
        if self.identity.is_founded() || self.is_bound() {
            return None;
        }
        self.acceptor.accept(accepted)
    }

    /// Records a peer's response to our prepare request.
    pub fn hear_promise(&mut self, peer: &str, promise: &Promise) {
        self.round_heard = self.round_heard.max(promise.ballot.round);
        if promise.cluster.get() != 0 {
            let founded = QueryResult::Founded {
                cluster: promise.cluster,
                says: String::new(),
                vouches: MemberId(0),
            };
            self.heard.insert(peer.to_owned(), founded);
        }
    }

    /// Returns false once a higher ballot was promised, whose proposer may have abandoned this ballot's cluster.
    pub fn stands_by(&self, ballot: Ballot) -> bool {
        self.acceptor.promised <= ballot
    }

    /// Returns the state to persist after a majority accepted our proposal, or `None` if we already have a cluster.
    pub fn learn(&self, found: &InitialConfig) -> Option<ChosenCluster> {
        if self.identity.is_founded() {
            return None;
        }
        let is_named = found
            .initial
            .iter()
            .any(|member| member.id == self.identity.member);
        if !is_named {
            return self.know(found.cluster).map(ChosenCluster::Knows);
        }
        Some(ChosenCluster::Belongs(Identity {
            cluster: found.cluster,
            initial: found.initial.clone(),
            ..self.identity.clone()
        }))
    }

    /// Returns the state to persist for a cluster that excludes this member, or `None` if the ID is 0 or already known.
    pub fn know(&self, cluster: ClusterId) -> Option<Acceptor> {
        let is_news = !self.identity.is_founded() && cluster.get() != 0 && self.acceptor.known != cluster;
        is_news.then(|| Acceptor {
            known: cluster,
            ..self.acceptor.clone()
        })
    }

    /// Returns the state to persist before responding to a query. A first member without ballot support bootstraps as
    /// soon as all others report that they have seen each other, so this member must stop taking part in ballots.
    pub fn bind(&self, ask: &MembershipQuery) -> Option<Acceptor> {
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

    /// Returns true if the peer may learn which members we have seen. That lets a peer without ballot support
    /// bootstrap.
    pub(super) fn may_encourage(&self, peer: &str) -> bool {
        !self.is_first(peer) || self.acceptor.is_bound || self.first_uses_ballots() == Some(true)
    }

    /// Returns the state to persist before granting an ID, or `None` if another data directory has the ID.
    pub fn vouch(&self, member: MemberId, ask: &MembershipQuery) -> Option<Acceptor> {
        self.acceptor.vouch(member, ask.member)
    }

    /// Returns true if the first member is believed to run a release that bootstraps without ballots.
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
            QueryResult::Empty { ballots, .. } => Some(*ballots),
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
