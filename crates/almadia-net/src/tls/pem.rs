//! Reads certificate, key and revocation list files.
//!
//! Only the format is checked. Any input yields either the requested data or a one-line error that names the file and
//! its problem.

use super::certificate::CertificateInfo;
use almadia_pem::{Label, PemBlock};
use std::io::Read;
use std::path::{Path, PathBuf};
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

/// Maximum file size, chosen to fit the revocation list of a large organization.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A configured file path and the flag that set it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredFile {
    /// The flag name, including the leading dashes.
    pub flag: String,
    /// The path of the file.
    pub path: PathBuf,
}

/// An error in a certificate, key or revocation list file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{flag} {}: {reason}", path.display())]
pub struct FileError {
    /// The flag that configured the file.
    pub flag: String,
    /// The path of the file.
    pub path: PathBuf,
    /// A description of the problem and how to fix it.
    pub reason: String,
}

impl ConfiguredFile {
    /// Creates a configured file from its flag and path.
    pub fn new(flag: impl Into<String>, path: &Path) -> Self {
        Self {
            flag: flag.into(),
            path: path.to_owned(),
        }
    }

    /// Creates an error that refers to this file.
    pub fn error(&self, reason: impl Into<String>) -> FileError {
        FileError {
            flag: self.flag.clone(),
            path: self.path.clone(),
            reason: reason.into(),
        }
    }

