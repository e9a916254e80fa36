//! Accepts client connections, performs TLS handshakes, and limits the number of connections.
//!
//! Handshakes run concurrently. At the limit, a stalled one is aborted, so that stalled clients cannot lock out others.

mod socket;

use crate::handshakes::PendingHandshakes;
use crate::inspection::FailedHandshakes;
use crate::listen::{self, BoundListener, ListenError, ListenerProtocol};
use crate::log_throttle::SharedLogThrottle;
use crate::transport::{Socket, Transport};
use almadia_metrics::{Counter, Family, MetricsWriter, Source, metrics};
use almadia_net::tls::{Acceptor, CLIENT_CERTIFICATE_FLAGS, HandshakeFailure};
use almadia_net::url::ConfiguredUrl;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

#[doc(hidden)]
pub use self::ListenerKind as Entrance;

/// Maximum number of accepted connections queued for the API layer.
const BACKLOG_MAX: usize = 128;

/// Timeout of a TLS handshake, after which the connection is closed.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Maximum number of concurrent TLS handshakes per listening socket. Further ones wait, or abort the oldest.
pub const HANDSHAKES_MAX: usize = 512;

/// The first byte of a TLS connection: a record of type "handshake".
const TLS_HANDSHAKE: u8 = 0x16;

const HANDSHAKES_LIMIT: &str = "tls_handshakes";
const TIMEOUT_LIMIT: &str = "tls_timeout";

metrics! {
    #[derive(Debug)]
    struct HandshakeMetrics {
        aborted: Family<Counter> = Family::new(&["limit"], Counter::default).showing(&[HANDSHAKES_LIMIT, TIMEOUT_LIMIT])
            => "almadia_client_handshakes_aborted_total", "Total number of client connections that a limit closed before the end of their TLS handshake.";
    }
}

impl Source for HandshakeMetrics {
    fn write(&self, writer: &mut MetricsWriter) {
        self.write(writer, &[]);
    }
}

/// The kind of a listening socket, which determines the services that the API layer exposes on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// `--listen-client-urls`.
    Clients,
    /// `--listen-client-http-urls`.
    Http,
    /// `--listen-metrics-urls`.
    Metrics,
}

/// The client listening sockets. Dropping this closes them, but not the established connections.
#[derive(Debug)]
pub struct ClientListener {
    accepted: mpsc::Receiver<ClientStream>,
    give: mpsc::Sender<ClientStream>,
    log_throttle: Arc<SharedLogThrottle>,
    metrics: Arc<HandshakeMetrics>,
    pub(crate) failed_handshakes: FailedHandshakes,
    addresses: Vec<SocketAddr>,
    urls: Vec<(ListenerKind, String)>,
    sockets: Vec<Arc<BoundListener>>,
    /// The accept tasks, which are aborted when the listener is dropped.
    accepting: JoinSet<()>,
}

/// A client connection, which counts toward the connection limit until dropped.
#[derive(Debug)]
pub struct ClientStream {
    stream: Transport,
    peer: Option<SocketAddr>,
    user: Option<String>,
    entrance: ListenerKind,
    _permit: OwnedSemaphorePermit,
}

impl ClientListener {
    /// Binds all addresses of `urls` and starts accepting on the current runtime. Connections beyond `connections_max`
    /// wait in the kernel's backlog. `tls` is used for URLs with a TLS scheme.
    ///
    /// # Errors
    /// [`ListenError`], naming the URL.
    pub async fn bind(
        urls: &[String],
        connections_max: usize,
        tls: Option<Arc<Acceptor>>,
    ) -> Result<Self, ListenError> {
        let mut listener = Self::without_sockets();
        listener
            .open(ListenerKind::Clients, urls, connections_max, tls)
            .await?;
        Ok(listener)
    }

    pub(crate) fn without_sockets() -> Self {
        let (give, accepted) = mpsc::channel(BACKLOG_MAX);
        Self {
            accepted,
            give,
            log_throttle: Arc::new(SharedLogThrottle::default()),
            metrics: Arc::default(),
            failed_handshakes: Arc::default(),
            addresses: Vec::new(),
            urls: Vec::new(),
            sockets: Vec::new(),
            accepting: JoinSet::new(),
        }
    }

