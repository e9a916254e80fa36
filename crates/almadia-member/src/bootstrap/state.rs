//! Holds a member's bootstrap state and computes its responses.
//!
//! The state does no I/O, and is driven by [`super::BootstrapService`] and by tests. When a method returns an identity,
//! the caller must persist it and pass it to [`BootstrapState::take_identity`] before sending any message.

use super::ballot::Acceptor;
use super::message::{InitialConfig, JoinAccepted, MembershipQuery, MembershipReply};
use super::rules::{BootstrapInput, QueryResult, Step, WaitReason, decide, silent};
use super::{InitialPeer, InitialState};
use almadia_command::planted::Mutant;
use almadia_command::{ClusterId, MemberId};
use almadia_identity::{Identity, InitialMember};
use std::collections::{BTreeMap, BTreeSet};

/// The bootstrap state of one member. Only the identity and the acceptor state are persisted.
#[derive(Clone, Debug)]
pub struct BootstrapState {
    pub(super) identity: Identity,
    pub(super) acceptor: Acceptor,
    pub(super) state: InitialState,
    /// The initial members including this one, sorted by name and deduplicated.
    pub(super) initial: Vec<InitialPeer>,
    /// Members outside `initial`, sorted by name. They never bootstrap, but must all report that they have no cluster
    /// before one is created.
    extra_peers: Vec<InitialPeer>,
    client_urls: Vec<String>,
    pub(super) heard: BTreeMap<String, QueryResult>,
    /// The highest ballot round seen in any message.
    pub(super) round_heard: u64,
    /// The latest instance ID seen from each peer. `newcomers_count` counts the changes.
    instances: BTreeMap<String, MemberId>,
    newcomers_count: u64,
    /// The number of turns spent waiting for unreachable members, or `None` if all must respond.
    patience: Option<u32>,
    /// The number of requests received from each listed member, under any instance ID.
    asked_by_count: BTreeMap<String, u64>,
    /// The instance ID of each peer that responded to the last query and has no cluster.
    answered: BTreeMap<String, MemberId>,
}

/// An in-flight query to a peer.
#[derive(Clone, Debug)]
pub struct PendingQuery {
    peer: String,
    /// The number of requests received from the peer when this query started.
    asked_by_count: u64,
}

/// Why an offered configuration was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferRefusal {
    /// The peer has queried this member since the query started, so it may have been wiped after making the offer.
    #[error("ignored an outdated bootstrap proposal from a peer; the bootstrap is retried automatically")]
    Superseded,
    /// The configuration does not include this instance.
    #[error("ignored a peer's bootstrap proposal that was not made for this member's current data directory")]
    NotNamed,
    /// The configuration is invalid.
    #[error(
        "the peer's cluster configuration has a missing or duplicate member ID; check that all members have the same --initial-cluster"
    )]
    Malformed,
    /// This member already belongs to a cluster.
    #[error("this member already belongs to cluster {0}")]
    Founded(ClusterId),
}

impl BootstrapState {
    /// Creates the state of a member that has just started. `initial` need not be sorted.
    pub fn new(
        identity: Identity,
        state: InitialState,
        mut initial: Vec<InitialPeer>,
        client_urls: Vec<String>,
    ) -> Self {
        initial.sort_by(|left, right| left.name.cmp(&right.name));
        initial.dedup_by(|left, right| left.name == right.name);
        Self {
            identity,
            acceptor: Acceptor::default(),
            state,
            initial,
            extra_peers: Vec::new(),
            client_urls,
            heard: BTreeMap::new(),
            round_heard: 0,
            instances: BTreeMap::new(),
            newcomers_count: 0,
            patience: None,
            asked_by_count: BTreeMap::new(),
            answered: BTreeMap::new(),
        }
    }

    /// Adds peers that must respond before a cluster is created. If a cluster has grown and all its initial
    /// members have lost their disks, only the members that joined later know that it exists.
    pub fn ask_also(&mut self, extra_peers: Vec<InitialPeer>) {
        if Mutant::WitnessesUnasked.is_planted() {
            return;
        }
        let is_new = |peer: &InitialPeer| self.initial.iter().all(|known| known.name != peer.name);
        self.extra_peers = extra_peers.into_iter().filter(is_new).collect();
        self.extra_peers.sort_by(|left, right| left.name.cmp(&right.name));
        self.extra_peers.dedup_by(|left, right| left.name == right.name);
    }

    /// Sets the number of turns spent waiting for unreachable members, which allows a majority to bootstrap. Each turn
    /// allows one more member to propose, in name order.
    pub fn wait_for_silent(&mut self, turns: u32) {
        self.patience = Some(turns);
    }

