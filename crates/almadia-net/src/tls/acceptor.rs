//! Performs server-side TLS handshakes, and reports failures as one-line messages.

use super::certificate::CertificateInfo;
use super::pem::ConfiguredFile;
use super::reload::{FileContents, Refresh, Reloadable};
use super::settings::{TlsError, TlsFiles, TlsSettings};
use super::trust::{self, AllowedNames};
use super::validity::ValidityPeriods;
use super::{connector, san_check, suites};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::{NoServerSessionStorage, ServerConfig};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use tokio_rustls::server::TlsStream;

/// The ALPN protocols for clients: HTTP/2 for gRPC, and HTTP/1.1 for metrics and JSON.
pub(super) const ALPN_CLIENTS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The response of Go's server to plain HTTP/1 on a TLS port, which clients recognize.
const PLAIN_ANSWER: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Performs server-side TLS handshakes.
#[derive(Debug)]
pub struct Acceptor {
    pub(super) live: Reloadable<ServerConfig>,
    peer_hosts: Vec<String>,
    origins: san_check::OriginCheck,
    files: TlsFiles,
}

/// An established TLS connection.
#[derive(Debug)]
pub struct AcceptedStream<IO> {
    /// The decrypted stream.
    pub stream: Box<TlsStream<IO>>,
    /// The verified client certificate, if one was requested.
    pub certificate: Option<CertificateInfo>,
}

/// Why a handshake failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeFailure {
    /// The client disconnected during the handshake, as probes and port scanners do.
    #[error("the connection was closed during the TLS handshake")]
    HungUp,
    /// The client did not use TLS.
    #[error("the client sent plain text to a TLS port; use https://")]
    PlainText,
    /// The handshake was rejected for the given reason, which should be logged.
    #[error("{0}")]
    Refused(String),
}

impl Acceptor {
    /// Loads the TLS files and creates an acceptor that offers `protocols` through ALPN.
    pub(super) fn open(
        files: TlsFiles,
        settings: &TlsSettings,
        protocols: &[&[u8]],
    ) -> Result<Self, TlsError> {
        let (rules, settings) = (AllowedNames::of(&files)?, settings.clone());
        let protocols: Vec<Vec<u8>> = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        let sources = sources(&files);
        let set = files.clone();
        let live = Reloadable::open(sources, move |contents| {
            let (mut config, validity) = server_config(&set, &settings, &rules, contents)?;
            config.alpn_protocols.clone_from(&protocols);
            Ok((config, validity))
        })?;
        Ok(Self {
            live,
            files,
            peer_hosts: Vec::new(),
            origins: san_check::OriginCheck::default(),
        })
    }

    /// Sets the host names that a wildcard in a peer certificate may match.
    pub(super) fn expecting(self, peer_hosts: Vec<String>) -> Self {
        Self { peer_hosts, ..self }
    }

    /// Creates an acceptor with default settings.
    #[doc(hidden)]
    pub fn for_tests(files: TlsFiles) -> Self {
        Self::open(files, &TlsSettings::default(), &ALPN_CLIENTS).expect("files that a test has made")
    }

    /// Checks for changed TLS files immediately. The check normally runs every second.
    #[doc(hidden)]
    pub fn look_again(&self) {
        self.live.look();
    }