    /// Reads the whole file.
    ///
    /// # Errors
    /// Fails on an I/O error or if the file is too large.
    pub fn read(&self) -> Result<Vec<u8>, FileError> {
        let error = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => self.error("no such file"),
            std::io::ErrorKind::PermissionDenied => {
                self.error("permission denied; check the file's owner and mode")
            }
            _ => self.error(format!("cannot read the file: {error}")),
        };
        let file = std::fs::File::open(&self.path).map_err(error)?;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)
            .map_err(error)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(self.error(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
        }
        Ok(bytes)
    }

    /// Parses the certificates in `bytes`, skipping keys and parameters.
    ///
    /// # Errors
    /// Fails if there is no certificate, and reports what the file contains instead.
    pub fn certificates(&self, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
        let parts = self.parts(bytes)?;
        let found = parts
            .iter()
            .filter(|part| matches!(part.label, Label::Certificate | Label::TrustedCertificate));
        let found: Vec<_> = found
            .enumerate()
            .map(|(at, part)| {
                let certificate = certificate(part);
                CertificateInfo::read(&certificate).map_err(|reason| {
                    self.error(format!(
                        "cannot parse certificate {} in the file: {reason}",
                        at + 1
                    ))
                })?;
                Ok(certificate)
            })
            .collect::<Result<_, FileError>>()?;
        if found.is_empty() {
            return Err(self.missing("certificate", Label::Certificate, bytes, &parts));
        }
        Ok(found)
    }

    /// Parses one or more CA certificates from `bytes`.
    ///
    /// # Errors
    /// Also fails on a section that would be ignored, because the operator expects it to have an effect.
    pub fn authorities(&self, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
        for part in self.parts(bytes)? {
            let remedy = match part.label {
                Label::RevocationList => "pass revocation lists with --client-crl-file or --peer-crl-file",
                Label::Pkcs7 => "extract its certificates with openssl pkcs7 -print_certs -in FILE",
                Label::Other => "remove it",
                _ => continue,
            };
            let reason = format!(
                "line {}: {} is not allowed in a CA file; {remedy}",
                part.line, part.label
            );
            return Err(self.error(reason));
        }
        self.certificates(bytes)
    }

    /// Parses the first private key in `bytes`. The key type is detected from the data, because labels are often wrong.
    ///
    /// # Errors
    /// Fails if there is no usable key. The error never includes file contents.
    pub fn key(&self, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, FileError> {
        let parts = self.parts(bytes)?;
        let is_encrypted = |part: &PemBlock| part.is_encrypted || part.label == Label::EncryptedPrivateKey;
        let is_key = |part: &&PemBlock| part.label.is_private_key() || is_encrypted(part);
        match parts.iter().find(is_key) {
            Some(part) if is_encrypted(part) => Err(self.error(
                "the key is encrypted with a passphrase; decrypt it with openssl pkey -in FILE -out NEW_FILE",
            )),
            Some(part) => PrivateKeyDer::try_from(part.bytes.clone())
                .map_err(|_| self.error(format!("line {}: {} is not a key", part.line, part.label))),
            None => Err(self.missing("private key", Label::PrivateKey, bytes, &parts)),
        }
    }

    /// Parses one or more revocation lists, in DER (as etcd requires) or PEM (as most tools write).
    ///
    /// # Errors
    /// Fails on any other content, because skipping a list would admit revoked clients.
    pub fn revocations(&self, bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
        if is_der(bytes) {
            return self.joined(bytes);
        }
        let parts = self.parts(bytes)?;
        if let Some(part) = parts
            .iter()
            .find(|part| matches!(part.label, Label::Other | Label::Pkcs7))
        {
            let reason = format!(
                "line {}: {} is not a revocation list (-----BEGIN X509 CRL-----)",
                part.line, part.label
            );
            return Err(self.error(reason));
        }
        let lists = parts.iter().filter(|part| part.label == Label::RevocationList);
        let lists = lists.map(|part| self.joined(&part.bytes));
        let lists: Vec<_> = lists.collect::<Result<_, _>>()?;
        if lists.is_empty() {
            return Err(self.missing("revocation list", Label::RevocationList, bytes, &parts));
        }
        Ok(lists.concat())
    }

    /// Parses concatenated DER revocation lists.
    fn joined(&self, bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
        let (mut lists, mut rest) = (Vec::new(), bytes);
        while !rest.trim_ascii().is_empty() {
            let (after, list) = CertificateRevocationList::from_der(rest).map_err(|_| {
                let place = bytes.len() - rest.len();
                self.error(format!(
                    "cannot parse a revocation list in the file: invalid data at byte {place}"
                ))
            })?;
            lists.push(list.as_raw().to_vec().into());
            rest = after;
        }
        Ok(lists)
    }

    fn parts(&self, bytes: &[u8]) -> Result<Vec<PemBlock>, FileError> {
        almadia_pem::read(bytes).map_err(|error| self.error(error.to_string()))
    }

    fn missing(&self, what: &str, wanted: Label, bytes: &[u8], parts: &[PemBlock]) -> FileError {
        let instead = if bytes.trim_ascii().is_empty() {
            "; the file is empty".to_owned()
        } else if is_der(bytes) {
            "; the file looks like DER (convert it with openssl -inform der -outform pem)".to_owned()
        } else {
            match parts.first().map(|part| part.label) {
                Some(Label::Certificate | Label::TrustedCertificate) => {
                    "; the file contains a certificate".to_owned()
                }
                Some(Label::Request) => "; the file contains a certificate signing request".to_owned(),
                Some(Label::OpensshKey) => {
                    "; the file contains an OpenSSH key (convert it with ssh-keygen -p -m PKCS8 -f FILE)"
                        .to_owned()
                }
                Some(label) if label.is_private_key() => "; the file contains a private key".to_owned(),
                Some(label) => format!("; the file contains {label}"),
                None => String::new(),
            }
        };
        self.error(format!(
            "no {what} found: expected a PEM block that begins with -----BEGIN {wanted}-----{instead}"
        ))
    }
}

/// Detects DER encoding. The SEQUENCE tag 0x30 alone is ambiguous, because it is also the ASCII digit `0`.
fn is_der(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30) && !bytes.is_ascii()
}

/// Extracts the certificate, without the trust settings that OpenSSL appends to a trusted one.
fn certificate(part: &PemBlock) -> CertificateDer<'static> {
    let alone = match part.label {
        Label::TrustedCertificate => X509Certificate::from_der(&part.bytes).ok(),
        _ => None,
    };
    let bytes = alone.map_or(part.bytes.as_slice(), |(_, certificate)| certificate.as_raw());
    bytes.to_vec().into()
}