    /// Opens another listener with its own connection limit, so that one full listener does not block the others.
    ///
    /// # Errors
    /// See [`ClientListener::bind`].
    pub async fn open(
        &mut self,
        entrance: ListenerKind,
        urls: &[String],
        connections_max: usize,
        tls: Option<Arc<Acceptor>>,
    ) -> Result<(), ListenError> {
        self.open_parsed(entrance, &listen::parse(urls)?, connections_max, tls)
            .await
    }

    pub(crate) async fn open_parsed(
        &mut self,
        entrance: ListenerKind,
        urls: &[ConfiguredUrl],
        connections_max: usize,
        tls: Option<Arc<Acceptor>>,
    ) -> Result<(), ListenError> {
        let listeners = listen::bind(urls).await?;
        self.addresses.extend(listen::addresses(&listeners));
        let bound = listeners.iter().flat_map(BoundListener::urls);
        self.urls.extend(bound.map(|url| (entrance, url)));
        let permits = Arc::new(Semaphore::new(connections_max));
        for listener in listeners {
            let tls = match (&tls, listener.speaks.is_tls()) {
                (_, false) => None,
                (Some(tls), true) => Some(tls.clone()),
                (None, true) => {
                    return Err(ListenError::NoCertificate {
                        url: listener.urls().join(","),
                        flags: CLIENT_CERTIFICATE_FLAGS,
                    });
                }
            };
            let door = ClientAcceptor {
                permits: permits.clone(),
                give: self.give.clone(),
                log_throttle: self.log_throttle.clone(),
                metrics: self.metrics.clone(),
                failed_handshakes: self.failed_handshakes.clone(),
                entrance,
            };
            let listener = Arc::new(listener);
            self.sockets.push(listener.clone());
            self.accepting.spawn(door.accept_all(listener, tls));
        }
        Ok(())
    }

    /// Returns the bound TCP addresses, with the assigned port in place of port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the bound URLs of one kind of listener.
    pub fn urls(&self, entrance: ListenerKind) -> Vec<&str> {
        let bound = self.urls.iter().filter(|(bound, _)| *bound == entrance);
        bound.map(|(_, url)| url.as_str()).collect()
    }

    /// Returns the metrics of the limits on TLS handshakes.
    pub fn metrics(&self) -> Arc<dyn Source> {
        self.metrics.clone()
    }

    /// Accepts the next connection.
    pub async fn accept(&mut self) -> ClientStream {
        std::future::poll_fn(|context| self.poll_accept(context)).await
    }

