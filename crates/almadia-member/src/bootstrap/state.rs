//! Holds one member's knowledge during the bootstrap and chooses its answers.
//!
//! Pure, driven by [`super::BootstrapService`] and by tests. It never does IO: a caller that takes an identity from it must persist it and
//! hand it back with [`BootstrapState::take_identity`] before it sends anything else.

use super::ballot::Acceptor;
use super::message::{Admitted, Answer, Ask, Found};
use super::rules::{Heard, Situation, Step, WaitReason, decide, silent};
use super::{InitialPeer, InitialState};
use almadia_command::planted::{Bug, planted};
use almadia_command::{ClusterId, MemberId};
use almadia_identity::{Identity, InitialMember};
use std::collections::{BTreeMap, BTreeSet};

/// One member's knowledge. Only the identity and the promises outlive the process.
#[derive(Clone, Debug)]
pub struct BootstrapState {
    pub(super) identity: Identity,
    pub(super) acceptor: Acceptor,
    pub(super) state: InitialState,
    /// In name order, without repetition, including ourselves.
    pub(super) initial: Vec<InitialPeer>,
    /// In name order; none of `initial`. They make no cluster, and no cluster is made before they have answered that they belong to none.
    witnesses: Vec<InitialPeer>,
    client_urls: Vec<String>,
    pub(super) heard: BTreeMap<String, Heard>,
    /// The highest ballot round in any message so far.
    pub(super) round_heard: u64,
    /// The newest instance of each peer that has asked us or answered, and how often a new one appeared.
    instances: BTreeMap<String, MemberId>,
    newcomers_count: u64,
    /// For how many turns we have waited for silent members; `None` where all must answer.
    patience: Option<u32>,
    /// The number of requests from each member of the list, under any instance id.
    asked_by_count: BTreeMap<String, u64>,
    /// The instances that have answered the last question to each peer, and have no cluster.
    answered: BTreeMap<String, MemberId>,
}

/// A question under way.
#[derive(Clone, Debug)]
pub struct Asking {
    peer: String,
    /// The number of the peer's requests when this question began.
    asked_by_count: u64,
}

/// Why an offered configuration was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferRefusal {
    /// The peer has asked us meanwhile: it may have been wiped since it made the offer.
    #[error("ignored an outdated bootstrap proposal from a peer; the bootstrap is retried automatically")]
    Superseded,
    /// It does not name this instance.
    #[error("ignored a peer's bootstrap proposal that was not made for this member's current data directory")]
    NotNamed,
    /// It is invalid.
    #[error(
        "the peer's cluster configuration has a missing or duplicate member ID; check that all members have the same --initial-cluster"
    )]
    Malformed,
    /// We belong to a cluster.
    #[error("this member already belongs to cluster {0}")]
    Founded(ClusterId),
}

impl BootstrapState {
    /// The state of a member that has just started; `initial` in any order.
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
            witnesses: Vec::new(),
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

    /// Adds witnesses, which must answer before a cluster is made: when a set has grown beyond its first members and all of those have lost
    /// their disks, the later members still know of the cluster.
    pub fn ask_also(&mut self, witnesses: Vec<InitialPeer>) {
        if planted(Bug::WitnessesUnasked) {
            return;
        }
        let is_new = |peer: &InitialPeer| self.initial.iter().all(|known| known.name != peer.name);
        self.witnesses = witnesses.into_iter().filter(is_new).collect();
        self.witnesses.sort_by(|left, right| left.name.cmp(&right.name));
        self.witnesses.dedup_by(|left, right| left.name == right.name);
    }

    /// Allows a majority of the list to bootstrap a cluster after this many turns of waiting for the others. In each turn one more member
    /// may try, in name order.
    pub fn wait_for_silent(&mut self, turns: u32) {
        self.patience = Some(turns);
    }

    /// Grows with each peer that has started again, or with an empty directory.
    pub fn newcomers_count(&self) -> u64 {
        self.newcomers_count
    }

    /// The member's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The members to ask.
    pub fn peers(&self) -> impl Iterator<Item = &InitialPeer> {
        let all = self.initial.iter().chain(&self.witnesses);
        all.filter(|peer| peer.name != self.identity.name)
    }

