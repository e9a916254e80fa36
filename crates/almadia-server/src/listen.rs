//! Binds the listening sockets for a flag's URLs, and accepts connections.
//!
//! Accept errors are retried indefinitely.

mod tcp;
#[cfg(test)]
mod tests;

use crate::peers::{RESOLVE_MAX, Resolve, SystemResolver};
use crate::transport::Socket;
use almadia_net::url::{ClientUrl, ConfiguredUrl, Url, UrlError};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream as BlockingUnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tcp::AddressFamilies;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tracing::warn;

/// Delay after a failed accept, which gives other connections time to release file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// An error from opening a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The URL is invalid.
    #[error("cannot listen on {url}: {reason}")]
    Url {
        /// The invalid URL.
        url: String,
        /// The parse error.
        reason: UrlError,
    },
    /// The address cannot be bound.
    #[error("cannot listen on {url}: {cause}{}", remedy(cause))]
    Bind {
        /// The URL that could not be bound.
        url: String,
        /// The underlying I/O error.
        cause: io::Error,
    },
    /// The URL requires TLS, but no certificate is configured.
    #[error("cannot listen on {url}: no TLS certificate is configured; set {flags}")]
    NoCertificate {
        /// The URL that requires TLS.
        url: String,
        /// The flags that configure the certificate.
        flags: &'static str,
    },
}

/// Suggests a fix if the cause of the error is unambiguous.
fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrInUse => ". Stop the process that listens there, or choose another port",
        io::ErrorKind::AddrNotAvailable => ". Use an address of this machine, or 0.0.0.0 for all interfaces",
        io::ErrorKind::PermissionDenied => {
            ". Choose a port above 1023 or, for a Unix socket, a writable directory"
        }
        _ => "",
    }
}

/// A listening socket for peers or clients.
#[derive(Debug)]
pub(crate) struct BoundListener {
    pub(crate) speaks: ListenerProtocol,
    place: ListenSocket,
}

/// The protocol that a listener expects on new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerProtocol {
    Plain,
    /// Connections start with a TLS handshake.
    Tls,
    /// TLS or plaintext, as the client chooses, because the address was given with both schemes.
    Either,
}

impl ListenerProtocol {
    fn new(is_tls: bool) -> Self {
        if is_tls { Self::Tls } else { Self::Plain }
    }

    fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Either }
    }

    /// Returns true if a certificate is needed.
    pub(crate) fn is_tls(self) -> bool {
        self != Self::Plain
    }
}

#[derive(Debug)]
enum ListenSocket {
    /// A TCP listener and its configured address, which may differ: `0.0.0.0` is bound as `[::]`.
    Tcp(TcpListener, SocketAddr),
    Unix(UnixListener, RemoveOnDrop),
}

/// Removes a Unix socket file when dropped.
#[derive(Debug)]
struct RemoveOnDrop(PathBuf);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        // A file that is gone already is fine.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Parses a list of URLs.
pub(crate) fn parse(urls: &[String]) -> Result<Vec<ConfiguredUrl>, ListenError> {
    ConfiguredUrl::parse_all(urls, |url, reason| ListenError::Url { url, reason })
}

/// Binds every address of every URL. An address given with and without TLS accepts both.
pub(crate) async fn bind(urls: &[ConfiguredUrl]) -> Result<Vec<BoundListener>, ListenError> {
    let mut listeners: Vec<BoundListener> = Vec::new();
    let mut places: Vec<(&ClientUrl, Range<usize>)> = Vec::new();
    for ConfiguredUrl { text, url, .. } in urls {
        if let Some((_, bound)) = places.iter().find(|(known, _)| is_same_place(known, url)) {
            for listener in &mut listeners[bound.clone()] {
                listener.speaks = listener.speaks.and(ListenerProtocol::new(url.is_tls()));
            }
            continue;
        }
        let before = listeners.len();
        match url {
            ClientUrl::Net(url) => listeners.extend(bind_net(text, url, families(url, urls)).await?),
            ClientUrl::Unix { is_tls, path } => {
                let listener = bind_unix(path).map_err(|cause| ListenError::Bind {
                    url: text.clone(),
                    cause,
                })?;
                listeners.push(BoundListener {
                    speaks: ListenerProtocol::new(*is_tls),
                    place: ListenSocket::Unix(listener, RemoveOnDrop(path.clone())),
                });
            }
        }
        places.push((url, before..listeners.len()));
    }
    Ok(listeners)
}

/// Returns true if two URLs refer to the same socket. URLs with port 0 never do.
fn is_same_place(one: &ClientUrl, other: &ClientUrl) -> bool {
    match (one, other) {
        (ClientUrl::Net(one), ClientUrl::Net(other)) => {
            one.port != 0 && (&one.host, one.port) == (&other.host, other.port)
        }
        (ClientUrl::Unix { path: one, .. }, ClientUrl::Unix { path: other, .. }) => one == other,
        _ => false,
    }
}

