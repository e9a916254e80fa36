//! Implements the peer transport, with one framed TCP connection per lane and peer.
//!
//! The transport identifies the remote member, and treats frames after the handshake as opaque.
//! `docs/internals/peers.md` lists its guarantees.

mod address_book;
mod dialer;
mod duplicates;
mod frame;
mod handshake;
mod listener;
mod offload;
mod pump;
mod refusal;
mod resolver;
mod reverse;
mod socket;

#[doc(hidden)]
pub use crate::released::{Cut, Who};
pub use dialer::PeerDialer;
pub use listener::{Accept, AcceptedPipe, PeerListener};
pub use resolver::{Resolve, ResolveFuture, SystemResolver};

use crate::metrics::Traffic;
use address_book::AddressBook;
use almadia_command::MemberId;
use almadia_identity::Identity;
use almadia_member::handshake::PeerProcess;
use almadia_member::node::PeerIdentity;
use duplicates::ProcessTable;
use reverse::ReverseConnections;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SetOnce, watch};

#[doc(hidden)]
pub use self::{AcceptedPipe as Accepted, ResolveFuture as Resolving};

/// Timeout for connecting to one address.
pub const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Timeout for name resolution.
pub const RESOLVE_MAX: Duration = Duration::from_secs(2);

/// Timeout of a handshake, after which the connection is closed.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// Write timeout, after which a peer that reads nothing is disconnected.
pub const STALL_MAX: Duration = Duration::from_secs(30);

/// Maximum number of concurrent handshakes per listening socket. At the limit, the oldest is aborted. A flood would
/// have to open this many during one member's handshake: a few ms, or a tenth of a second between data centres.
pub const HANDSHAKES_MAX: usize = 256;

/// Maximum number of established connections, far more than lanes times members. Further ones are closed.
pub const CONNECTIONS_MAX: usize = 1024;

/// The peers from which a member is isolated by fault injection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PeerIsolation {
    /// The member is not isolated.
    #[default]
    None,
    /// The given peers. This has no effect during a bootstrap, when member IDs are not known yet.
    Peers(BTreeSet<MemberId>),
    /// All peers.
    All,
}

impl PeerIsolation {
    /// Returns true if this member is isolated from that peer.
    pub fn is_from(&self, peer: MemberId) -> bool {
        match self {
            Self::None => false,
            Self::Peers(peers) => peers.contains(&peer),
            Self::All => true,
        }
    }
}

/// Local transport state: identity, isolation, traffic counters and reverse connections. Clones share their state.
#[derive(Clone, Debug)]
pub struct LocalPeer {
    identity: PeerIdentity,
    /// Whether the member must join an existing cluster, regardless of its token.
    joins: bool,
    cut: watch::Sender<PeerIsolation>,
    traffic: Traffic,
    reverse: Arc<ReverseConnections>,
    addresses: Arc<AddressBook>,
    process: PeerProcess,
    processes: Arc<ProcessTable>,
    /// The rejection message from a peer that identified this process as a duplicate.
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
            addresses: Arc::default(),
            process: PeerProcess::new(RandomState::new().hash_one(()), &[]),
            processes: Arc::default(),
            duplicate_refusal: Arc::default(),
        }
    }
}

impl LocalPeer {
    /// Creates the local peer from the member's identity.
    pub fn new(identity: &Identity) -> Self {
        PeerIdentity::new(identity).into()
    }

    /// Sets whether a member without a cluster joins the one at the configured addresses.
    #[must_use]
    pub fn joining(mut self, joins: bool) -> Self {
        self.joins = joins;
        self
    }

    /// Sets the peer URLs that this process advertises.
    pub(crate) fn advertising(mut self, peer_urls: &[String]) -> Self {
        self.process = PeerProcess::new(self.process.id, peer_urls);
        self
    }

    /// Waits for a rejection from a peer that has found another process at this member's registered URLs.
    pub(crate) async fn rejected_as_duplicate(&self) -> &str {
        self.duplicate_refusal.wait().await
    }

    /// Sets the isolation for fault injection, replacing the previous one. Affected connections are closed, and new
    /// ones are rejected in both directions. The process continues to serve clients.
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

    /// Returns the peers from which this member is isolated.
    pub fn cut(&self) -> PeerIsolation {
        self.cut.borrow().clone()
    }

    /// Returns the per-peer traffic counters.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Subscribes to changes of the isolation state.
    pub fn cuts(&self) -> watch::Receiver<PeerIsolation> {
        self.cut.subscribe()
    }
}

#[cfg(test)]
mod duplicate_tests;
#[cfg(test)]
mod failover_tests;
#[cfg(test)]
mod moved_tests;
#[cfg(test)]
mod resolver_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
