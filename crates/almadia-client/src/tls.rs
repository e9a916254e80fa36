//! Opens TLS connections for the client commands and diagnoses common misconfigurations.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use almadia_net::tls::{ClientFiles, Connector, Trust, wording};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

use super::address::Address;
use super::error::CommandError;
pub use super::security::{Security, TlsArguments};

/// The ALPN identifier of HTTP/2, which gRPC requires.
pub const ALPN: [&[u8]; 1] = [b"h2"];

/// Timeout for probing whether a member uses TLS. The result is used only in error messages.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// A gRPC channel connector that opens a TCP connection to one member and performs the TLS handshake.
#[derive(Clone)]
pub struct Dialer {
    authority: String,
    host: String,
    connector: Arc<Connector>,
}

impl Dialer {
    /// Creates a dialer for an `https://` address.
    pub fn new(address: &Address) -> Result<Self, CommandError> {
        Ok(Self {
            authority: address.authority.clone(),
            host: address.host().to_owned(),
            connector: address.security.connector()?,
        })
    }

    async fn dial(self) -> io::Result<Connection> {
        let stream = TcpStream::connect(&self.authority).await?;
        stream.set_nodelay(true)?;
        match self.connector.connect(&self.host, stream, &ALPN).await {
            Ok(stream) => Ok(TokioIo::new(stream)),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

type Connection = TokioIo<Box<TlsStream<TcpStream>>>;

impl Service<Uri> for Dialer {
    type Response = Connection;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Connection>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().dial())
    }
}

/// Connects to one member at a `unixs://` address.
#[derive(Clone)]
pub(crate) struct UnixTlsDialer {
    path: String,
    host: String,
    connector: Arc<Connector>,
}

impl UnixTlsDialer {
    pub(crate) fn new(path: &str, address: &Address) -> Result<Self, CommandError> {
        Ok(Self {
            path: path.to_owned(),
            host: address.host().to_owned(),
            connector: address.security.connector()?,
        })
    }
}

impl Service<Uri> for UnixTlsDialer {
    type Response = TokioIo<Box<TlsStream<UnixStream>>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let stream = UnixStream::connect(&dialer.path).await?;
            let secured = dialer.connector.connect(&dialer.host, stream, &ALPN).await;
            secured.map(TokioIo::new).map_err(io::Error::other)
        })
    }
}

/// Probes whether a member expects TLS at an address that the client dialed in plaintext.
pub async fn speaks_tls(address: &Address) -> bool {
    let anybody = ClientFiles {
        trust: Trust::Anybody,
        certificate: None,
        key: None,
    };
    let Ok(connector) = Connector::for_clients(&anybody) else {
        return false;
    };
    let probe = async {
        if let Some(path) = address.socket_path() {
            let stream = UnixStream::connect(path).await.ok()?;
            return connector
                .connect(address.host(), stream, &ALPN)
                .await
                .ok()
                .map(drop);
        }
        let stream = TcpStream::connect(&address.authority).await.ok()?;
        connector
            .connect(address.host(), stream, &ALPN)
            .await
            .ok()
            .map(drop)
    };
    tokio::time::timeout(PROBE_MAX, probe)
        .await
        .is_ok_and(|handshake| handshake.is_some())
}

/// Finds out whether a connection has ended because the member requires TLS, or rejects the client's certificate.
pub(crate) async fn mismatch(address: &Address) -> Option<String> {
    if !address.is_tls {
        let url = address.socket_path().map_or("an https://", |_| "a unixs://");
        let advice =
            format!("the endpoint requires TLS; use {url} URL and specify the cluster's CA with --cacert");
        return speaks_tls(address).await.then_some(advice);
    }
    // HTTP/2 loses the alert if a write fails first, so this connects again.
    let probe = async {
        let error = match address.socket_path() {
            Some(path) => {
                first_error(
                    UnixTlsDialer::new(path, address)
                        .ok()?
                        .call(Uri::default())
                        .await
                        .ok()?,
                )
                .await
            }
            None => first_error(Dialer::new(address).ok()?.dial().await.ok()?).await,
        };
        told_later(&error?, address)
    };
    tokio::time::timeout(PROBE_MAX, probe).await.ok()?
}

async fn first_error(stream: TokioIo<impl AsyncRead + AsyncWrite + Unpin>) -> Option<io::Error> {
    let mut stream = stream.into_inner();
    // A member that accepts the certificate answers this at once.
    let _ = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    stream.read_u8().await.err()
}

/// Extracts the TLS error from a connection error. With TLS 1.3, a member rejects the client certificate only after the
/// client has finished its handshake.
pub fn told_later(error: &(dyn std::error::Error + 'static), address: &Address) -> Option<String> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let inner = error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref)
            .and_then(|inner| inner.downcast_ref::<rustls::Error>());
        if let Some(tls) = inner.or_else(|| error.downcast_ref::<rustls::Error>()) {
            return Some(wording(tls, address.host()));
        }
        // HTTP/2 keeps only the text.
        let text = error.to_string();
        if text.contains("received fatal alert: CertificateRequired") {
            return Some("the server requires a client certificate; set --cert and --key".to_owned());
        }
        if let Some((_, alert)) = text.split_once("received fatal alert: ") {
            let alert = alert.split(|letter: char| !letter.is_alphanumeric()).next();
            let alert = alert.unwrap_or_default();
            return Some(format!(
                "the server rejected the client certificate (TLS alert: {alert})"
            ));
        }
        cause = error.source();
    }
    None
}
