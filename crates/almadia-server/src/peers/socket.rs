//! Configures peer sockets, and wraps plaintext and TLS connections in one type.

use crate::transport::Socket;
use rustix::net::sockopt;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::{client, server};

/// TCP keepalive idle time and probe interval.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Number of unanswered keepalive probes before the connection is closed.
const KEEPALIVE_PROBES: u32 = 3;

/// `TCP_USER_TIMEOUT`: how long sent data may remain unacknowledged before the connection is closed. By default, the
/// kernel retransmits to a powered-off machine for about 15 minutes. On systems without this option, only request
/// timeouts close such a connection sooner.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// Disables Nagle's algorithm and enables dead peer detection.
pub(super) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    sockopt::set_tcp_user_timeout(stream, UNCONFIRMED_MAX.as_millis() as u32)?;
    Ok(())
}

/// The remote address of a peer connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RemoteAddress {
    /// A TCP address.
    Net(SocketAddr),
    /// A Unix socket path, which is empty for inbound connections.
    Unix(PathBuf),
}

impl RemoteAddress {
    /// Returns the host part, which is the same for all connections from one machine.
    pub(super) fn host(&self) -> String {
        match self {
            Self::Net(address) => address.ip().to_string(),
            Self::Unix(_) => "this machine".to_owned(),
        }
    }

    /// Connects to this address and sets the socket options.
    pub(super) async fn connect(&self) -> io::Result<Socket> {
        match self {
            Self::Net(address) => {
                let stream = TcpStream::connect(address).await?;
                configure(&stream)?;
                Ok(Socket::Tcp(stream))
            }
            Self::Unix(path) => Ok(Socket::Unix(UnixStream::connect(path).await?)),
        }
    }
}

impl fmt::Display for RemoteAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Net(address) => write!(f, "{address}"),
            Self::Unix(path) if path.as_os_str().is_empty() => f.write_str("a unix socket"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// A connection between members.
#[derive(Debug)]
pub(super) enum PeerStream {
    /// A plaintext connection.
    Plain(Socket),
    /// An inbound TLS connection.
    Accepted(Box<server::TlsStream<Socket>>),
    /// An outbound TLS connection.
    Dialed(Box<client::TlsStream<Socket>>),
}

impl PeerStream {
    /// Makes the current runtime poll the socket, so that its frames do not also wake the runtime that accepted it.
    /// If that fails, the connection is only slower.
    pub(super) fn move_to_current_runtime(&mut self) {
        let socket = match self {
            Self::Plain(socket) => socket,
            Self::Accepted(stream) => stream.get_mut().0,
            Self::Dialed(stream) => stream.get_mut().0,
        };
        if let Socket::Tcp(stream) = socket
            && let Ok(descriptor) = stream.as_fd().try_clone_to_owned()
            && let Ok(moved) = TcpStream::from_std(descriptor.into())
        {
            *stream = moved;
        }
    }
}

/// Used only during the handshake. The stream is then split into read and write halves.
impl AsyncRead for PeerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Accepted(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Dialed(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Accepted(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Dialed(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Accepted(stream) => Pin::new(stream).poll_flush(context),
            Self::Dialed(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Accepted(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Dialed(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
