//! Defines the etcd-compatible TLS settings and rejects conflicting ones.
//!
//! This module does not access files.

use super::pem::FileError;
use super::suites::{CipherSuite, Version};
use std::fmt;
use std::path::PathBuf;

/// Whether TLS settings apply to client or peer connections. Peer flags have the prefix `peer-`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// Client connections.
    #[default]
    Client,
    /// Peer connections.
    Peer,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Client => "--",
            Self::Peer => "--peer-",
        })
    }
}

/// The TLS files of one scope, and the rules for verifying the remote certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The connections that these files apply to.
    pub scope: Scope,
    /// `cert-file`: the certificate to present, with its intermediates.
    pub certificate: Option<PathBuf>,
    /// `key-file`: the private key of the certificate.
    pub key: Option<PathBuf>,
    /// `client-cert-file`: a separate certificate to present when dialing.
    pub client_certificate: Option<PathBuf>,
    /// `client-key-file`: the private key of the client certificate.
    pub client_key: Option<PathBuf>,
    /// `trusted-ca-file`: the CAs used to verify remote certificates.
    pub trusted_ca: Option<PathBuf>,
    /// `client-crl-file`, `peer-crl-file`: the revoked certificates.
    pub revoked: Option<PathBuf>,
    /// `client-cert-auth`.
    pub requires_client_certificate: bool,
    /// `cert-allowed-cn`: the accepted common names. An empty list accepts any.
    pub allowed_names: Vec<String>,
    /// `cert-allowed-hostname`: the accepted host names. An empty list accepts any.
    pub allowed_hosts: Vec<String>,
    /// `auto-tls`.
    pub is_automatic: bool,
    /// `skip-client-san-verification`.
    pub skips_origin: bool,
}

/// All TLS settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The settings for client connections.
    pub client: TlsFiles,
    /// The settings for peer connections.
    pub peer: TlsFiles,
    /// `--tls-min-version`.
    pub version_min: Version,
    /// `--tls-max-version`.
    pub version_max: Version,
    /// `--cipher-suites` for TLS 1.2. An empty list enables all secure suites.
    pub cipher_suites: Vec<CipherSuite>,
    /// `--self-signed-cert-validity`.
    pub self_signed_years: u32,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self {
            client: TlsFiles::default(),
            peer: TlsFiles {
                scope: Scope::Peer,
                ..TlsFiles::default()
            },
            version_min: Version::Tls12,
            version_max: Version::Tls13,
            cipher_suites: Vec::new(),
            self_signed_years: 1,
        }
    }
}

