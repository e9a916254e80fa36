//! Parses certificate fields for display and for access rules.
//!
//! Signatures are verified elsewhere.

use super::pem::ConfiguredFile;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

#[doc(hidden)]
pub use self::CertificateInfo as Facts;

/// The fields of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The subject, as text.
    pub subject: String,
    /// The common name, which etcd uses as the user name.
    pub common_name: Option<String>,
    /// The issuer, as text.
    pub issuer: String,
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// The start of the validity period, in Unix seconds.
    pub not_before: i64,
    /// The end of the validity period, in Unix seconds.
    pub not_after: i64,
    /// The DNS subject alternative names, which may start with `*.`.
    pub dns_names: Vec<String>,
    /// The IP subject alternative names.
    pub addresses: Vec<IpAddr>,
    /// Whether this is a CA certificate.
    pub is_authority: bool,
    /// The extended key usages (`server`, `client`). Empty means all.
    pub usages: Vec<&'static str>,
}

impl CertificateInfo {
    /// Parses a certificate without panicking.
    ///
    /// # Errors
    /// Returns an error message if the certificate is malformed.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let (rest, read) =
            X509Certificate::from_der(certificate).map_err(|error| format!("not a certificate: {error}"))?;
        if !rest.is_empty() {
            return Err("not a certificate: unexpected trailing data".to_owned());
        }
        let (dns_names, addresses) = hosts(&read)?;
        let common_name = read.subject().iter_common_name().next();
        Ok(Self {
            subject: read.subject().to_string(),
            common_name: common_name
                .and_then(|name| name.as_str().ok())
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            issuer: read.issuer().to_string(),
            serial: hexadecimal(read.raw_serial()),
            not_before: read.validity().not_before.timestamp(),
            not_after: read.validity().not_after.timestamp(),
            dns_names,
            addresses,
            is_authority: read.is_ca(),
            usages: usages(&read),
        })
    }

    /// Returns all subject alternative names, DNS names first.
    pub fn hosts(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        self.dns_names.iter().cloned().chain(addresses).collect()
    }

    /// Returns the raw bytes of the serial number.
    pub fn serial_bytes(&self) -> Vec<u8> {
        let digits = self.serial.as_bytes().chunks(2);
        let byte = |pair| {
            std::str::from_utf8(pair)
                .ok()
                .and_then(|pair| u8::from_str_radix(pair, 16).ok())
        };
        digits.filter_map(byte).collect()
    }

    /// Formats the end of the validity period.
    pub fn not_after_text(&self) -> String {
        date(self.not_after)
    }

    /// Formats the start of the validity period.
    pub fn not_before_text(&self) -> String {
        date(self.not_before)
    }
}

/// Reads all certificates in a file.
///
/// # Errors
/// Returns an error message if the file has no readable certificate.
pub fn read_chain(path: &Path) -> Result<Vec<CertificateInfo>, String> {
    let named = ConfiguredFile::new("", path);
    let chain = named.read().and_then(|bytes| named.certificates(&bytes));
    let chain = chain.map_err(|error| error.reason)?;
    chain.iter().map(CertificateInfo::read).collect()
}

/// Returns the current time in Unix seconds.
pub fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

fn hosts(certificate: &X509Certificate<'_>) -> Result<(Vec<String>, Vec<IpAddr>), String> {
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    let extension = certificate
        .subject_alternative_name()
        .map_err(|error| format!("invalid subject alternative names: {error}"))?;
    for name in extension
        .iter()
        .flat_map(|extension| &extension.value.general_names)
    {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
            _ => {}
        }
    }
    Ok((names, addresses))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}

fn usages(certificate: &X509Certificate<'_>) -> Vec<&'static str> {
    let Ok(Some(extension)) = certificate.extended_key_usage() else {
        return Vec::new();
    };
    let all = [
        (extension.value.any, "any"),
        (extension.value.server_auth, "server"),
        (extension.value.client_auth, "client"),
    ];
    all.into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, name)| name)
        .collect()
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn date(seconds: i64) -> String {
    ASN1Time::from_timestamp(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
