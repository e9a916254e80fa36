//! Keeps the connections that peers offer for the case that they cannot be dialed.
//!
//! A member that returns at a new address can dial its peers, but they cannot dial it. So each member keeps one idle connection open to
//! every peer that it has dialed. When a dial of that peer fails, the peer sends its hello over this connection instead, and the member
//! opens the next. This file holds the state of both sides; `dialer.rs` opens and uses the connections.

use super::CONNECT_MAX;
use super::socket::{Address, PeerStream};
use almadia_command::MemberId;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

/// A connection that a peer has offered, after all checks of an accepted connection.
#[derive(Debug)]
pub(super) struct OfferedConnection {
    pub stream: PeerStream,
    pub address: Address,
    /// Whether the connection can replace an `https://` URL: it uses TLS with a verified certificate, or auto-TLS.
    pub is_secure: bool,
    /// The connection's slot in the limit on accepted connections.
    pub permit: OwnedSemaphorePermit,
}

impl OfferedConnection {
    /// A peer sends nothing before it gets a hello, so anything that can be read is the connection's end.
    fn is_open(&mut self) -> bool {
        let (mut byte, mut context) = ([0], Context::from_waker(Waker::noop()));
        let read = Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut byte));
        read.is_pending()
    }
}

/// The address at which a peer was last reached.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub address: Address,
    /// The host that the peer's certificate must be for; `None` without TLS.
    pub tls_host: Option<String>,
}

/// Counts a dialed connection as open for as long as it lives.
pub(super) type RouteUse = Arc<()>;

#[derive(Debug)]
enum Slot {
    Ready(OfferedConnection),
    /// The connection was taken; the peer's next one is expected until then.
    Expected(Instant),
}

/// The offers to this member, and the peers that it makes offers to.
#[derive(Debug, Default)]
pub(super) struct ReverseConnections {
    offered: Mutex<BTreeMap<MemberId, Slot>>,
    arrived: Notify,
    routes: watch::Sender<BTreeMap<MemberId, (Route, RouteUse)>>,
}

impl ReverseConnections {
    /// Keeps a peer's offer in place of its previous one, and forgets the offers of peers that are gone.
    pub(super) fn keep(&self, peer: MemberId, offered: OfferedConnection) {
        let mut slots = self.slots();
        slots.retain(|_, slot| match slot {
            Slot::Ready(offered) => offered.is_open(),
            Slot::Expected(until) => Instant::now() < *until,
        });
        slots.insert(peer, Slot::Ready(offered));
        self.arrived.notify_waiters();
    }

    /// Takes the peer's offer. Waits for one only if another dial has just taken the previous one: lanes are dialed at the same time.
    pub(super) async fn take(&self, peer: MemberId, needs_tls: bool) -> Option<OfferedConnection> {
        loop {
            let arrived = self.arrived.notified();
            let until = {
                let mut slots = self.slots();
                match slots.remove(&peer)? {
                    Slot::Ready(offered) if needs_tls && !offered.is_secure => {
                        slots.insert(peer, Slot::Ready(offered));
                        return None;
                    }
                    Slot::Ready(mut offered) => {
                        return offered.is_open().then(|| {
                            slots.insert(peer, Slot::Expected(Instant::now() + CONNECT_MAX));
                            offered
                        });
                    }
                    Slot::Expected(until) => {
                        slots.insert(peer, Slot::Expected(until));
                        until
                    }
                }
            };
            timeout_at(until, arrived).await.ok()?;
        }
    }

    /// Records a successful dial, after which the peer is offered reverse connections.
    pub(super) fn note_route(&self, peer: MemberId, route: Route) -> RouteUse {
        let mut used = RouteUse::default();
        self.routes.send_modify(|routes| {
            if let Some((_, earlier)) = routes.get(&peer) {
                used = earlier.clone();
            }
            routes.insert(peer, (route, used.clone()));
        });
        used
    }

    /// The route to a peer that gets offers.
    pub(super) fn route(&self, peer: MemberId) -> Option<Route> {
        self.routes.borrow().get(&peer).map(|(route, _)| route.clone())
    }

    /// Ends the offers to a peer unless a dialed connection to it is open; true if it did.
    pub(super) fn forget_unused(&self, peer: MemberId) -> bool {
        self.routes.send_if_modified(|routes| {
            let is_unused = routes
                .get(&peer)
                .is_some_and(|(_, used)| Arc::strong_count(used) == 1);
            is_unused && routes.remove(&peer).is_some()
        })
    }

    /// Subscribes to the routes, keyed by the peers that are offered reverse connections.
    pub(super) fn routes(&self) -> watch::Receiver<BTreeMap<MemberId, (Route, RouteUse)>> {
        self.routes.subscribe()
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<MemberId, Slot>> {
        self.offered
            .lock()
            .expect("no task panics while it holds the offers")
    }
}