/// An error from configuring TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The settings conflict.
    #[error("{0}")]
    Settings(String),
    /// A certificate could not be generated.
    #[error("{0}")]
    Issue(#[from] super::issue::IssueError),
    /// An error from rustls.
    #[error("cannot configure TLS: {0}")]
    Library(#[from] tokio_rustls::rustls::Error),
}

impl TlsFiles {
    /// Returns true if a certificate is configured or will be generated.
    pub fn is_configured(&self) -> bool {
        self.is_automatic || self.certificate.is_some()
    }

    /// Returns true if client certificates are requested. As in etcd, setting a trusted CA implies that.
    pub(crate) fn asks_for_certificate(&self) -> bool {
        self.requires_client_certificate || self.trusted_ca.is_some()
    }

    /// Returns the full flag name for this scope.
    pub(crate) fn flag(&self, name: &str) -> String {
        match (self.scope, name) {
            (Scope::Client, "crl-file") => "--client-crl-file".to_owned(),
            (Scope::Client, "cert-allowed-hostname") => "--client-cert-allowed-hostname".to_owned(),
            (scope, name) => format!("{scope}{name}"),
        }
    }

    /// Rejects conflicting settings, even if they are unused.
    pub(crate) fn check(&self) -> Result<(), TlsError> {
        if !self.allowed_names.is_empty() && !self.allowed_hosts.is_empty() {
            return Err(TlsError::Settings(format!(
                "{} and {} are mutually exclusive",
                self.flag("cert-allowed-cn"),
                self.flag("cert-allowed-hostname")
            )));
        }
        Ok(())
    }

    /// Rejects a certificate without its key, or the reverse. As in etcd, this applies only if a URL uses TLS.
    pub(crate) fn check_pairs(&self) -> Result<(), TlsError> {
        let pairs = [
            ("cert-file", &self.certificate, "key-file", &self.key),
            (
                "client-cert-file",
                &self.client_certificate,
                "client-key-file",
                &self.client_key,
            ),
        ];
        for (certificate_flag, certificate, key_flag, key) in pairs {
            let (there, missing) = match (certificate, key) {
                (Some(_), None) => (certificate_flag, key_flag),
                (None, Some(_)) => (key_flag, certificate_flag),
                _ => continue,
            };
            let text = format!("{} requires {}", self.flag(there), self.flag(missing));
            return Err(TlsError::Settings(text));
        }
        Ok(())
    }

    /// Returns true if auto-TLS is enabled and no configured certificate overrides it.
    pub(crate) fn certificate_is_own_work(&self) -> bool {
        self.is_automatic && self.certificate.is_none()
    }

    fn has_rules(&self) -> bool {
        self.revoked.is_some() || !self.allowed_names.is_empty() || !self.allowed_hosts.is_empty()
    }
}

impl TlsSettings {
    /// Checks that the settings do not conflict.
    ///
    /// # Errors
    /// Reports the first conflict and the flags involved.
    pub fn check(&self) -> Result<(), TlsError> {
        self.client.check()?;
        self.peer.check()?;
        let fail = |text: &str| Err(TlsError::Settings(text.to_owned()));
        if self.version_min > self.version_max {
            return fail("--tls-min-version must not be greater than --tls-max-version");
        }
        if self.version_min == Version::Tls13 && !self.cipher_suites.is_empty() {
            return fail(
                "--cipher-suites applies only to TLS 1.2, which --tls-min-version=TLS1.3 disables; remove one of \
                 the two flags",
            );
        }
        Ok(())
    }

    /// Returns one-line warnings about the settings.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for files in [&self.client, &self.peer] {
            if files.is_automatic && files.certificate.is_some() {
                warnings.push(format!(
                    "{} is ignored because {} is set",
                    files.flag("auto-tls"),
                    files.flag("cert-file")
                ));
            }
        }
        for files in [&self.client, &self.peer] {
            let trusted = files.flag("trusted-ca-file");
            if files.certificate.is_some() && files.has_rules() && !files.asks_for_certificate() {
                warnings.push(format!(
                    "the revocation list and allowed certificate names have no effect, because client certificates \
                     are not requested; set {trusted}"
                ));
            }
            if files.requires_client_certificate && files.trusted_ca.is_none() {
                warnings.push(format!(
                    "{} is set without {trusted}: certificates from any CA in the system trust store are accepted",
                    files.flag("client-cert-auth")
                ));
            }
        }
        if self.peer.certificate.is_some() && self.peer.trusted_ca.is_none() {
            warnings.push(
                "--peer-cert-file is set without --peer-trusted-ca-file: any host that reaches the peer port may \
                 act as a member, and peer certificates are verified against the system trust store. Set \
                 --peer-trusted-ca-file"
                    .to_owned(),
            );
        }
        if self.peer.certificate_is_own_work() && self.peer.trusted_ca.is_some() {
            warnings.push(
                "--peer-trusted-ca-file is ignored with --peer-auto-tls, because the certificates are self-signed"
                    .to_owned(),
            );
        }
        if self.peer.certificate_is_own_work() {
            warnings.push(
                "--peer-auto-tls encrypts peer traffic but does not authenticate peers; use it only for testing"
                    .to_owned(),
            );
        }
        warnings
    }
}
