//! Accepts peer connections, performs the handshake, and dispatches the pipes.
//!
//! Pending handshakes do not use the slots of established connections or delay each other. At the limit, the oldest is
//! aborted.

use super::handshake::{ConnectionPurpose, HandshakeError, RemotePeer};
use super::refusal::RefusalCause;
use super::reverse::OfferedConnection;
use super::socket::{PeerStream, RemoteAddress};
use super::{
    CONNECT_MAX, CONNECTIONS_MAX, HANDSHAKE_MAX, HANDSHAKES_MAX, LocalPeer, handshake, pump, socket,
};
use crate::handshakes::PendingHandshakes;
use crate::listen::{self, BoundListener, ListenError, ListenerProtocol};
use crate::log_throttle::SharedLogThrottle;
use crate::transport::Socket;
use almadia_command::MemberId;
use almadia_consensus::{Lane, Pipe};
use almadia_net::tls::{Acceptor, HandshakeFailure, PEER_CERTIFICATE_FLAGS};
use almadia_net::url::ConfiguredUrl;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, info, warn};

/// A pipe that a peer has opened.
#[derive(Debug)]
pub struct AcceptedPipe {
    /// The lane that the pipe carries.
    pub lane: Lane,
    /// The peer's member ID.
    pub from: MemberId,
    /// The peer's name.
    pub name: String,
    /// The established pipe.
    pub pipe: Pipe,
}

/// A callback for accepted pipes. It runs on the peer runtime and must not block.
pub type Accept = Arc<dyn Fn(AcceptedPipe) + Send + Sync>;

/// Peer listening sockets that are bound but not yet accepting connections.
#[derive(Debug)]
pub struct PeerListener {
    listeners: Vec<BoundListener>,
    tls: Option<Arc<Acceptor>>,
    addresses: Vec<SocketAddr>,
    who: LocalPeer,
    connections: Arc<Semaphore>,
}

impl PeerListener {
    /// Binds all addresses of `urls`. `tls` is used for URLs with a TLS scheme.
    ///
    /// # Errors
    /// [`ListenError`], naming the URL.
    pub async fn bind(
        urls: &[String],
        who: LocalPeer,
        tls: Option<Arc<Acceptor>>,
    ) -> Result<Self, ListenError> {
        Self::bind_parsed(&listen::parse(urls)?, who, tls).await
    }

    pub(crate) async fn bind_parsed(
        urls: &[ConfiguredUrl],
        who: LocalPeer,
        tls: Option<Arc<Acceptor>>,
    ) -> Result<Self, ListenError> {
        let listeners = listen::bind(urls).await?;
        // Both cannot share an address: a member's hello can begin like a TLS handshake.
        if let Some(both) = listeners
            .iter()
            .find(|one| one.speaks == ListenerProtocol::Either)
        {
            return Err(ListenError::Bind {
                url: both.urls().join(","),
                cause: io::ErrorKind::AddrInUse.into(),
            });
        }
        let secure = listeners.iter().find(|listener| listener.speaks.is_tls());
        if let Some(listener) = secure.filter(|_| tls.is_none()) {
            return Err(ListenError::NoCertificate {
                url: listener.urls().join(","),
                flags: PEER_CERTIFICATE_FLAGS,
            });
        }
        let addresses = listen::addresses(&listeners);
        Ok(Self {
            listeners,
            tls,
            addresses,
            who,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        })
    }

    /// Sets the maximum number of connections.
    #[cfg(test)]
    pub(super) fn with_connections_max(mut self, count: usize) -> Self {
        self.connections = Arc::new(Semaphore::new(count));
        self
    }

    /// Returns the bound addresses, with the assigned port in place of port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Accepts peer connections until the future is dropped.
    pub async fn serve(self, accept: Accept) {
        let mut serving = JoinSet::new();
        let log_throttle = Arc::new(SharedLogThrottle::default());
        for listener in self.listeners {
            let host = ListenerContext {
                tls: self.tls.clone().filter(|_| listener.speaks.is_tls()),
                who: self.who.clone(),
                accept: accept.clone(),
                connections: self.connections.clone(),
                log_throttle: log_throttle.clone(),
            };
            serving.spawn(host.serve(listener));
        }
        while serving.join_next().await.is_some() {}
    }
}

/// The state needed to serve one listening socket.
struct ListenerContext {
    /// Set if connections begin with a TLS handshake.
    tls: Option<Arc<Acceptor>>,
    who: LocalPeer,
    accept: Accept,
    connections: Arc<Semaphore>,
    log_throttle: Arc<SharedLogThrottle>,
}

impl ListenerContext {
    async fn serve(self, listener: BoundListener) {
        let host = Arc::new(self);
        let mut handshakes = PendingHandshakes::new(HANDSHAKES_MAX);
        loop {
            let (stream, peer) = listener.accept().await;
            let peer = peer.map_or_else(|| RemoteAddress::Unix(PathBuf::new()), RemoteAddress::Net);
            let host = host.clone();
            handshakes.begin(async move { host.welcome(stream, peer).await });
        }
    }

