//! Keeps the connections open that a failover needs.
//!
//! Followers exchange no messages until their leader fails, and by then DNS may be down or a certificate expired. A
//! member therefore dials its peers in advance, which records their addresses, and offers them reverse connections.

use super::PeerDialer;
use crate::peers::handshake::{self, ConnectionPurpose, RemotePeer};
use crate::peers::socket::{PeerStream, RemoteAddress};
use crate::peers::{Accept, AcceptedPipe, duplicates};
use almadia_command::MemberId;
use almadia_consensus::{DialError, Lane, PeerAddress};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// Retry delay after a spare connection fails or is closed unused.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Interval at which the membership is read.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(250);

/// Number of successive failed dials from which they are logged. The name of a restarting pod is briefly unknown.
const LOGGED_FAILURES_MIN: u32 = 3;

impl PeerDialer {
    /// Stays connected to the peers that `membership` returns, with the number of all members. Runs until dropped.
    pub(crate) async fn stay_connected(self, membership: impl Fn() -> (Vec<PeerAddress>, usize)) {
        let (mut served, mut tasks) = (Vec::<(PeerAddress, AbortHandle)>::new(), JoinSet::new());
        loop {
            let (peers, members_count) = membership();
            self.who.reverse.set_members_count(members_count);
            self.who
                .addresses
                .retain(|id| peers.iter().any(|peer| peer.member == id));
            for (_, task) in served.extract_if(.., |(peer, _)| !peers.contains(peer)) {
                task.abort();
            }
            for peer in peers {
                if served.iter().all(|(known, _)| *known != peer) {
                    served.push((peer.clone(), tasks.spawn(self.clone().stay_connected_to(peer))));
                }
            }
            while tasks.try_join_next().is_some() {}
            sleep(MEMBERSHIP_INTERVAL).await;
        }
    }

    /// Holds one idle connection, which ends with the peer's process. It never uses up a reverse connection.
    async fn stay_connected_to(self, peer: PeerAddress) {
        let mut failures_count = 0_u32;
        loop {
            match self.connect_new(&peer, Lane::Forward).await {
                Ok(mut pipe) => {
                    failures_count = 0;
                    pipe.receive.recv().await;
                }
                Err(_) if failures_count + 1 < LOGGED_FAILURES_MIN => failures_count += 1,
                Err(error) => self.log_failure(peer.member, &error),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Logs the failures that do not mean that the peer is down, which the leader reports.
    fn log_failure(&self, peer: MemberId, error: &DialError) {
        if self.who.addresses.dns_or_certificate_error(peer).is_some() {
            if self.log_throttle.is_due(&format!("dial {peer}")) {
                tracing::warn!(%error, "failed to open a connection to a peer");
            }
        } else if self.who.reverse.is_in_use(peer) {
            self.warn_of_reverse(peer, error);
        }
    }

    /// Keeps reverse connections open to each dialed peer, and passes used ones to `accept`. Runs until dropped.
    pub(crate) async fn offer_reverse_connections(self, accept: Accept) {
        let mut routes = self.who.reverse.routes();
        let (mut served, mut tasks) = (BTreeSet::new(), JoinSet::new());
        loop {
            for peer in routes.borrow_and_update().keys() {
                if served.insert(*peer) {
                    tasks.spawn(self.clone().keep_offering(*peer, accept.clone()));
                }
            }
            tokio::select! {
                // The sender lives as long as this dialer.
                _ = routes.changed() => {}
                Some(Ok(peer)) = tasks.join_next() => {
                    served.remove(&peer);
                }
            }
        }
    }

    /// Reopens reverse connections to `peer` until one fails while no other connection to it is open. Returns its ID.
    async fn keep_offering(self, peer: MemberId, accept: Accept) -> MemberId {
        let (mut idle, mut wanted_count) = (JoinSet::new(), 1);
        loop {
            let is_healthy = if idle.len() >= wanted_count {
                matches!(idle.join_next().await, Some(Ok(Some(()))))
            } else if let Some((stream, address, theirs)) = self.offer(peer).await {
                wanted_count = if theirs.keeps_several_offers {
                    self.who.reverse.offers_count()
                } else {
                    1
                };
                idle.spawn(self.clone().wait_for_use(stream, address, theirs, accept.clone()));
                true
            } else if idle.is_empty() && self.who.reverse.forget_unused(peer) {
                return peer;
            } else {
                false
            };
            if !is_healthy {
                sleep(RETRY_DELAY).await;
                while idle.try_join_next().is_some() {}
            }
        }
    }

    async fn offer(&self, peer: MemberId) -> Option<(PeerStream, RemoteAddress, RemotePeer)> {
        let route = self.who.reverse.route(peer)?;
        let hello = self.who.hello(peer, "", Lane::Forward as u8);
        let (stream, theirs) = self.open(&route, &hello, ConnectionPurpose::Offer).await.ok()?;
        Some((stream, route.address, theirs))
    }

    /// Returns `None` if the connection ends unused. TCP keepalive ends it if the peer is down.
    async fn wait_for_use(
        self,
        mut stream: PeerStream,
        address: RemoteAddress,
        offered_to: RemotePeer,
        accept: Accept,
    ) -> Option<()> {
        let peer = offered_to.hello.from;
        let (theirs, purpose) = tokio::select! {
            received = handshake::receive(&mut stream, &self.who) => received.ok()?,
            () = duplicates::exposed(offered_to.verdict) => return None,
        };
        if theirs.hello.from != peer || purpose != ConnectionPurpose::Lane {
            return None;
        }
        let lane = theirs.hello.known_lane()?;
        accept(AcceptedPipe {
            lane,
            from: peer,
            name: theirs.hello.from_name,
            pipe: self.pipe(stream, address, peer, theirs.verdict, lane, Box::new(())),
        });
        Some(())
    }
}
