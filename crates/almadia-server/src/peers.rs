//! Connects members: one TCP connection per lane and peer, a handshake, then frames.
//!
//! It carries bytes and knows the member at the other end; it never reads the content of a frame after the handshake.
//! `docs/internals/peers.md` has its promises.

mod dialer;
mod duplicates;
mod frame;
mod handshake;
mod listener;
mod pump;
mod resolver;
mod reverse;
mod socket;

#[doc(hidden)]
pub use crate::released::{Cut, Who};
pub use dialer::PeerDialer;
pub use listener::{Accept, Accepted, PeerListener};
pub use resolver::{Resolve, Resolving, SystemResolver};

use crate::metrics::Traffic;
use almadia_command::MemberId;
use almadia_identity::Identity;
use almadia_member::hello::PeerProcess;
use almadia_member::node::PeerIdentity;
use duplicates::ProcessTable;
use reverse::ReverseConnections;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SetOnce, watch};

/// Connecting to one address takes this long at most.
pub const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Resolving a name takes this long at most.
pub const RESOLVE_MAX: Duration = Duration::from_secs(2);

/// A handshake takes this long at most; then the connection is closed.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// A peer that takes no byte for this long is cut off.
pub const STALL_MAX: Duration = Duration::from_secs(30);

/// Accepted connections of one listening socket in the handshake at the same time; one more ends the oldest. A flood would have to open
/// this many in the few ms that a member's handshake takes, or in a tenth of a second between data centres.
pub const HANDSHAKES_MAX: usize = 256;

/// Connections after their handshake at the same time: far above lanes times members; more are closed.
pub const CONNECTIONS_MAX: usize = 1024;

/// The peers from which a member is isolated, as an exercise for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PeerIsolation {
    /// No peer.
    #[default]
    None,
    /// These peers. During a bootstrap, when members do not know each other's ids yet, none.
    Peers(BTreeSet<MemberId>),
    /// All peers.
    All,
}

impl PeerIsolation {
    /// True when this member is isolated from that peer.
    pub fn is_from(&self, peer: MemberId) -> bool {
        match self {
            Self::None => false,
            Self::Peers(peers) => peers.contains(&peer),
            Self::All => true,
        }
    }
}

/// This member as its peers see it: its identity, its isolation, its traffic and its reverse connections. Clones share them.
#[derive(Clone, Debug)]
pub struct LocalPeer {
    identity: PeerIdentity,
    /// The member must join an existing cluster, whatever that cluster's token is.
    joins: bool,
    cut: watch::Sender<PeerIsolation>,
    traffic: Traffic,
    reverse: Arc<ReverseConnections>,
    process: PeerProcess,
    processes: Arc<ProcessTable>,
    /// The refusal of a peer that has found this process to be a duplicate.
    duplicate_refusal: Arc<SetOnce<String>>,
}

impl Deref for LocalPeer {
    type Target = PeerIdentity;

    fn deref(&self) -> &PeerIdentity {
        &self.identity
    }
}

impl From<PeerIdentity> for LocalPeer {
    fn from(identity: PeerIdentity) -> Self {
        Self {
            identity,
            joins: false,
            cut: watch::Sender::new(PeerIsolation::None),
            traffic: Traffic::default(),
            reverse: Arc::default(),
            process: PeerProcess::new(RandomState::new().hash_one(()), &[]),
            processes: Arc::default(),
            duplicate_refusal: Arc::default(),
        }
    }
}

impl LocalPeer {
    /// Describes the member by its identity file.
    pub fn new(identity: &Identity) -> Self {
        PeerIdentity::new(identity).into()
    }

    /// The same for a member that has no cluster and joins the one at the configured addresses.
    #[must_use]
    pub fn joining(mut self, joins: bool) -> Self {
        self.joins = joins;
        self
    }

    /// The same for a process that advertises these peer URLs.
    pub(crate) fn advertising(mut self, peer_urls: &[String]) -> Self {
        self.process = PeerProcess::new(self.process.id, peer_urls);
        self
    }

    /// Returns a peer's refusal once that peer has found another process at this member's registered URLs.
    pub(crate) async fn rejected_as_duplicate(&self) -> &str {
        self.duplicate_refusal.wait().await
    }

    /// Isolates the member from peers, or ends that: open connections end, new ones are refused in both directions. An exercise for people;
    /// the process goes on and serves its clients. Replaces the previous isolation.
    pub fn cut_off(&self, cut: PeerIsolation) {
        if self.cut.send_replace(cut.clone()) == cut {
            return;
        }
        match cut {
            PeerIsolation::None => {
                tracing::warn!("fault injection: isolation ended; peer connections are allowed again")
            }
            PeerIsolation::Peers(peers) => {
                tracing::warn!(
                    ?peers,
                    "fault injection: isolated this member from the listed peers"
                )
            }
            PeerIsolation::All => tracing::warn!("fault injection: isolated this member from all peers"),
        }
    }

    /// The current isolation.
    pub fn cut(&self) -> PeerIsolation {
        self.cut.borrow().clone()
    }

    /// Bytes to and from each peer.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Subscribes to the isolation.
    pub fn cuts(&self) -> watch::Receiver<PeerIsolation> {
        self.cut.subscribe()
    }
}

#[cfg(test)]
mod duplicate_tests;
#[cfg(test)]
mod moved_tests;
#[cfg(test)]
mod resolver_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