    /// Performs the handshake. The caller must apply a timeout.
    ///
    /// # Errors
    /// [`HandshakeFailure`], after which the connection is closed.
    pub async fn accept<IO>(&self, io: IO) -> Result<AcceptedStream<IO>, HandshakeFailure>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let acceptor = TlsAcceptor::from(self.live.current());
        let stream = match acceptor.accept(io).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut io)) => {
                let failure = failure(&error);
                if failure == HandshakeFailure::PlainText {
                    // The connection ends, whether the answer arrives or not.
                    let _ = io.write_all(PLAIN_ANSWER).await;
                    let _ = io.shutdown().await;
                }
                return Err(failure);
            }
        };
        let shown = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| chain.first());
        let certificate = shown.map(CertificateInfo::read).transpose();
        let certificate = certificate
            .map_err(|reason| HandshakeFailure::Refused(format!("invalid client certificate: {reason}")))?;
        Ok(AcceptedStream {
            stream: Box::new(stream),
            certificate,
        })
    }

    /// Returns the certificate's common name as the user name, if client certificates are required.
    pub fn user(&self, certificate: &CertificateInfo) -> Option<String> {
        let counts = self.files.requires_client_certificate;
        certificate.common_name.clone().filter(|_| counts)
    }

    /// Returns true with auto-TLS, which encrypts but authenticates no member, in either direction.
    pub fn is_automatic(&self) -> bool {
        self.files.is_automatic
    }

    /// Checks the peer's source `address` against the hosts in its certificate.
    ///
    /// # Errors
    /// Returns an error message if the address is not allowed.
    pub async fn check_origin(
        &self,
        certificate: &CertificateInfo,
        address: IpAddr,
    ) -> Result<(), HandshakeFailure> {
        if self.files.skips_origin {
            return Ok(());
        }
        self.origins
            .check(certificate, address, &self.peer_hosts)
            .await
            .map_err(HandshakeFailure::Refused)
    }
}

impl Refresh for Acceptor {
    fn look(&self) {
        self.live.look();
    }
}

/// Returns the TLS files that a listener uses.
fn sources(files: &TlsFiles) -> Vec<ConfiguredFile> {
    let asks = files.asks_for_certificate();
    // As in etcd: a listener that asks for certificates without naming CAs trusts those of this machine.
    let trusted = files.trusted_ca.clone().or_else(connector::system_bundle);
    let all = [
        ("cert-file", files.certificate.clone()),
        ("key-file", files.key.clone()),
        ("trusted-ca-file", trusted.filter(|_| asks)),
        ("crl-file", files.revoked.clone().filter(|_| asks)),
    ];
    all.into_iter()
        .filter_map(|(name, path)| Some(ConfiguredFile::new(files.flag(name), &path?)))
        .collect()
}

fn server_config(
    files: &TlsFiles,
    settings: &TlsSettings,
    rules: &AllowedNames,
    contents: &FileContents,
) -> Result<(ServerConfig, ValidityPeriods), TlsError> {
    let provider = suites::provider(settings);
    let get = |name: &str| contents.get(&files.flag(name));
    let (Some(certificate), Some(key)) = (get("cert-file"), get("key-file")) else {
        return Err(TlsError::Settings(format!(
            "{} and {} are required",
            files.flag("cert-file"),
            files.flag("key-file")
        )));
    };
    let identity = trust::identity(certificate, key, &provider)?;
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&suites::versions(settings))?;
    let asks = files.asks_for_certificate();
    let builder = if asks {
        let authorities = trust::authorities(get("trusted-ca-file"), get("crl-file"), &provider)?;
        builder.with_client_cert_verifier(trust::client_verifier(authorities, rules.clone()))
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    if asks {
        // A resumed session would skip the check: the certificate may have expired meanwhile.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok((
        config,
        ValidityPeriods::read(Some(certificate), get("trusted-ca-file"))?,
    ))
}

/// Converts a rustls error.
fn failure(error: &io::Error) -> HandshakeFailure {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let Some(tls) = tls else {
        return HandshakeFailure::HungUp;
    };
    HandshakeFailure::Refused(match tls {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => return HandshakeFailure::PlainText,
        Error::NoCertificatesPresented => {
            "the client sent no certificate, but this port requires one (--client-cert-auth)".to_owned()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the client certificate is not signed by a CA in the trusted CA file".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        Error::InvalidCertificate(CertificateError::Revoked) => {
            "the client certificate was revoked".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the client certificate has expired".to_owned()
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the client certificate has none of the allowed names".to_owned()
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown,
        ) => "the client does not trust this member's certificate; check the client's CA file".to_owned(),
        other => format!("TLS handshake failed: {other}"),
    })
}
