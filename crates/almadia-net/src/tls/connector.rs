//! Performs client-side TLS handshakes, and reports failures as one-line messages.
//!
//! A server is trusted if it presents a certificate from a trusted CA for the dialed host. Errors include advice.

use super::pem::ConfiguredFile;
use super::reload::{FileContents, Refresh, Reloadable};
use super::settings::{TlsError, TlsFiles, TlsSettings};
use super::suites;
use super::trust::{self, AllowedNames, NoVerifier};
use super::validity::ValidityPeriods;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{ClientConfig, Resumption};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// The usual paths of the system CA bundle.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Performs client-side TLS handshakes.
#[derive(Debug)]
pub struct Connector {
    pub(super) live: Reloadable<ClientConfig>,
}

/// The CAs that a client trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The CAs in a file.
    File(PathBuf),
    /// The system's CAs.
    System,
    /// Any certificate. This gives no protection against man-in-the-middle attacks.
    Anybody,
}

/// A client's TLS settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// The trusted CAs.
    pub trust: Trust,
    /// The client certificate file.
    pub certificate: Option<PathBuf>,
    /// The client key file.
    pub key: Option<PathBuf>,
}

/// Why a handshake failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct TlsConnectError {
    /// A one-line error message with advice.
    pub reason: String,
}

impl Connector {
    /// Creates a connector for peers. It presents this member's certificate and trusts the configured CA file or, as in
    /// etcd, the system's CAs. With auto-TLS, no CA is checked.
    pub(super) fn for_peers(files: &TlsFiles, settings: &TlsSettings) -> Result<Self, TlsError> {
        let (rules, settings) = (AllowedNames::of(files)?, settings.clone());
        let shown = match (&files.client_certificate, &files.client_key) {
            (Some(certificate), Some(key)) => Some(("client-cert-file", certificate, "client-key-file", key)),
            _ => files
                .certificate
                .as_ref()
                .zip(files.key.as_ref())
                .map(|(certificate, key)| ("cert-file", certificate, "key-file", key)),
        };
        let trusted = files.trusted_ca.clone().or_else(system_bundle);
        let flags = TlsFlagNames {
            shown: shown.map(|(certificate, _, key, _)| (files.flag(certificate), files.flag(key))),
            trusted: match &trusted {
                _ if files.is_automatic => TrustSource::Anybody,
                Some(_) => TrustSource::File(files.flag("trusted-ca-file")),
                None => TrustSource::Nobody,
            },
            revoked: files.revoked.as_ref().map(|_| files.flag("crl-file")),
        };
        let mut sources: Vec<ConfiguredFile> = Vec::new();
        if let Some((certificate, path, key, key_path)) = shown {
            sources.push(ConfiguredFile::new(files.flag(certificate), path));
            sources.push(ConfiguredFile::new(files.flag(key), key_path));
        }
        if let (TrustSource::File(flag), Some(path)) = (&flags.trusted, &trusted) {
            sources.push(ConfiguredFile::new(flag.clone(), path));
        }
        let revoked = flags.revoked.iter().zip(&files.revoked);
        sources.extend(revoked.map(|(flag, path)| ConfiguredFile::new(flag.clone(), path)));
        let live = Reloadable::open(sources, move |contents| {
            client_config(&flags, &settings, &rules, contents)
        })?;
        Ok(Self { live })
    }

    /// Creates a connector with default settings.
    #[doc(hidden)]
    pub fn for_tests(files: &TlsFiles) -> Self {
        Self::for_peers(files, &TlsSettings::default()).expect("files that a test has made")
    }

    /// Checks for changed TLS files immediately. The check normally runs every second.
    #[doc(hidden)]
    pub fn look_again(&self) {
        self.live.look();
    }