    /// Returns a counter that increases whenever a peer appears with a new instance ID.
    pub fn newcomers_count(&self) -> u64 {
        self.newcomers_count
    }

    /// The member's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the peers to query.
    pub fn peers(&self) -> impl Iterator<Item = &InitialPeer> {
        let all = self.initial.iter().chain(&self.extra_peers);
        all.filter(|peer| peer.name != self.identity.name)
    }

    /// Starts a query to a peer.
    pub fn ask(&self, peer: &str) -> (PendingQuery, MembershipQuery) {
        let asking = PendingQuery {
            peer: peer.to_owned(),
            asked_by_count: self.asked_by_count(peer),
        };
        (
            asking,
            MembershipQuery {
                member: self.identity.member,
                name: self.identity.name.clone(),
                peer_urls: self.own_urls(),
            },
        )
    }

    /// Responds to a peer's query, and offers the configuration if the peer is an initial member.
    pub fn answer(&mut self, ask: &MembershipQuery) -> (MembershipReply, Option<InitialConfig>) {
        if self
            .initial
            .iter()
            .chain(&self.extra_peers)
            .any(|peer| peer.name == ask.name)
        {
            *self.asked_by_count.entry(ask.name.clone()).or_default() += 1;
            self.note_instance(&ask.name, ask.member);
        }
        let founded = self.identity.is_founded();
        let named = self
            .identity
            .initial
            .iter()
            .any(|member| member.id == ask.member && member.name == ask.name);
        let offer = (founded && named).then(|| InitialConfig {
            cluster: self.identity.cluster,
            initial: self.identity.initial.clone(),
        });
        let answer = MembershipReply {
            member: self.identity.member,
            name: self.identity.name.clone(),
            cluster: self.identity.cluster,
            offers: offer.is_some(),
            admits: false,
            founding: !founded && self.state == InitialState::New,
            initial_names: if founded { Vec::new() } else { self.names() },
            seen: if founded || !self.may_encourage(&ask.name) {
                BTreeMap::new()
            } else {
                self.seen()
            },
            client_urls: self.client_urls.clone(),
            says: String::new(),
            ballots: true,
            vouches: MemberId(0),
        };
        (answer, offer)
    }

    /// Records a response that has no offer.
    pub fn hear(&mut self, asking: &PendingQuery, answer: MembershipReply) {
        if answer.cluster.get() == 0 {
            self.answered.insert(asking.peer.clone(), answer.member);
        }
        let heard = if answer.name != asking.peer || answer.member.get() == 0 {
            QueryResult::Silent(format!(
                "the peer at this address identifies itself as {}",
                answer.name
            ))
        } else if answer.cluster.get() != 0 {
            QueryResult::Founded {
                cluster: answer.cluster,
                says: answer.says,
                vouches: answer.vouches,
            }
        } else if !answer.founding {
            QueryResult::NotFounding
        } else {
            self.note_instance(&asking.peer, answer.member);
            QueryResult::Empty {
                member: answer.member,
                initial_names: answer.initial_names,
                seen: answer.seen,
                client_urls: answer.client_urls,
                ballots: answer.ballots,
            }
        };
        self.heard.insert(asking.peer.clone(), heard);
    }

    /// Records that a peer did not respond.
    pub fn hear_nothing(&mut self, peer: &str, reason: String) {
        self.answered.remove(peer);
        self.heard.insert(peer.to_owned(), QueryResult::Silent(reason));
    }

    /// Returns true if this instance of a peer has reported that it has no cluster.
    pub fn has_heard(&self, name: &str, id: MemberId) -> bool {
        self.answered.get(name) == Some(&id)
    }

    /// Validates a configuration offered in response to a query, and returns the identity to persist.
    ///
    /// # Errors
    /// [`OfferRefusal`], after which the caller should query the peer again.
    pub fn accept(&self, asking: &PendingQuery, found: &InitialConfig) -> Result<Identity, OfferRefusal> {
        if self.identity.is_founded() {
            return Err(OfferRefusal::Founded(self.identity.cluster));
        }
        if asking.asked_by_count != self.asked_by_count(&asking.peer) {
            return Err(OfferRefusal::Superseded);
        }
        let ids: BTreeSet<_> = found.initial.iter().map(|member| member.id).collect();
        let names: BTreeSet<_> = found.initial.iter().map(|member| &member.name).collect();
        let whole = ids.len() == found.initial.len() && names.len() == ids.len();
        if found.cluster.get() == 0 || !whole || ids.contains(&MemberId(0)) {
            return Err(OfferRefusal::Malformed);
        }
        let own =
            |member: &&InitialMember| member.id == self.identity.member && member.name == self.identity.name;
        if found.initial.iter().find(own).is_none() {
            return Err(OfferRefusal::NotNamed);
        }
        Ok(Identity {
            cluster: found.cluster,
            initial: found.initial.clone(),
            ..self.identity.clone()
        })
    }

