//! Generates a self-signed certificate for auto-TLS in the member's data directory.
//!
//! The certificate provides encryption, but authenticates the member only to parties that already have a copy.

use super::certificate::{CertificateInfo, now};
use super::issue::{self, CertificateParams, IssuedCertificate, Purpose};
use super::pem::ConfiguredFile;
use super::settings::{Scope, TlsError, TlsFiles, TlsSettings};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::info;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The file name of the certificate.
const CERTIFICATE: &str = "cert.pem";

/// Minimum remaining validity, below which the certificate is regenerated at startup.
const LEFT_MIN: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Returns the TLS files, including those that auto-TLS generates, or `None` without TLS. The result is marked
/// automatic only if the certificate was generated.
pub(super) fn complete(
    files: &TlsFiles,
    settings: &TlsSettings,
    data_dir: &Path,
    hosts: &[String],
) -> Result<Option<TlsFiles>, TlsError> {
    if !files.certificate_is_own_work() {
        let named = TlsFiles {
            is_automatic: false,
            ..files.clone()
        };
        return Ok(files.certificate.is_some().then_some(named));
    }
    let directory = directory(files, data_dir);
    let (certificate, key) = (directory.join(CERTIFICATE), directory.join("key.pem"));
    if !is_good(&certificate, &key, hosts) {
        let params = CertificateParams {
            name: "almadia auto-tls".to_owned(),
            hosts: hosts.to_vec(),
            purpose: Purpose::Peer,
            validity: YEAR * settings.self_signed_years,
        };
        make_directory(&directory)?;
        let IssuedCertificate {
            certificate: certificate_text,
            key: key_text,
        } = issue::unsigned(&params)?;
        issue::save(&key, &key_text, true, true)?;
        issue::save(&certificate, &certificate_text, false, true)?;
        info!(path = %certificate.display(), hosts = hosts.join(","), years = settings.self_signed_years, "generated a self-signed certificate for {}", files.flag("auto-tls"));
    }
    let own = TlsFiles {
        certificate: Some(certificate),
        key: Some(key),
        ..files.clone()
    };
    Ok(Some(match files.scope {
        Scope::Client => own,
        // As in etcd: no CA signs the certificates of members, so none can be asked for.
        Scope::Peer => TlsFiles {
            trusted_ca: None,
            revoked: None,
            requires_client_certificate: false,
            ..own
        },
    }))
}

/// Returns the path of the presented certificate, whether generated or configured.
pub fn certificate_of(files: &TlsFiles, data_dir: &Path) -> Option<PathBuf> {
    if files.certificate_is_own_work() {
        return Some(directory(files, data_dir).join(CERTIFICATE));
    }
    files.certificate.clone()
}

fn directory(files: &TlsFiles, data_dir: &Path) -> PathBuf {
    let name = match files.scope {
        Scope::Client => "client",
        Scope::Peer => "peer",
    };
    data_dir.join("tls").join(name)
}

/// Returns true if the existing certificate covers all `hosts` and is not about to expire.
fn is_good(certificate: &Path, key: &Path, hosts: &[String]) -> bool {
    let named = ConfiguredFile::new("", certificate);
    let facts = named
        .read()
        .and_then(|bytes| named.certificates(&bytes))
        .ok()
        .and_then(|chain| CertificateInfo::read(&chain[0]).ok());
    let Some(facts) = facts.filter(|_| key.exists()) else {
        return false;
    };
    let left_min = i64::try_from(LEFT_MIN.as_secs()).expect("a month");
    let lasts = facts.not_before <= now() && facts.not_after - now() > left_min;
    let has = |host: &String| match host.parse() {
        Ok(address) => facts.addresses.contains(&address),
        Err(_) => facts.dns_names.contains(host),
    };
    lasts && hosts.iter().all(has)
}

fn make_directory(directory: &Path) -> Result<(), TlsError> {
    let made = std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory);
    made.map_err(|cause: io::Error| {
        TlsError::Settings(format!(
            "cannot create the directory {} for the auto-TLS certificate: {cause}",
            directory.display()
        ))
    })
}