    /// Creates a connector for clients.
    ///
    /// # Errors
    /// Reports the first unusable file.
    pub fn for_clients(files: &ClientFiles) -> Result<Self, TlsError> {
        let (shown, mut sources) = match (&files.certificate, &files.key) {
            (None, None) => (None, Vec::new()),
            (Some(certificate), Some(key)) => (
                Some(("--cert".to_owned(), "--key".to_owned())),
                vec![
                    ConfiguredFile::new("--cert", certificate),
                    ConfiguredFile::new("--key", key),
                ],
            ),
            _ => {
                return Err(TlsError::Settings(
                    "--cert and --key must be used together".to_owned(),
                ));
            }
        };
        let bundle = match &files.trust {
            Trust::File(path) => Some(path.clone()),
            Trust::System => Some(system_bundle().ok_or_else(|| {
                TlsError::Settings(
                    "no system CA bundle was found; specify the cluster's CA with --cacert FILE".to_owned(),
                )
            })?),
            Trust::Anybody => None,
        };
        let flag = if files.trust == Trust::System {
            "SSL_CERT_FILE"
        } else {
            "--cacert"
        };
        sources.extend(bundle.as_ref().map(|path| ConfiguredFile::new(flag, path)));
        let flags = TlsFlagNames {
            shown,
            trusted: bundle.map_or(TrustSource::Anybody, |_| TrustSource::File(flag.to_owned())),
            revoked: None,
        };
        let live = Reloadable::open(sources, move |contents| {
            client_config(
                &flags,
                &TlsSettings::default(),
                &AllowedNames::default(),
                contents,
            )
        })?;
        // Unlike a member, a client has nothing else to do.
        match live.problems().into_iter().next() {
            Some(problem) => Err(problem.into()),
            None => Ok(Self { live }),
        }
    }

    /// Returns the rustls configuration for one handshake with the given ALPN protocols.
    pub fn config(&self, protocols: &[&[u8]]) -> Arc<ClientConfig> {
        let config = self.live.current();
        if protocols.is_empty() {
            return config;
        }
        let mut config = ClientConfig::clone(&config);
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    }

    /// Performs the handshake, and verifies the certificate against `host`, a DNS name or IP address.
    ///
    /// # Errors
    /// [`TlsConnectError`] if the handshake fails. The caller must apply a timeout.
    pub async fn connect<IO>(
        &self,
        host: &str,
        io: IO,
        protocols: &[&[u8]],
    ) -> Result<Box<TlsStream<IO>>, TlsConnectError>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let connected = connect_tls(self, host, io, protocols).await;
        connected.map_err(|TlsFailure { reason, .. }| TlsConnectError { reason })
    }
}

/// Why a TLS handshake has failed.
#[derive(Debug)]
pub struct TlsFailure {
    /// A one-line error message with advice.
    pub reason: String,
    /// Whether either side has rejected a certificate.
    pub is_certificate: bool,
}

impl TlsFailure {
    /// Describes a rustls error for a client that dialed `host`.
    pub fn new(error: &Error, host: &str) -> Self {
        let is_certificate = match error {
            Error::InvalidCertificate(_)
            | Error::InvalidCertRevocationList(_)
            | Error::NoCertificatesPresented => true,
            Error::AlertReceived(alert) => rejects_certificate(*alert),
            _ => false,
        };
        Self {
            reason: wording(error, host),
            is_certificate,
        }
    }
}

/// Performs [`Connector::connect`], with the cause of a failure.
pub async fn connect_tls<IO>(
    connector: &Connector,
    host: &str,
    io: IO,
    protocols: &[&[u8]],
) -> Result<Box<TlsStream<IO>>, TlsFailure>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let other = |reason| TlsFailure {
        reason,
        is_certificate: false,
    };
    let name = server_name(host).map_err(|error| other(error.reason))?;
    let connected = TlsConnector::from(connector.config(protocols))
        .connect(name, io)
        .await;
    connected.map(Box::new).map_err(
        |error| match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(error) => TlsFailure::new(error, host),
            None => other(format!(
                "the server closed the connection during the TLS handshake ({error})"
            )),
        },
    )
}

impl Refresh for Connector {
    fn look(&self) {
        self.live.look();
    }
}

