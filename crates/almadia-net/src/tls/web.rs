//! Configures the TLS of an HTTP library with the verifier of all other connections.

use super::chain::TrustStore;
use super::connector::{TlsFailure, named_bundle, system_bundle};
use super::pem::{ConfiguredFile, FileError};
use super::revocation::Revocations;
use super::trust::{self, AllowedNames, NoVerifier};
use super::{TlsError, TlsSettings, suites};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// The usual directories of the system's CAs, in the form of `SSL_CERT_DIR`.
const SYSTEM_DIRECTORIES: &str = "/etc/ssl/certs:/etc/pki/tls/certs";

/// The servers that a client of a web service trusts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebTrust {
    /// Those of the built-in CAs.
    BuiltIn,
    /// Also those of `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else of the system's CAs.
    System,
    /// All, without verification.
    Anybody,
}

/// Builds the configuration for a client without a certificate.
///
/// # Errors
/// Fails if `SSL_CERT_FILE` is needed and unusable.
pub fn web_client_config(
    trust: WebTrust,
    built_in: &[CertificateDer<'static>],
) -> Result<ClientConfig, TlsError> {
    let settings = TlsSettings::default();
    let provider = suites::provider(&settings);
    let algorithms = provider.signature_verification_algorithms;
    let mut trusted = built_in.to_vec();
    if trust == WebTrust::System {
        trusted.extend(system_authorities()?);
    }
    trusted.sort_unstable_by(|a, b| a[..].cmp(b));
    trusted.dedup();
    let authorities = Arc::new(TrustStore::new(trusted, Revocations::default(), algorithms));
    let verifier = match trust {
        WebTrust::BuiltIn | WebTrust::System => trust::server_verifier(authorities, AllowedNames::default()),
        WebTrust::Anybody => Arc::new(NoVerifier(algorithms)),
    };
    let builder =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&suites::versions(&settings))?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth())
}

/// Describes the rejection of a certificate, if that has caused the error of a request to `host`.
pub fn certificate_failure(error: &(dyn Error + 'static), host: &str) -> Option<String> {
    // The source of an I/O error is not the error that it wraps, but the source of that one.
    let mut causes = std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<std::io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as _),
            None => error.source(),
        }
    });
    let failure = TlsFailure::new(causes.find_map(|cause| cause.downcast_ref())?, host);
    failure.is_certificate.then_some(failure.reason)
}

fn system_authorities() -> Result<Vec<CertificateDer<'static>>, FileError> {
    let named = named_bundle();
    let mut trusted = named.as_deref().map(read).transpose()?.unwrap_or_default();
    let (mut files, directories) = match std::env::var_os("SSL_CERT_DIR").filter(|list| !list.is_empty()) {
        Some(directories) => (Vec::new(), directories),
        None if named.is_some() => return Ok(trusted),
        None => (
            Vec::<PathBuf>::from_iter(system_bundle()),
            SYSTEM_DIRECTORIES.into(),
        ),
    };
    let entries = std::env::split_paths(&directories)
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten();
    files.extend(
        entries
            .flat_map(|entry| entry.path().canonicalize())
            .filter(|path| path.is_file()),
    );
    files.sort_unstable();
    files.dedup();
    // Such a directory also has other files.
    trusted.extend(files.iter().flat_map(|path| read(path)).flatten());
    Ok(trusted)
}

fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let file = ConfiguredFile::new("SSL_CERT_FILE", path);
    file.certificates(&file.read()?)
}