    async fn welcome(&self, stream: Socket, peer: RemoteAddress) {
        let stranger = self.who.traffic().stranger();
        if let Socket::Tcp(stream) = &stream
            && let Err(error) = socket::configure(stream)
        {
            warn!(%peer, %error, "failed to set socket options on a peer connection");
            return;
        }
        let (mut stream, is_secure) = match timeout(HANDSHAKE_MAX, self.secure(stream, &peer)).await {
            Ok(Ok(secured)) => secured,
            Ok(Err(failure)) => return self.complain_of_tls(&failure, &peer),
            Err(_) => return self.complain_of_silence(&peer),
        };
        let cuts = self.who.cuts();
        let shaken = timeout(HANDSHAKE_MAX, handshake::receive(&mut stream, &self.who));
        let (remote, purpose) = match shaken.await {
            Ok(Ok((_, ConnectionPurpose::Probe))) => return stranger.end_as_peer(),
            Ok(Ok(received)) => received,
            Ok(Err(error)) => return self.complain(&error, &peer),
            Err(_) => return self.complain_of_silence(&peer),
        };
        let RemotePeer {
            hello: theirs,
            verdict,
            process,
            ..
        } = remote;
        let Ok(connection) = self.connections.clone().try_acquire_owned() else {
            return self.complain_of_number(&theirs.from_name, &peer);
        };
        stranger.end_as_peer();
        if let RemoteAddress::Net(source) = peer
            && theirs.cluster.get() != 0
            && theirs.cluster == self.who.cluster()
        {
            self.who.addresses.note_source(theirs.from, source);
        }
        if purpose == ConnectionPurpose::Offer {
            let offered = OfferedConnection {
                stream,
                address: peer,
                is_secure,
                process,
                permit: connection,
            };
            return self.who.reverse.keep(theirs.from, offered);
        }
        let lane = theirs.known_lane().expect("the handshake refuses unknown lanes");
        let cut = pump::IsolationWatch {
            cuts,
            peer: theirs.from,
            verdict,
        };
        let counted = self.who.traffic().connect(theirs.from);
        let pipe = pump::start(stream, peer, lane, cut, counted, Box::new(connection));
        (self.accept)(AcceptedPipe {
            lane,
            from: theirs.from,
            name: theirs.from_name,
            pipe,
        });
    }

    /// Performs the TLS handshake if TLS is enabled. The peer must present a trusted certificate that matches its
    /// source address. Also returns [`OfferedConnection::is_secure`].
    async fn secure(
        &self,
        stream: Socket,
        peer: &RemoteAddress,
    ) -> Result<(PeerStream, bool), HandshakeFailure> {
        let Some(tls) = &self.tls else {
            return Ok((PeerStream::Plain(stream), false));
        };
        let mut shaken = tls.accept(stream).await?;
        // A peer on a unix socket is on this machine, and has no other address.
        if let (Some(certificate), RemoteAddress::Net(address)) = (&shaken.certificate, peer)
            && let Err(failure) = tls.check_origin(certificate, address.ip()).await
        {
            // Without the reason, the peer would report this member as down.
            let _ = timeout(
                CONNECT_MAX,
                handshake::refuse(
                    &mut shaken.stream,
                    RefusalCause::Certificate,
                    &failure.to_string(),
                ),
            )
            .await;
            return Err(failure);
        }
        let is_secure = shaken.certificate.is_some() || tls.is_automatic();
        Ok((PeerStream::Accepted(shaken.stream), is_secure))
    }

    fn complain_of_number(&self, name: &str, peer: &RemoteAddress) {
        if self.log_throttle.is_due(&format!("number {}", peer.host())) {
            warn!(%peer, name, most = CONNECTIONS_MAX, "rejected peer connection: too many open peer connections");
        }
    }

    fn complain_of_silence(&self, peer: &RemoteAddress) {
        if self.log_throttle.is_due(&format!("silent {}", peer.host())) {
            warn!(%peer, "closed a connection on the peer port: handshake timed out");
        }
    }

    fn complain_of_tls(&self, failure: &HandshakeFailure, peer: &RemoteAddress) {
        if *failure == HandshakeFailure::HungUp {
            debug!(%peer, "connection on the peer port was closed during the TLS handshake");
        } else if self.log_throttle.is_due(&format!("{} {failure}", peer.host())) {
            warn!(%peer, reason = %failure, "rejected a connection on the peer port: TLS handshake failed");
        }
    }

    fn complain(&self, error: &HandshakeError, peer: &RemoteAddress) {
        if error.is_hang_up() {
            // This is normal for health probes.
            debug!(%peer, "connection on the peer port was closed before the handshake");
        } else if matches!(error, HandshakeError::Duplicate(_)) {
            if self.log_throttle.is_due(&error.to_string()) {
                warn!(%peer, %error, "rejected a cloned member; stop it and delete its copy of the data directory");
            }
        } else if error.is_refusal() {
            if self.log_throttle.is_due(&error.to_string()) {
                info!(%peer, %error, "rejected peer connection");
            }
        } else if self.log_throttle.is_due(&format!("{} {error}", peer.host())) {
            warn!(%peer, %error, "rejected a connection on the peer port: invalid handshake; only Almadia members \
                should connect to this port");
        }
    }
}