    /// Begins to ask a peer.
    pub fn ask(&self, peer: &str) -> (Asking, Ask) {
        let asking = Asking {
            peer: peer.to_owned(),
            asked_by_count: self.asked_by_count(peer),
        };
        (
            asking,
            Ask {
                member: self.identity.member,
                name: self.identity.name.clone(),
                peer_urls: self.own_urls(),
            },
        )
    }

    /// Answers a peer's question, and offers the configuration if it is one of the first members.
    pub fn answer(&mut self, ask: &Ask) -> (Answer, Option<Found>) {
        if self
            .initial
            .iter()
            .chain(&self.witnesses)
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
        let offer = (founded && named).then(|| Found {
            cluster: self.identity.cluster,
            initial: self.identity.initial.clone(),
        });
        let answer = Answer {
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

    /// Notes an answer without an offer.
    pub fn hear(&mut self, asking: &Asking, answer: Answer) {
        if answer.cluster.get() == 0 {
            self.answered.insert(asking.peer.clone(), answer.member);
        }
        let heard = if answer.name != asking.peer || answer.member.get() == 0 {
            Heard::Silent(format!(
                "the peer at this address identifies itself as {}",
                answer.name
            ))
        } else if answer.cluster.get() != 0 {
            Heard::Founded {
                cluster: answer.cluster,
                says: answer.says,
                vouches: answer.vouches,
            }
        } else if !answer.founding {
            Heard::NotFounding
        } else {
            self.note_instance(&asking.peer, answer.member);
            Heard::Empty {
                member: answer.member,
                initial_names: answer.initial_names,
                seen: answer.seen,
                client_urls: answer.client_urls,
                ballots: answer.ballots,
            }
        };
        self.heard.insert(asking.peer.clone(), heard);
    }

    /// Notes that a peer did not answer.
    pub fn hear_nothing(&mut self, peer: &str, reason: String) {
        self.answered.remove(peer);
        self.heard.insert(peer.to_owned(), Heard::Silent(reason));
    }

    /// True when this instance of a peer has reported that it has no cluster.
    pub fn has_heard(&self, name: &str, id: MemberId) -> bool {
        self.answered.get(name) == Some(&id)
    }

    /// Returns the identity to persist for a configuration that answers one of our questions.
    ///
    /// # Errors
    /// [`OfferRefusal`]; ask the peer again.
    pub fn accept(&self, asking: &Asking, found: &Found) -> Result<Identity, OfferRefusal> {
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

    /// Returns the identity to persist for an id that answers one of our questions. The id belongs to this instance alone; the number that
    /// was drawn for the empty directory is not used any more.
    ///
    /// # Errors
    /// [`OfferRefusal`]; ask the peer again.
    pub fn accept_admission(&self, asking: &Asking, admitted: Admitted) -> Result<Identity, OfferRefusal> {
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

    /// Returns the identity to persist for an id that [`BootstrapState::decide`] found to be ours.
    pub fn join(&self, admitted: Admitted) -> Identity {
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

    /// Why we wait when a member in our ballot knows of a cluster.
    pub fn waits_for_known(&self, cluster: ClusterId) -> WaitReason {
        let peers = silent(&self.situation());
        WaitReason::Known { cluster, peers }
    }

    fn situation(&self) -> Situation {
        Situation {
            name: self.identity.name.clone(),
            member: self.identity.member,
            state: self.state,
            names: self.names(),
            witnesses: self.witnesses.iter().map(|peer| peer.name.clone()).collect(),
            heard: self.heard.clone(),
            patience: self.patience,
            is_bound: self.is_bound(),
        }
    }

    /// Returns the identity to persist for a new cluster of the members that [`BootstrapState::decide`] named.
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

    /// Takes over an identity that has been persisted.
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
            Some(Heard::Empty { client_urls, .. }) => client_urls.clone(),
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
            Heard::Empty { member, .. } => Some((name.clone(), *member)),
            _ => None,
        });
        empty.collect()
    }
}
