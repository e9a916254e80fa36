//! Tracks reverse connections, which are the fallback for peers that cannot be dialed.
//!
//! A member that restarts at a new address can dial its peers, but they cannot dial it. After a certificate has expired,
//! neither can dial. Each member therefore offers idle connections to every peer that it has dialed. If the peer's own
//! dial fails, it uses one of them, and the member offers another. This module holds the state of both sides.

use super::CONNECT_MAX;
use super::socket::{PeerStream, RemoteAddress};
use almadia_command::MemberId;
use almadia_member::handshake::PeerProcess;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

/// Maximum number of idle connections from one peer; the oldest is closed. A new leader needs two for the control lane,
/// one for entries, and another for each conflict while it searches for the end of the follower's log.
pub(super) const OFFERS_MAX: usize = 12;

/// In a large cluster, a member divides this many offers among its peers to save file descriptors, but makes each at
/// least [`OFFERS_MIN`].
const ALL_OFFERS_MAX: usize = 48;
const OFFERS_MIN: usize = 4;

/// A reverse connection from a peer that has passed all checks for inbound connections.
#[derive(Debug)]
pub(super) struct OfferedConnection {
    pub stream: PeerStream,
    pub address: RemoteAddress,
    /// Whether the connection can replace an `https://` URL: it uses TLS with a verified certificate, or auto-TLS.
    pub is_secure: bool,
    pub process: Option<PeerProcess>,
    /// The connection's slot in the limit on accepted connections.
    pub permit: OwnedSemaphorePermit,
}

impl OfferedConnection {
    /// Returns whether the connection is open. The peer sends nothing before our hello, so readable means closed.
    fn is_open(&mut self) -> bool {
        let (mut byte, mut context) = ([0], Context::from_waker(Waker::noop()));
        let read = Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut byte));
        read.is_pending()
    }
}

/// The address at which a peer was last reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub address: RemoteAddress,
    /// The host name that the peer's certificate must match, or `None` without TLS.
    pub tls_host: Option<String>,
}

/// A reference count held by each open outbound connection.
pub(super) type RouteGuard = Arc<()>;

#[derive(Debug, Default)]
struct ReverseConnectionSlot {
    /// The connections of one process, the newest last.
    ready: Vec<OfferedConnection>,
    /// A connection was taken, and its replacement is expected before this deadline.
    expected_until: Option<Instant>,
    /// A reference count held by each connection that carries a lane.
    in_use: Arc<()>,
}

impl ReverseConnectionSlot {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.in_use) > 1
    }
}

/// Reverse connections received from peers, and the routes for opening reverse connections to them.
#[derive(Debug, Default)]
pub(super) struct ReverseConnections {
    offered: Mutex<BTreeMap<MemberId, ReverseConnectionSlot>>,
    arrived: Notify,
    members_count: AtomicUsize,
    routes: watch::Sender<BTreeMap<MemberId, (Route, RouteGuard)>>,
}

impl ReverseConnections {
    pub(super) fn set_members_count(&self, count: usize) {
        self.members_count.store(count, Ordering::Relaxed);
    }

    /// Returns the number of connections to offer to each peer.
    pub(super) fn offers_count(&self) -> usize {
        let peers_count = self.members_count.load(Ordering::Relaxed).max(2) - 1;
        (ALL_OFFERS_MAX / peers_count).clamp(OFFERS_MIN, OFFERS_MAX)
    }

    /// Stores a peer's reverse connection, and discards closed ones and those of the peer's earlier process.
    pub(super) fn keep(&self, peer: MemberId, offered: OfferedConnection) {
        let mut slots = self.slots();
        slots.retain(|_, slot| {
            slot.ready.retain_mut(OfferedConnection::is_open);
            !slot.ready.is_empty() || slot.is_in_use() || slot.expected_until > Some(Instant::now())
        });
        let ready = &mut slots.entry(peer).or_default().ready;
        ready.retain(|earlier| earlier.process == offered.process);
        if ready.len() == OFFERS_MAX {
            ready.remove(0);
        }
        ready.push(offered);
        self.arrived.notify_waiters();
    }

    /// Takes a reverse connection. Waits for a replacement only if another lane's dial has just taken the last one.
    pub(super) async fn take(&self, peer: MemberId, needs_tls: bool) -> Option<OfferedConnection> {
        loop {
            let arrived = self.arrived.notified();
            let until = {
                let mut slots = self.slots();
                let slot = slots.get_mut(&peer)?;
                if !slot.ready.is_empty() {
                    slot.expected_until = None;
                    slot.ready.retain_mut(OfferedConnection::is_open);
                    let newest = slot
                        .ready
                        .iter()
                        .rposition(|offered| offered.is_secure || !needs_tls)?;
                    slot.expected_until = Some(Instant::now() + CONNECT_MAX);
                    return Some(slot.ready.remove(newest));
                }
                slot.expected_until?
            };
            timeout_at(until, arrived).await.ok()?;
        }
    }

    /// Counts a reverse connection of `peer` as in use until the result is dropped.
    pub(super) fn note_use(&self, peer: MemberId) -> Arc<()> {
        self.slots().entry(peer).or_default().in_use.clone()
    }

    pub(super) fn is_in_use(&self, peer: MemberId) -> bool {
        self.slots()
            .get(&peer)
            .is_some_and(ReverseConnectionSlot::is_in_use)
    }

    #[cfg(test)]
    pub(super) fn ready_count(&self, peer: MemberId) -> usize {
        self.slots().get(&peer).map_or(0, |slot| slot.ready.len())
    }

    /// Records a successful dial, after which the peer is offered reverse connections.
    pub(super) fn note_route(&self, peer: MemberId, route: Route) -> RouteGuard {
        let mut used = RouteGuard::default();
        self.routes.send_modify(|routes| {
            if let Some((_, earlier)) = routes.get(&peer) {
                used = earlier.clone();
            }
            routes.insert(peer, (route, used.clone()));
        });
        used
    }

    /// Returns the route for opening reverse connections to `peer`.
    pub(super) fn route(&self, peer: MemberId) -> Option<Route> {
        self.routes.borrow().get(&peer).map(|(route, _)| route.clone())
    }

    /// Removes the route to `peer` unless an outbound connection to it is open. Returns whether it was removed.
    pub(super) fn forget_unused(&self, peer: MemberId) -> bool {
        self.routes.send_if_modified(|routes| {
            let is_unused = routes
                .get(&peer)
                .is_some_and(|(_, used)| Arc::strong_count(used) == 1);
            is_unused && routes.remove(&peer).is_some()
        })
    }

    /// Subscribes to the routes, keyed by the peers that are offered reverse connections.
    pub(super) fn routes(&self) -> watch::Receiver<BTreeMap<MemberId, (Route, RouteGuard)>> {
        self.routes.subscribe()
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<MemberId, ReverseConnectionSlot>> {
        self.offered
            .lock()
            .expect("no task panics while it holds the offers")
    }
}
