//! Tracks reverse connections, which are the fallback for peers that cannot be dialed.
//!
//! A member that restarts at a new address can dial its peers, but they cannot dial it. Each member therefore offers an
//! idle connection to every peer that it has dialed. If the peer's own dial fails, it uses that connection, and the
//! member offers another. This module holds the state of both sides; `dialer.rs` opens and uses the connections.

use super::CONNECT_MAX;
use super::socket::{PeerStream, RemoteAddress};
use almadia_command::MemberId;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

/// A reverse connection from a peer that has passed all checks for inbound connections.
#[derive(Debug)]
pub(super) struct OfferedConnection {
    pub stream: PeerStream,
    pub address: RemoteAddress,
    /// Whether the connection can replace an `https://` URL: it uses TLS with a verified certificate, or auto-TLS.
    pub is_secure: bool,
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
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub address: RemoteAddress,
    /// The host name that the peer's certificate must match, or `None` without TLS.
    pub tls_host: Option<String>,
}

/// A reference count held by each open outbound connection.
pub(super) type RouteGuard = Arc<()>;

#[derive(Debug)]
enum ReverseConnectionSlot {
    Ready(OfferedConnection),
    /// The connection was used, and a replacement is expected before this deadline.
    Expected(Instant),
}

/// Reverse connections received from peers, and the routes for opening reverse connections to them.
#[derive(Debug, Default)]
pub(super) struct ReverseConnections {
    offered: Mutex<BTreeMap<MemberId, ReverseConnectionSlot>>,
    arrived: Notify,
    routes: watch::Sender<BTreeMap<MemberId, (Route, RouteGuard)>>,
}

impl ReverseConnections {
    /// Stores a peer's reverse connection, replacing the previous one, and discards those of disconnected peers.
    pub(super) fn keep(&self, peer: MemberId, offered: OfferedConnection) {
        let mut slots = self.slots();
        slots.retain(|_, slot| match slot {
            ReverseConnectionSlot::Ready(offered) => offered.is_open(),
            ReverseConnectionSlot::Expected(until) => Instant::now() < *until,
        });
        slots.insert(peer, ReverseConnectionSlot::Ready(offered));
        self.arrived.notify_waiters();
    }

    /// Takes the peer's reverse connection. Waits for a replacement only if another lane's dial has just taken it.
    pub(super) async fn take(&self, peer: MemberId, needs_tls: bool) -> Option<OfferedConnection> {
        loop {
            let arrived = self.arrived.notified();
            let until = {
                let mut slots = self.slots();
                match slots.remove(&peer)? {
                    ReverseConnectionSlot::Ready(offered) if needs_tls && !offered.is_secure => {
                        slots.insert(peer, ReverseConnectionSlot::Ready(offered));
                        return None;
                    }
                    ReverseConnectionSlot::Ready(mut offered) => {
                        return offered.is_open().then(|| {
                            slots.insert(
                                peer,
                                ReverseConnectionSlot::Expected(Instant::now() + CONNECT_MAX),
                            );
                            offered
                        });
                    }
                    ReverseConnectionSlot::Expected(until) => {
                        slots.insert(peer, ReverseConnectionSlot::Expected(until));
                        until
                    }
                }
            };
            timeout_at(until, arrived).await.ok()?;
        }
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
