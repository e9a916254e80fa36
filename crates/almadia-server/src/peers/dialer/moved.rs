//! Keeps members connected after one of them changes its address.
//!
//! The old address stays registered until `member update`, which needs a quorum. Two fallbacks preserve the quorum: a
//! reverse connection (`../reverse.rs`), and the address in the local `--initial-cluster`. Both perform the full
//! handshake, and neither downgrades TLS to plaintext.

use super::{PeerDialer, lane_of};
use crate::peers::handshake::{self, ConnectionPurpose};
use crate::peers::{Accept, AcceptedPipe, CONNECT_MAX};
use almadia_command::MemberId;
use almadia_consensus::{DialError, Lane, Pipe};
use almadia_member::handshake::Hello;
use almadia_net::url::ClientUrl;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// Retry delay after a reverse connection fails or is closed unused.
const OFFER_PAUSE: Duration = Duration::from_secs(1);

impl PeerDialer {
    /// Tries the fallback routes to a peer whose registered `urls` have failed with `error`.
    pub(super) async fn reach_moved(
        &self,
        urls: &[String],
        hello: &Hello,
        error: &DialError,
    ) -> Option<Pipe> {
        let peer = hello.to;
        if peer.get() == 0 || self.who.cut().is_from(peer) {
            return None;
        }
        let needs_tls = urls.iter().any(|url| has_tls(url));
        let (pipe, way) = match self.connect_in_reverse(hello, needs_tls).await {
            Some(pipe) => (pipe, "a connection that the peer opened"),
            None => {
                let listed = self.listed.iter().find(|listed| listed.name == hello.to_name)?;
                let mut others = listed.peer_urls.clone();
                others.retain(|url| !urls.contains(url) && (has_tls(url) || !needs_tls));
                (
                    self.connect_to(&others, hello).await.ok()?,
                    "the address in this member's configuration",
                )
            }
        };
        if self.log_throttle.is_due(&peer.to_string()) {
            warn!(
                %error,
                "peer is unreachable at its registered peer URLs; using {way} instead. If its address has changed, \
                 run \"almadia member update {peer} --peer-urls=...\""
            );
        }
        Some(pipe)
    }

    async fn connect_in_reverse(&self, hello: &Hello, needs_tls: bool) -> Option<Pipe> {
        let mut offered = self.who.reverse.take(hello.to, needs_tls).await?;
        // One round trip, like a connect: the peer's machine may be gone.
        let introduced = self.introduce(&mut offered.stream, hello, ConnectionPurpose::Lane);
        let theirs = timeout(CONNECT_MAX, introduced).await.ok()?.ok()?;
        Some(self.pipe(
            offered.stream,
            offered.address,
            hello.to,
            theirs.verdict,
            lane_of(hello),
            Box::new(offered.permit),
        ))
    }

    /// Keeps a reverse connection open to each dialed peer, and passes used ones to `accept`. Runs until dropped.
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
        loop {
            match self.offer(peer).await {
                Some(accepted) => accept(accepted),
                None if self.who.reverse.forget_unused(peer) => return peer,
                None => sleep(OFFER_PAUSE).await,
            }
        }
    }

    /// Opens a reverse connection and waits until the peer uses it. TCP keepalive ends the wait if the peer is down.
    async fn offer(&self, peer: MemberId) -> Option<AcceptedPipe> {
        let route = self.who.reverse.route(peer)?;
        let hello = self.who.hello(peer, "", Lane::Forward as u8);
        let (mut stream, _) = self.open(&route, &hello, ConnectionPurpose::Offer).await.ok()?;
        let (theirs, purpose) = handshake::receive(&mut stream, &self.who).await.ok()?;
        if theirs.hello.from != peer || purpose != ConnectionPurpose::Lane {
            return None;
        }
        let lane = theirs.hello.known_lane()?;
        Some(AcceptedPipe {
            lane,
            from: peer,
            name: theirs.hello.from_name,
            pipe: self.pipe(stream, route.address, peer, theirs.verdict, lane, Box::new(())),
        })
    }
}

fn has_tls(url: &str) -> bool {
    ClientUrl::parse(url).is_ok_and(|url| url.is_tls())
}