    /// Validates a member ID assigned in response to a query, and returns the identity to persist. The ID is unique to
    /// this instance and replaces its random instance ID.
    ///
    /// # Errors
    /// [`OfferRefusal`], after which the caller should query the peer again.
    pub fn accept_admission(
        &self,
        asking: &PendingQuery,
        admitted: JoinAccepted,
    ) -> Result<Identity, OfferRefusal> {
        if self.identity.is_founded() {
            return Err(OfferRefusal::Founded(self.identity.cluster));
        }
        if asking.asked_by_count != self.asked_by_count(&asking.peer) {
            return Err(OfferRefusal::Superseded);
        }
        if admitted.cluster.get() == 0 || admitted.member.get() == 0 {
            return Err(OfferRefusal::Malformed);
        }
        Ok(self.join(admitted))
    }

    /// Returns the identity to persist for a member ID returned by [`BootstrapState::decide`].
    pub fn join(&self, admitted: JoinAccepted) -> Identity {
        Identity {
            cluster: admitted.cluster,
            member: admitted.member,
            ..self.identity.clone()
        }
    }

    /// Decides the next step.
    pub fn decide(&self) -> Step {
        assert!(
            !self.identity.is_founded(),
            "a member of a cluster has nothing to decide"
        );
        decide(&self.situation())
    }

    /// Returns the wait reason for a ballot in which an acceptor reported an existing cluster.
    pub fn waits_for_known(&self, cluster: ClusterId) -> WaitReason {
        let peers = silent(&self.situation());
        WaitReason::Known { cluster, peers }
    }

    fn situation(&self) -> BootstrapInput {
        BootstrapInput {
            name: self.identity.name.clone(),
            member: self.identity.member,
            state: self.state,
            names: self.names(),
            witnesses: self.extra_peers.iter().map(|peer| peer.name.clone()).collect(),
            heard: self.heard.clone(),
            patience: self.patience,
            is_bound: self.is_bound(),
        }
    }

    /// Returns the identity to persist for a new cluster with the members chosen by [`BootstrapState::decide`].
    pub fn found(&self, members: &[(String, MemberId)], cluster: ClusterId) -> Identity {
        assert!(cluster.get() != 0 && !self.identity.is_founded());
        assert!(
            members.len() == self.initial.len(),
            "all members of the list bootstrap the cluster, or none"
        );
        let initial = self.initial.iter().zip(members).map(|(peer, (name, id))| {
            assert!(peer.name == *name, "both are in name order");
            InitialMember {
                id: *id,
                name: name.clone(),
                peer_urls: peer.peer_urls.clone(),
                client_urls: self.client_urls_of(name),
                is_awaited: false,
            }
        });
        Identity {
            cluster,
            initial: initial.collect(),
            ..self.identity.clone()
        }
    }

    /// Installs an identity that the caller has persisted.
    pub fn take_identity(&mut self, identity: Identity) {
        let is_founder = !identity.initial.is_empty();
        assert!(
            !is_founder || identity.member == self.identity.member,
            "the first member keeps the id that the others know"
        );
        assert!(
            !self.identity.is_founded(),
            "a member belongs to one cluster once"
        );
        self.identity = identity;
    }

    fn note_instance(&mut self, peer: &str, member: MemberId) {
        if self.instances.insert(peer.to_owned(), member) != Some(member) {
            self.newcomers_count += 1;
        }
    }

    pub(super) fn client_urls_of(&self, name: &str) -> Vec<String> {
        match self.heard.get(name) {
            Some(QueryResult::Empty { client_urls, .. }) => client_urls.clone(),
            _ if *name == self.identity.name => self.client_urls.clone(),
            _ => Vec::new(),
        }
    }

    fn asked_by_count(&self, peer: &str) -> u64 {
        self.asked_by_count.get(peer).copied().unwrap_or(0)
    }

    fn own_urls(&self) -> Vec<String> {
        let own = self.initial.iter().find(|peer| peer.name == self.identity.name);
        own.map_or_else(Vec::new, |own| own.peer_urls.clone())
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.initial.iter().map(|peer| peer.name.clone()).collect()
    }

    fn seen(&self) -> BTreeMap<String, MemberId> {
        let empty = self.heard.iter().filter_map(|(name, heard)| match heard {
            QueryResult::Empty { member, .. } => Some((name.clone(), *member)),
            _ => None,
        });
        empty.collect()
    }
}
