//! Generates CAs, certificates and revocation lists.
//!
//! Intended for tests and small deployments. Issued certificates are not tracked.

use super::certificate::now;
use almadia_pem::Label;
use rcgen::{
    BasicConstraints, CertificateRevocationListParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

#[doc(hidden)]
pub use self::{CertificateParams as Wish, IssuedCertificate as Issued};

/// The tolerated clock skew of other machines.
const CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// The maximum validity period, which is effectively unlimited.
const VALIDITY_MAX: Duration = Duration::from_secs(100 * 366 * 24 * 60 * 60);

/// The purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Server authentication.
    Server,
    /// Client authentication.
    Client,
    /// Both server and client authentication, as peers need.
    Peer,
}

/// The parameters of a certificate to issue.
#[derive(Clone, Debug)]
pub struct CertificateParams {
    /// The common name.
    pub name: String,
    /// The DNS names and IP addresses that the certificate is valid for.
    pub hosts: Vec<String>,
    /// The intended usage.
    pub purpose: Purpose,
    /// The validity period, starting now.
    pub validity: Duration,
}

/// A certificate and its key, in PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The PEM-encoded certificate.
    pub certificate: String,
    /// The PEM-encoded private key.
    pub key: String,
}

/// Implemented manually to keep the key out of logs.
impl std::fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuedCertificate")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// An error from generating or saving a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// rcgen rejected the parameters.
    #[error("cannot generate {what}: {cause}")]
    Make {
        /// A description of the certificate.
        what: String,
        /// The rcgen error.
        cause: rcgen::Error,
    },
    /// The validity is too long or too short.
    #[error("the certificate validity must be between one hour and 100 years")]
    Validity,
    /// The file exists already.
    #[error("{} already exists; use --force to overwrite it", path.display())]
    Exists {
        /// The path of the file.
        path: PathBuf,
    },
    /// The file cannot be written.
    #[error("cannot write {}: {cause}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        cause: io::Error,
    },
}

/// Generates a self-signed CA.
///
/// # Errors
/// [`IssueError`].
pub fn authority(name: &str, validity: Duration) -> Result<IssuedCertificate, IssueError> {
    let mut params = parameters(name, &[], validity)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    self_signed(name, &params)
}

