//! Issues certificates in a temporary directory for tests.
#![allow(clippy::unwrap_used, clippy::new_without_default)]

use super::issue::{self, CertificateParams, IssuedCertificate, Purpose};
use super::{Scope, TlsFiles, certificate};
use std::path::PathBuf;
use std::time::Duration;

pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A test CA with a directory for its files.
pub struct TestCa {
    pub(super) directory: tempfile::TempDir,
    pub(super) authority: IssuedCertificate,
}

impl TestCa {
    /// Creates the directory and its CA.
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        // Each CA has its own name: equal names with different keys are tested elsewhere.
        let name = directory.path().display().to_string();
        let office = Self {
            directory,
            authority: issue::authority(&name, DAY).unwrap(),
        };
        office.write("ca.crt", &office.authority.certificate);
        office
    }

    /// Returns the path of a file in the CA's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Creates or replaces a file in the directory.
    pub fn write(&self, name: &str, text: &str) {
        issue::save(&self.path(name), text, true, true).unwrap();
    }

    /// Issues a certificate and writes it to `NAME.crt` and `NAME.key`.
    pub fn issue(&self, name: &str, hosts: &[&str], purpose: Purpose) -> IssuedCertificate {
        let made = issue::signed(&certificate_params(name, hosts, purpose), &self.authority).unwrap();
        self.keep(name, &made);
        made
    }

    pub(super) fn keep(&self, name: &str, made: &IssuedCertificate) {
        self.write(&format!("{name}.crt"), &made.certificate);
        self.write(&format!("{name}.key"), &made.key);
    }

    /// Returns mutual TLS settings that present the named certificate and trust this CA.
    pub fn mutual(&self, scope: Scope, name: &str) -> TlsFiles {
        TlsFiles {
            scope,
            certificate: Some(self.path(&format!("{name}.crt"))),
            key: Some(self.path(&format!("{name}.key"))),
            trusted_ca: Some(self.path("ca.crt")),
            requires_client_certificate: true,
            ..TlsFiles::default()
        }
    }

    /// Writes a revocation list that contains only the named certificate.
    pub fn revoke(&self, name: &str) {
        let facts = certificate::read_chain(&self.path(&format!("{name}.crt"))).unwrap();
        self.write_revocations(&[facts[0].serial_bytes()]);
    }

    /// Writes a revocation list with these serial numbers.
    pub fn write_revocations(&self, serials: &[Vec<u8>]) {
        let list = issue::revocations(&self.authority, serials, DAY).unwrap();
        self.write("ca.crl", &list);
    }

    /// Like [`TestCa::mutual`], but also configures the revocation list.
    pub fn mutual_with_revocations(&self, scope: Scope, name: &str) -> TlsFiles {
        TlsFiles {
            revoked: Some(self.path("ca.crl")),
            ..self.mutual(scope, name)
        }
    }
}

pub(super) fn certificate_params(name: &str, hosts: &[&str], purpose: Purpose) -> CertificateParams {
    CertificateParams {
        name: name.to_owned(),
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
        purpose,
        validity: DAY,
    }
}