/// Converts a host to a rustls server name.
///
/// # Errors
/// Fails if the host is neither a DNS name nor an IP address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, TlsConnectError> {
    ServerName::try_from(host.to_owned()).map_err(|_| TlsConnectError {
        reason: format!("{host} is not a valid host name or IP address"),
    })
}

/// The names of the command-line flags that configure the TLS files.
struct TlsFlagNames {
    shown: Option<(String, String)>,
    trusted: TrustSource,
    revoked: Option<String>,
}

/// The source of the trusted CAs.
enum TrustSource {
    /// The CAs in the file that the given flag names.
    File(String),
    /// No CA, because the system has no bundle.
    Nobody,
    /// Any certificate, without verification.
    Anybody,
}

fn client_config(
    flags: &TlsFlagNames,
    settings: &TlsSettings,
    rules: &AllowedNames,
    contents: &FileContents,
) -> Result<(ClientConfig, ValidityPeriods), TlsError> {
    let provider: Arc<CryptoProvider> = suites::provider(settings);
    let get = |flag: &Option<String>| flag.as_ref().and_then(|flag| contents.get(flag));
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&suites::versions(settings))?;
    let verifier: Arc<dyn ServerCertVerifier> = match &flags.trusted {
        TrustSource::File(flag) => {
            let file = contents.get(flag);
            let authorities = trust::authorities(file, get(&flags.revoked), &provider)?;
            trust::server_verifier(authorities, rules.clone())
        }
        TrustSource::Nobody => {
            trust::server_verifier(trust::authorities(None, None, &provider)?, rules.clone())
        }
        TrustSource::Anybody => Arc::new(NoVerifier(provider.signature_verification_algorithms)),
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let shown = flags
        .shown
        .as_ref()
        .and_then(|(certificate, key)| contents.get(certificate).zip(contents.get(key)));
    let mut config = match shown {
        Some((certificate, key)) => {
            let identity = trust::identity(certificate, key, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    // A connection lives long; each new one shows and checks the certificates that are valid now.
    config.resumption = Resumption::disabled();
    let trusted = match &flags.trusted {
        TrustSource::File(flag) => contents.get(flag),
        TrustSource::Nobody | TrustSource::Anybody => None,
    };
    Ok((
        config,
        ValidityPeriods::read(shown.map(|(certificate, _)| certificate), trusted)?,
    ))
}

/// Returns the path of the system CA bundle. A mistyped `SSL_CERT_FILE` does not fall back to other CAs.
pub(super) fn system_bundle() -> Option<PathBuf> {
    named_bundle().or_else(|| {
        SYSTEM_BUNDLES
            .iter()
            .map(PathBuf::from)
            .find(|path| Path::is_file(path))
    })
}

pub(super) fn named_bundle() -> Option<PathBuf> {
    std::env::var_os("SSL_CERT_FILE")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
}

fn rejects_certificate(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::CertificateRequired
            | AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::DecryptError
            | AlertDescription::AccessDenied
    )
}

/// Formats a rustls error for a client that dialed `host`.
pub fn wording(error: &Error, host: &str) -> String {
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the server does not use TLS on this port; use http:// instead of https://, or unix:// instead of unixs://".to_owned()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the server certificate is not signed by a trusted CA; check the CA file".to_owned()
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            let kind = if host.parse::<IpAddr>().is_ok() {
                "IP"
            } else {
                "DNS"
            };
            format!(
                "the server certificate is not valid for {host}: it has no subjectAltName, and the common name is \
                 not used for host verification; reissue it with subjectAltName={kind}:{host}"
            )
        }
        Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!("the server certificate is not valid for {host}: {error}"),
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the server certificate has expired".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Revoked) => {
            "the server certificate was revoked".to_owned()
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the server certificate has none of the allowed names".to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the server requires a client certificate; set --cert and --key".to_owned()
        }
Error::AlertReceived(alert) if rejects_certificate(*alert) => format!("the server rejected the client certificate: {error}"),
        other => format!("TLS handshake failed: {other}"),
    }
}
