//! Dials peers: resolves their names, tries every address, and performs the handshake.
//!
//! `fallback` reaches a peer that cannot be dialed, over the connections that `spare` keeps open.

mod fallback;
mod lookup;
mod spare;
mod verify;

use super::duplicates::VerdictReceiver;
use super::handshake::{ConnectionPurpose, HandshakeError, RemotePeer};
use super::pump::ConnectionResource;
use super::refusal::RefusalCause;
use super::resolver::{Resolve, SystemResolver};
use super::reverse::Route;
use super::socket::{PeerStream, RemoteAddress};
use super::{CONNECT_MAX, HANDSHAKE_MAX, LocalPeer, handshake, pump};
use crate::log_throttle::SharedLogThrottle;
use crate::transport::Socket;
use almadia_command::MemberId;
use almadia_consensus::{DialCause, DialError, DialFuture, Lane, PeerAddress, PeerNetwork, Pipe};
use almadia_member::bootstrap::InitialPeer;
use almadia_member::handshake::Hello;
use almadia_net::internal::{TlsFailure, connect_tls};
use almadia_net::tls::Connector;
use std::sync::Arc;
use tokio::time::timeout;

/// Opens pipes to peers over TCP. Each pipe's task runs on the caller's runtime.
#[derive(Clone, Debug)]
pub struct PeerDialer {
    who: LocalPeer,
    tls: Option<Arc<Connector>>,
    resolver: Arc<dyn Resolve>,
    /// The peers listed in this member's configuration.
    listed: Arc<[InitialPeer]>,
    log_throttle: Arc<SharedLogThrottle>,
}

/// An error from dialing one address.
enum DialAttemptError {
    Unreachable(String),
    Dns(String),
    Refused(Option<DialCause>, String),
    Certificate(String),
}

impl From<TlsFailure> for DialAttemptError {
    fn from(failure: TlsFailure) -> Self {
        match failure.is_certificate {
            true => Self::Certificate(failure.reason),
            false => Self::Refused(Some(DialCause::Tls), failure.reason),
        }
    }
}

/// The URL that was dialed, and the error.
type FailedAttempt = (String, DialAttemptError);

impl PeerDialer {
    /// Creates a dialer with the given local identity.
    pub fn new(who: LocalPeer) -> Self {
        Self {
            who,
            tls: None,
            resolver: Arc::new(SystemResolver),
            listed: Arc::default(),
            log_throttle: Arc::default(),
        }
    }

    /// Sets the resolver.
    #[must_use]
    pub fn with_resolver(mut self, resolver: Arc<dyn Resolve>) -> Self {
        self.resolver = resolver;
        self
    }

    /// Sets the TLS connector for `https://` URLs.
    #[must_use]
    pub fn with_tls(mut self, tls: Option<Arc<Connector>>) -> Self {
        self.tls = tls;
        self
    }

    /// Sets the configured peer addresses, used as a fallback for peers that are unreachable at their registered URLs.
    #[must_use]
    pub(crate) fn with_listed(mut self, listed: Vec<InitialPeer>) -> Self {
        self.listed = listed.into();
        self
    }

    /// Dials the peer's registered URLs, and records whether DNS or a certificate prevents that.
    async fn connect_to_registered(&self, urls: &[String], hello: &Hello) -> Result<Pipe, DialError> {
        let connected = self.connect_to(urls, hello).await;
        let is_dns_or_certificate = matches!(
            connected,
            Err((_, DialAttemptError::Dns(_) | DialAttemptError::Certificate(_)))
        );
        let cause = connected.as_ref().err().and_then(|(_, error)| match error {
            DialAttemptError::Unreachable(_) | DialAttemptError::Dns(_) => Some(DialCause::Other),
            DialAttemptError::Certificate(_) => Some(DialCause::Tls),
            DialAttemptError::Refused(cause, _) => *cause,
        });
        self.who.addresses.set_dial_cause(hello.to, cause);
        let name = hello.to_name.clone();
        let connected = connected.map_err(|(url, error)| match error {
            DialAttemptError::Unreachable(reason) | DialAttemptError::Dns(reason) => {
                DialError::Unreachable { name, url, reason }
            }
            DialAttemptError::Refused(_, reason) | DialAttemptError::Certificate(reason) => {
                DialError::Refused { name, reason }
            }
        });
        let error = connected.as_ref().err().filter(|_| is_dns_or_certificate);
        self.who
            .addresses
            .set_dns_or_certificate_error(hello.to, error.map(ToString::to_string));
        connected
    }

    /// Tries all addresses of all URLs in order, and uses the first that reaches the peer.
    async fn connect_to(&self, urls: &[String], hello: &Hello) -> Result<Pipe, FailedAttempt> {
        let mut last = None;
        for url in urls {
            match self.connect_to_url(url, hello).await {
                Ok(pipe) => return Ok(pipe),
                Err(failed) => keep(&mut last, failed),
            }
        }
        Err(last.unwrap_or_else(|| {
            (
                String::new(),
                DialAttemptError::Unreachable("the peer has no URL".to_owned()),
            )
        }))
    }

    async fn attempt(&self, route: Route, hello: &Hello) -> Result<Pipe, DialAttemptError> {
        let purpose = if self.who.joins {
            ConnectionPurpose::Join
        } else {
            ConnectionPurpose::Lane
        };
        let (stream, theirs) = self.open(&route, hello, purpose).await?;
        let address = route.address.clone();
        // Requests may arrive over an offered connection, so a member with TLS offers no plain one.
        let is_safe = route.tls_host.is_some() || self.tls.is_none();
        let is_member = hello.cluster.get() != 0 && theirs.hello.cluster == hello.cluster;
        let used = (is_safe && is_member).then(|| self.who.reverse.note_route(theirs.hello.from, route));
        Ok(self.pipe(
            stream,
            address,
            hello.to,
            theirs.verdict,
            lane_of(hello),
            Box::new(used),
        ))
    }