/// Chooses the address families for a wildcard: both, unless another host in `urls` uses the same port.
fn families(url: &Url, urls: &[ConfiguredUrl]) -> AddressFamilies {
    let shares_port = |other: &ConfiguredUrl| matches!(&other.url, ClientUrl::Net(other) if other.port == url.port && other.host != url.host);
    if url.port != 0 && urls.iter().any(shares_port) {
        AddressFamilies::Own
    } else {
        AddressFamilies::Both
    }
}

async fn bind_net(
    text: &str,
    url: &Url,
    families: AddressFamilies,
) -> Result<Vec<BoundListener>, ListenError> {
    let error = |cause| ListenError::Bind {
        url: text.to_owned(),
        cause,
    };
    let listening = |(listener, address)| BoundListener {
        speaks: ListenerProtocol::new(url.is_tls),
        place: ListenSocket::Tcp(listener, address),
    };
    let mut listeners = Vec::new();
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in resolve(url).await.map_err(error)? {
        match tcp::bind(address, families) {
            Ok(bound) => listeners.push(listening(bound)),
            Err(cause) => last = cause,
        }
        // Port 0 on a name with two addresses would give two ports; the first is enough.
        if url.port == 0 && !listeners.is_empty() {
            break;
        }
    }
    // A name like localhost may have an IPv6 address on a machine without IPv6: one address is enough.
    if listeners.is_empty() {
        return Err(error(last));
    }
    Ok(listeners)
}

/// Resolves a host with a timeout, so that an unresponsive resolver cannot stall startup.
async fn resolve(url: &Url) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(RESOLVE_MAX, SystemResolver.resolve(&url.host, url.port)).await;
    let reason = match found {
        Ok(Ok(addresses)) => return Ok(addresses),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the lookup timed out".to_owned(),
    };
    let host = &url.host;
    Err(io::Error::other(format!(
        "cannot resolve {host} ({reason}). Use an address of this machine, or 0.0.0.0 for all interfaces"
    )))
}

/// Binds a Unix socket, replacing a stale socket file. Fails if the socket is in use or the path is not a socket.
fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => match BlockingUnixStream::connect(path) {
            Ok(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::AddrInUse,
                    "another process is listening on this socket",
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => std::fs::remove_file(path)?,
            Err(error) => return Err(error),
        },
        Ok(_) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the path exists and is not a socket",
            ));
        }
        Err(_) => {}
    }
    let listener = UnixListener::bind(path)?;
    rustix::net::listen(&listener, tcp::BACKLOG)?;
    Ok(listener)
}

impl BoundListener {
    /// Returns the bound address, or `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match &self.place {
            ListenSocket::Tcp(_, address) => Some(*address),
            ListenSocket::Unix(..) => None,
        }
    }

    /// Returns one URL for each scheme that the listener accepts, with the port that was actually bound.
    pub(crate) fn urls(&self) -> Vec<String> {
        let (schemes, place) = match &self.place {
            ListenSocket::Tcp(_, address) => (["http", "https"], address.to_string()),
            ListenSocket::Unix(_, path) => (["unix", "unixs"], path.0.display().to_string()),
        };
        let spoken = match self.speaks {
            ListenerProtocol::Plain => &schemes[..1],
            ListenerProtocol::Tls => &schemes[1..],
            ListenerProtocol::Either => &schemes[..],
        };
        spoken
            .iter()
            .map(|scheme| format!("{scheme}://{place}"))
            .collect()
    }

    /// Makes the kernel refuse new TCP connections now, although a task may still hold the socket.
    pub(crate) fn stop(&self) {
        if let ListenSocket::Tcp(listener, _) = &self.place {
            // If this fails, as on macOS, the socket stops listening when it is closed.
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Read);
        }
    }

    /// Accepts the next connection and returns it with its source address. Errors are logged and retried.
    pub(crate) async fn accept(&self) -> (Socket, Option<SocketAddr>) {
        loop {
            let accepted = match &self.place {
                ListenSocket::Tcp(listener, _) => {
                    let accepted = listener.accept().await;
                    accepted.map(|(stream, mut peer)| {
                        // A socket for both families shows 192.0.2.1 as ::ffff:192.0.2.1.
                        peer.set_ip(peer.ip().to_canonical());
                        (Socket::Tcp(stream), Some(peer))
                    })
                }
                ListenSocket::Unix(listener, _) => {
                    let accepted = listener.accept().await;
                    accepted.map(|(stream, _)| (Socket::Unix(stream), None))
                }
            };
            match accepted {
                Ok(accepted) => return accepted,
                // After `stop`: the socket no longer listens.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => std::future::pending().await,
                Err(error) => wait_out(&error).await,
            }
        }
    }
}

async fn wait_out(error: &io::Error) {
    warn!(%error, "failed to accept a connection; retrying");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

pub(crate) fn addresses(listeners: &[BoundListener]) -> Vec<SocketAddr> {
    listeners.iter().filter_map(BoundListener::address).collect()
}

/// Waits for a free connection slot.
pub(crate) async fn permit(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore
        .clone()
        .acquire_owned()
        .await
        .expect("the semaphore is never closed")
}
