//! Describes a client connection: its address, certificate and permitted protocols.
//!
//! The transport has already verified the certificate.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// The remote address of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteAddress(pub(crate) SocketAddr);

/// The user name from a verified client certificate. The listener adds it to the extensions of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateName(pub String);

/// A connection that provides information about its client.
pub trait Origin {
    /// Returns the remote address; `None` for a Unix socket or in a test.
    fn address(&self) -> Option<SocketAddr> {
        None
    }

    /// Returns the protocols that the connection's listener serves.
    fn served(&self) -> ServedProtocols {
        ServedProtocols::Everything
    }

    /// Returns the user name from the verified client certificate, if certificate authentication is enabled.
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

/// Wraps a connection with information about its client.
#[derive(Debug)]
pub struct ConnectionInfo<IO> {
    io: IO,
    address: Option<SocketAddr>,
    certificate: Option<CertificateName>,
    served: ServedProtocols,
}

impl<IO> ConnectionInfo<IO> {
    /// Wraps `io` with its remote `address` and verified `certificate` name.
    pub fn new(io: IO, address: Option<SocketAddr>, certificate: Option<CertificateName>) -> Self {
        Self {
            io,
            address,
            certificate,
            served: ServedProtocols::Everything,
        }
    }

    /// Restricts the connection to the given protocols.
    #[must_use]
    pub fn serving(self, served: ServedProtocols) -> Self {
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

    fn served(&self) -> ServedProtocols {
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

/// The protocols that a listener serves. A member can have separate listeners for gRPC, HTTP and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServedProtocols {
    /// gRPC and HTTP.
    #[default]
    Everything,
    /// gRPC only.
    Grpc,
    /// HTTP only.
    Http,
    /// Metrics and health checks only.
    Metrics,
}

impl ServedProtocols {
    /// Returns whether gRPC is served.
    pub(crate) fn has_grpc(self) -> bool {
        matches!(self, Self::Everything | Self::Grpc)
    }

    /// Returns whether all HTTP endpoints are served.
    pub(crate) fn has_http(self) -> bool {
        matches!(self, Self::Everything | Self::Http)
    }

    /// Returns whether metrics and health checks are served.
    pub(crate) fn has_metrics(self) -> bool {
        self != Self::Grpc
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn wrapper_forwards_io_and_reports_client() {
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