    /// Connects and performs the handshake. Also returns the peer's hello.
    async fn open(
        &self,
        route: &Route,
        hello: &Hello,
        purpose: ConnectionPurpose,
    ) -> Result<(PeerStream, RemotePeer), DialAttemptError> {
        let unreachable = |reason: &str| DialAttemptError::Unreachable(reason.to_owned());
        if self.who.cut().is_from(hello.to) {
            return Err(unreachable("cut off by fault injection"));
        }
        let stream = timeout(CONNECT_MAX, route.address.connect())
            .await
            .map_err(|_| unreachable("connection timed out"))?
            .map_err(|error| unreachable(&error.to_string()))?;
        let secured = timeout(HANDSHAKE_MAX, self.secure(route.tls_host.as_deref(), stream)).await;
        let mut stream = secured.map_err(|_| unreachable("TLS handshake timed out"))??;
        match timeout(HANDSHAKE_MAX, self.introduce(&mut stream, hello, purpose)).await {
            Ok(theirs) => Ok((stream, theirs?)),
            Err(_) => Err(unreachable("peer handshake timed out")),
        }
    }

    async fn introduce(
        &self,
        stream: &mut PeerStream,
        hello: &Hello,
        purpose: ConnectionPurpose,
    ) -> Result<RemotePeer, DialAttemptError> {
        handshake::introduce(stream, &self.who, hello, purpose)
            .await
            .map_err(|error| {
                match &error {
                    HandshakeError::RemovedByPeer => self.who.was_removed(),
                    HandshakeError::RefusedByPeer(RefusalCause::Certificate, reason) => {
                        return DialAttemptError::Certificate(reason.clone());
                    }
                    HandshakeError::RefusedByPeer(RefusalCause::Duplicate, reason) => {
                        // The first refusal is enough.
                        let _ = self.who.duplicate_refusal.set(reason.clone());
                    }
                    _ => {}
                }
                if let Some(alert) = error.tls_error() {
                    return TlsFailure::new(alert, &hello.to_name).into();
                }
                let cause = match error {
                    HandshakeError::RefusedByPeer(RefusalCause::Replaced, _) => Some(DialCause::Replaced),
                    HandshakeError::RefusedByPeer(RefusalCause::Unstated, _) => None,
                    _ => Some(DialCause::Other),
                };
                match error.is_refusal() {
                    true => DialAttemptError::Refused(cause, error.to_string()),
                    false => DialAttemptError::Unreachable(error.to_string()),
                }
            })
    }

    fn pipe(
        &self,
        stream: PeerStream,
        address: RemoteAddress,
        peer: MemberId,
        verdict: Option<VerdictReceiver>,
        lane: Lane,
        ballast: ConnectionResource,
    ) -> Pipe {
        let cut = pump::IsolationWatch {
            cuts: self.who.cuts(),
            peer,
            verdict,
        };
        pump::start(
            stream,
            address,
            lane,
            cut,
            self.who.traffic().connect(peer),
            ballast,
        )
    }

    /// Performs the TLS handshake if the URL requires it. The peer's certificate must match the URL's host.
    async fn secure(&self, host: Option<&str>, stream: Socket) -> Result<PeerStream, DialAttemptError> {
        let Some(host) = host else {
            return Ok(PeerStream::Plain(stream));
        };
        let Some(tls) = &self.tls else {
            let reason =
                "the peer URL is https://, but this member has no peer certificate; set --peer-cert-file";
            return Err(DialAttemptError::Certificate(reason.to_owned()));
        };
        Ok(PeerStream::Dialed(connect_tls(tls, host, stream, &[]).await?))
    }
}

impl PeerNetwork for PeerDialer {
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        let dialer = self.clone();
        Box::pin(async move {
            let dialed = dialer.connect(&to, lane).await;
            // Raft retries silently. Every leader and candidate dials the control lane, and no founding member does.
            if let Err(error) = &dialed
                && lane == Lane::Control
                && dialer.log_throttle.is_due(&format!("dial {}", to.member))
            {
                tracing::warn!(peer = to.name, peer_id = %to.member, %error, "cannot connect to a peer");
            }
            dialed
        })
    }

    fn dial_new(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        let dialer = self.clone();
        Box::pin(async move { dialer.connect_new(&to, lane).await })
    }

    fn dial_cause(&self, peer: MemberId) -> Option<DialCause> {
        self.who.addresses.dial_cause(peer)
    }

    fn dns_or_certificate_error(&self, peer: MemberId) -> Option<String> {
        self.who.addresses.dns_or_certificate_error(peer)
    }
}

/// Returns the lane of a locally created hello.
fn lane_of(hello: &Hello) -> Lane {
    hello
        .known_lane()
        .expect("a member dials only lanes that it knows")
}

/// Keeps the more informative error, or else the later one.
fn keep(last: &mut Option<FailedAttempt>, next: FailedAttempt) {
    let rank = |(_, error): &FailedAttempt| match error {
        DialAttemptError::Unreachable(_) => 0,
        DialAttemptError::Dns(_) => 1,
        DialAttemptError::Refused(..) | DialAttemptError::Certificate(_) => 2,
    };
    if last.as_ref().is_none_or(|last| rank(last) <= rank(&next)) {
        *last = Some(next);
    }
}
