//! Reaches a peer that cannot be dialed, as after a move or a certificate expiry.
//!
//! Two fallbacks preserve the quorum: a reverse connection (`../reverse.rs`), and the address in the local
//! `--initial-cluster`. Both perform the peer handshake, and neither downgrades TLS to plaintext.

use super::{PeerDialer, lane_of};
use crate::peers::CONNECT_MAX;
use crate::peers::handshake::ConnectionPurpose;
use almadia_command::MemberId;
use almadia_consensus::{DialError, Lane, PeerAddress, Pipe};
use almadia_member::handshake::Hello;
use almadia_net::url::ClientUrl;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// Time after which a reverse connection competes with a pending dial, which may hang for seconds.
const DIAL_HEAD_START: Duration = Duration::from_millis(50);

impl PeerDialer {
    pub(super) async fn connect(&self, to: &PeerAddress, lane: Lane) -> Result<Pipe, DialError> {
        let hello = self.who.hello(to.member, &to.name, lane as u8);
        let dial_failed = Notify::new();
        let mut dialed = pin!(self.connect_to_registered(&to.urls, &hello));
        let mut reversed = pin!(async {
            tokio::select! {
                () = dial_failed.notified() => {}
                // The peer may accept both connections, and a second one for a snapshot cancels the first.
                () = sleep(DIAL_HEAD_START), if lane != Lane::Snapshot => {}
            }
            self.connect_in_reverse(&to.urls, &hello).await
        });
        let (dialed, is_reverse_pending) = tokio::select! {
            biased;
            dialed = &mut dialed => (dialed, true),
            reversed = &mut reversed => match reversed {
                Some(pipe) => return Ok(pipe),
                None => (dialed.await, false),
            },
        };
        let Err(error) = &dialed else { return dialed };
        dial_failed.notify_one();
        let reversed = match is_reverse_pending {
            true => reversed.await,
            // An offer may have arrived during the dial.
            false => self.connect_in_reverse(&to.urls, &hello).await,
        };
        if let Some(pipe) = reversed {
            self.warn_of_reverse(to.member, error);
            return Ok(pipe);
        }
        self.connect_to_listed(&to.urls, &hello, error)
            .await
            .map_or(dialed, Ok)
    }

    /// Opens a new connection, and so uses up no reverse connection.
    pub(super) async fn connect_new(&self, to: &PeerAddress, lane: Lane) -> Result<Pipe, DialError> {
        let hello = self.who.hello(to.member, &to.name, lane as u8);
        match self.connect_to_registered(&to.urls, &hello).await {
            Ok(pipe) => Ok(pipe),
            Err(error) => self
                .connect_to_listed(&to.urls, &hello, &error)
                .await
                .ok_or(error),
        }
    }

    /// Dials the configured addresses of a peer whose registered `urls` have failed with `error`.
    async fn connect_to_listed(&self, urls: &[String], hello: &Hello, error: &DialError) -> Option<Pipe> {
        if !self.may_fall_back(hello.to) {
            return None;
        }
        let listed = self.listed.iter().find(|listed| listed.name == hello.to_name)?;
        let mut others = listed.peer_urls.clone();
        others.retain(|url| !urls.contains(url) && (has_tls(url) || !needs_tls(urls)));
        let pipe = self.connect_to(&others, hello).await.ok()?;
        self.warn_of_fallback(hello.to, error, "the address in this member's configuration");
        Some(pipe)
    }

    async fn connect_in_reverse(&self, urls: &[String], hello: &Hello) -> Option<Pipe> {
        if !self.may_fall_back(hello.to) {
            return None;
        }
        let mut offered = self.who.reverse.take(hello.to, needs_tls(urls)).await?;
        offered.stream.move_to_current_runtime();
        // One round trip, like a connect: the peer's machine may be gone.
        let introduced = self.introduce(&mut offered.stream, hello, ConnectionPurpose::Lane);
        let theirs = timeout(CONNECT_MAX, introduced).await.ok()?.ok()?;
        Some(self.pipe(
            offered.stream,
            offered.address,
            hello.to,
            theirs.verdict,
            lane_of(hello),
            Box::new((offered.permit, self.who.reverse.note_use(hello.to))),
        ))
    }

    fn may_fall_back(&self, peer: MemberId) -> bool {
        peer.get() != 0 && !self.who.cut().is_from(peer)
    }

    pub(super) fn warn_of_reverse(&self, peer: MemberId, error: &DialError) {
        self.warn_of_fallback(peer, error, "a connection that the peer opened");
    }

    fn warn_of_fallback(&self, peer: MemberId, error: &DialError, way: &str) {
        if self.log_throttle.is_due(&peer.to_string()) {
            warn!(
                %error,
                "peer is unreachable at its registered peer URLs; using {way} instead. If its address has changed, \
                 run \"almadia member update {peer} --peer-urls=...\""
            );
        }
    }
}

fn needs_tls(urls: &[String]) -> bool {
    urls.iter().any(|url| has_tls(url))
}

fn has_tls(url: &str) -> bool {
    ClientUrl::parse(url).is_ok_and(|url| url.is_tls())
}