/// Issues a certificate signed by the CA `authority`.
///
/// # Errors
/// [`IssueError`].
pub fn signed(
    requested: &CertificateParams,
    authority: &IssuedCertificate,
) -> Result<IssuedCertificate, IssueError> {
    let error = |cause| make_error(&requested.name, cause);
    let issuer = issuer(authority)?;
    let mut params = parameters(&requested.name, &requested.hosts, requested.validity)?;
    params.use_authority_key_identifier_extension = true;
    set_purpose(&mut params, requested.purpose);
    let key = KeyPair::generate().map_err(error)?;
    let certificate = params.signed_by(&key, &issuer).map_err(error)?;
    Ok(IssuedCertificate {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Generates a self-signed certificate.
///
/// # Errors
/// [`IssueError`].
pub fn unsigned(requested: &CertificateParams) -> Result<IssuedCertificate, IssueError> {
    let mut params = parameters(&requested.name, &requested.hosts, requested.validity)?;
    set_purpose(&mut params, requested.purpose);
    self_signed(&requested.name, &params)
}

/// Generates a CRL, signed by `authority`, that revokes the given serial numbers.
///
/// # Errors
/// [`IssueError`].
pub fn revocations(
    authority: &IssuedCertificate,
    serials: &[Vec<u8>],
    validity: Duration,
) -> Result<String, IssueError> {
    let error = |cause| make_error("the revocation list", cause);
    let dated = dated(validity)?;
    let revoked = |serial: &Vec<u8>| RevokedCertParams {
        serial_number: SerialNumber::from_slice(serial),
        revocation_time: dated.not_before,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: dated.not_before,
        next_update: dated.not_after,
        // Numbers must rise from list to list, and time does.
        crl_number: SerialNumber::from(now().unsigned_abs()),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = params.signed_by(&issuer(authority)?).map_err(error)?;
    list.pem().map_err(error)
}

/// Atomically writes a file with mode 0600 if `is_secret`, or else 0644. Overwrites only if `replace` is set.
///
/// # Errors
/// [`IssueError::Exists`] or [`IssueError::Write`].
pub fn save(path: &Path, text: &str, is_secret: bool, replace: bool) -> Result<(), IssueError> {
    let error = |cause| IssueError::Write {
        path: path.to_owned(),
        cause,
    };
    if !replace && path.exists() {
        return Err(IssueError::Exists {
            path: path.to_owned(),
        });
    }
    let mut name = path.file_name().unwrap_or_default().to_owned();
    // A leftover is deleted, so the name must not be one that an operator would choose.
    name.push(".almadia-tmp");
    let new = path.with_file_name(name);
    let _ = std::fs::remove_file(&new);
    let mode = if is_secret { 0o600 } else { 0o644 };
    let mut file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&new)
        .map_err(error)?;
    file.write_all(text.as_bytes()).map_err(error)?;
    file.sync_all().map_err(error)?;
    std::fs::rename(&new, path).map_err(error)?;
    almadia_disk::sync_parent(path).map_err(error)
}

fn self_signed(name: &str, params: &rcgen::CertificateParams) -> Result<IssuedCertificate, IssueError> {
    let error = |cause| make_error(name, cause);
    let key = KeyPair::generate().map_err(error)?;
    let certificate = params.self_signed(&key).map_err(error)?;
    Ok(IssuedCertificate {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

fn issuer(authority: &IssuedCertificate) -> Result<Issuer<'static, KeyPair>, IssueError> {
    let error = |cause| make_error("a certificate with this CA", cause);
    // Not with rcgen's parser: its errors may repeat a line of the key.
    let first = |text: &str, is_wanted: fn(Label) -> bool| {
        let parts = almadia_pem::read(text.as_bytes());
        let parts = parts.map_err(|reason| error(rcgen::Error::PemError(reason.to_string())))?;
        let found = parts.into_iter().find(|part| is_wanted(part.label));
        Ok::<_, IssueError>(found.map(|part| part.bytes).unwrap_or_default())
    };
    let key = PrivateKeyDer::try_from(first(&authority.key, Label::is_private_key)?);
    let key = key.map_err(|_| error(rcgen::Error::CouldNotParseKeyPair))?;
    let certificate = first(&authority.certificate, |label| label == Label::Certificate)?;
    let key = KeyPair::try_from(&key).map_err(error)?;
    Issuer::from_ca_cert_der(&certificate.into(), key).map_err(error)
}

fn parameters(
    name: &str,
    hosts: &[String],
    validity: Duration,
) -> Result<rcgen::CertificateParams, IssueError> {
    let mut params = rcgen::CertificateParams::new(hosts).map_err(|cause| make_error(name, cause))?;
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    params.distinguished_name = subject;
    let dated = dated(validity)?;
    (params.not_before, params.not_after) = (dated.not_before, dated.not_after);
    Ok(params)
}

fn set_purpose(params: &mut rcgen::CertificateParams, purpose: Purpose) {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match purpose {
        Purpose::Server => vec![ServerAuth],
        Purpose::Client => vec![ClientAuth],
        Purpose::Peer => vec![ServerAuth, ClientAuth],
    };
}

/// Returns parameters with only the validity period set, starting slightly in the past.
fn dated(validity: Duration) -> Result<rcgen::CertificateParams, IssueError> {
    if validity < Duration::from_secs(3600) || validity > VALIDITY_MAX {
        return Err(IssueError::Validity);
    }
    let now = Duration::from_secs(now().unsigned_abs());
    let first_second = date_time_ymd(1970, 1, 1);
    let mut params = rcgen::CertificateParams::default();
    params.not_before = first_second + now.saturating_sub(CLOCK_SKEW);
    params.not_after = first_second + now + validity;
    Ok(params)
}

fn make_error(what: &str, cause: rcgen::Error) -> IssueError {
    IssueError::Make {
        what: what.to_owned(),
        cause,
    }
}
