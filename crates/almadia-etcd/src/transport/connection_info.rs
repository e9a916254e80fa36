//! Describes a connection's client: its address, certificate, and what it is served.
//!
//! The transport has proved all of it; no certificate is checked here.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// Where a request came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct From(pub(crate) SocketAddr);

/// The user name in the certificate that a client has proved to own. The listener that checked it puts it into the
/// extensions of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateName(pub String);

/// A connection that knows its client.
pub trait Origin {
    /// The address it came from; none on a unix socket or in a test.
    fn address(&self) -> Option<SocketAddr> {
        None
    }

    /// The services of its listener.
    fn served(&self) -> Served {
        Served::Everything
    }

    /// The name in the certificate that the other end has proved to own, where the server asked for one and takes it for a
    /// user's name.
    fn certificate(&self) -> Option<CertificateName> {
        None
    }
}

impl Origin for TcpStream {
    fn address(&self) -> Option<SocketAddr> {
        self.peer_addr().ok()
    }
}

impl Origin for UnixStream {}

impl Origin for DuplexStream {}

/// A connection of a foreign type, with what is known about its client.
#[derive(Debug)]
pub struct ConnectionInfo<IO> {
    io: IO,
    address: Option<SocketAddr>,
    certificate: Option<CertificateName>,
    served: Served,
}

impl<IO> ConnectionInfo<IO> {
    /// `io` comes from `address` and has proved to own `certificate`.
    pub fn new(io: IO, address: Option<SocketAddr>, certificate: Option<CertificateName>) -> Self {
        Self {
            io,
            address,
            certificate,
            served: Served::Everything,
        }
    }

    /// The same for an entrance where no more than this is served.
    #[must_use]
    pub fn serving(self, served: Served) -> Self {
        Self { served, ..self }
    }
}

impl<IO> Origin for ConnectionInfo<IO> {
    fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    fn certificate(&self) -> Option<CertificateName> {
        self.certificate.clone()
    }

    fn served(&self) -> Served {
        self.served
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for ConnectionInfo<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for ConnectionInfo<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// The services of a listener: a member can have one for all, or one for gRPC, one for HTTP, and one for supervisors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Served {
    /// gRPC and HTTP.
    #[default]
    Everything,
    /// gRPC alone.
    Grpc,
    /// HTTP alone.
    Http,
    /// Metrics and health alone.
    Metrics,
}

impl Served {
    /// Whether gRPC is.
    pub(crate) fn has_grpc(self) -> bool {
        matches!(self, Self::Everything | Self::Grpc)
    }

    /// Whether all of HTTP is.
    pub(crate) fn has_http(self) -> bool {
        matches!(self, Self::Everything | Self::Http)
    }

    /// Whether metrics and health are.
    pub(crate) fn has_metrics(self) -> bool {
        self != Self::Grpc
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Bytes pass through, and the client's data is returned.
    #[tokio::test]
    async fn a_connection_identifies_its_client() {
        let (near, mut far) = tokio::io::duplex(64);
        assert_eq!((near.address(), near.certificate()), (None, None));
        let address: SocketAddr = "10.0.0.1:7".parse().unwrap();
        let name = CertificateName("ann".to_owned());
        let mut near = ConnectionInfo::new(near, Some(address), Some(name.clone()));
        assert_eq!((near.address(), near.certificate()), (Some(address), Some(name)));
        near.write_all(b"there").await.unwrap();
        far.write_all(b"back").await.unwrap();
        let mut read = [0; 5];
        far.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"there");
        near.read_exact(&mut read[..4]).await.unwrap();
        assert_eq!(&read[..4], b"back");
    }
}