    /// Polls for the next connection.
    pub fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<ClientStream> {
        match self.accepted.poll_recv(context) {
            Poll::Ready(Some(stream)) => Poll::Ready(stream),
            // The accepting tasks live as long as the listener; without them there is no runtime either.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

/// Stops listening immediately, because aborted tasks close their sockets only when next polled. A client reconnecting
/// after a GOAWAY could otherwise enter the backlog, send a write and be reset, leaving the outcome unknown.
impl Drop for ClientListener {
    fn drop(&mut self) {
        self.sockets.iter().for_each(|socket| socket.stop());
    }
}

impl ClientStream {
    /// Returns the remote address, or `None` on a Unix socket.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    /// Returns the user from the client certificate, if certificate authentication is enabled.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the kind of listener that accepted this connection.
    pub fn entrance(&self) -> ListenerKind {
        self.entrance
    }
}

/// An accepted connection before its handshake.
struct IncomingConnection {
    socket: Socket,
    peer: Option<SocketAddr>,
    permit: OwnedSemaphorePermit,
}

/// Accepts client connections on one listening socket.
#[derive(Clone)]
struct ClientAcceptor {
    permits: Arc<Semaphore>,
    give: mpsc::Sender<ClientStream>,
    log_throttle: Arc<SharedLogThrottle>,
    metrics: Arc<HandshakeMetrics>,
    failed_handshakes: FailedHandshakes,
    entrance: ListenerKind,
}

impl ClientAcceptor {
    async fn accept_all(self, listener: Arc<BoundListener>, tls: Option<Arc<Acceptor>>) {
        let mut handshakes = PendingHandshakes::new(HANDSHAKES_MAX);
        loop {
            let permit = listen::permit(&self.permits).await;
            let (socket, peer) = listener.accept().await;
            if let Socket::Tcp(stream) = &socket
                && let Err(error) = socket::configure(stream)
            {
                debug!(?peer, %error, "client disconnected before its socket was configured");
                continue;
            }
            let (door, comer) = (self.clone(), IncomingConnection { socket, peer, permit });
            handshakes.wait_during_burst().await;
            let aborted = match tls.clone() {
                None => {
                    if !door.let_in(comer).await {
                        return;
                    }
                    None
                }
                Some(tls) if listener.speaks == ListenerProtocol::Either => {
                    handshakes.begin_from(peer, door.tell_apart(tls, comer))
                }
                Some(tls) => handshakes.begin_from(peer, door.shake_hands(tls, comer)),
            };
            if let Some(aborted) = aborted {
                self.note_limit(HANDSHAKES_LIMIT, aborted.from);
            }
        }
    }

    /// Queues a plaintext connection. Returns false if the listener was dropped.
    async fn let_in(&self, comer: IncomingConnection) -> bool {
        let stream = ClientStream {
            stream: Transport::Plain(comer.socket),
            peer: comer.peer,
            user: None,
            entrance: self.entrance,
            _permit: comer.permit,
        };
        self.give.send(stream).await.is_ok()
    }

    /// Distinguishes TLS from plaintext by the first byte that the client sends.
    async fn tell_apart(self, tls: Arc<Acceptor>, comer: IncomingConnection) {
        match timeout(HANDSHAKE_MAX, comer.socket.peek()).await {
            Ok(Ok(Some(TLS_HANDSHAKE))) => self.shake_hands(tls, comer).await,
            // It fails only when the listener is gone, and the server with it.
            Ok(Ok(Some(_))) => drop(self.let_in(comer).await),
            Ok(Ok(None) | Err(_)) => debug!(peer = ?comer.peer, "client disconnected without sending data"),
            Err(_) => self.note_limit(TIMEOUT_LIMIT, comer.peer),
        }
    }

    async fn shake_hands(self, tls: Arc<Acceptor>, comer: IncomingConnection) {
        let IncomingConnection { socket, peer, permit } = comer;
        match timeout(HANDSHAKE_MAX, tls.accept(socket)).await {
            Ok(Ok(shaken)) => {
                let user = shaken.certificate.as_ref().and_then(|facts| tls.user(facts));
                let stream = ClientStream {
                    stream: Transport::Tls(shaken.stream),
                    peer,
                    user,
                    entrance: self.entrance,
                    _permit: permit,
                };
                // It fails only when the listener is gone, and the server with it.
                let _ = self.give.send(stream).await;
            }
            Ok(Err(HandshakeFailure::HungUp)) => {
                debug!(?peer, "client disconnected during the TLS handshake")
            }
            Ok(Err(failure)) => self.complain(peer, &failure.to_string()),
            Err(_) => self.note_limit(TIMEOUT_LIMIT, peer),
        }
    }

    /// Counts a closed connection, and logs it in the same form as the API layer logs its limits.
    fn note_limit(&self, limit: &str, client: Option<SocketAddr>) {
        self.metrics.aborted.with(&[limit]).inc();
        self.note_failure(client, format!("reached the limit {limit}"));
        let client = client.map(tracing::field::display);
        match self.log_throttle.is_due(limit) {
            true => warn!(client, limit, action = "close", "client reached a limit"),
            false => debug!(client, limit, action = "close", "client reached a limit"),
        }
    }

    fn note_failure(&self, client: Option<SocketAddr>, reason: String) {
        self.failed_handshakes
            .note((reason, client.map(|client| client.ip())), Instant::now());
    }

    /// Logs a failure with rate limiting, so that misconfigured clients cannot flood the log.
    fn complain(&self, peer: Option<SocketAddr>, reason: &str) {
        self.note_failure(peer, reason.to_owned());
        if self.log_throttle.is_due(reason) {
            let peer = peer.map_or_else(|| "a unix socket".to_owned(), |peer| peer.to_string());
            warn!(%peer, reason, "rejected client connection; repeats of this warning are suppressed for 30 seconds");
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
