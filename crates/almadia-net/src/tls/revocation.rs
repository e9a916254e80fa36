//! Reads revocation lists and checks certificates against them.
//!
//! A list applies only to certificates from its CA, and only if that CA signed it, because lists are often fetched over
//! insecure connections. As in etcd, an expired list still applies.

use super::chain::{ChainCertificate, ChainRejection};
use super::pem::{ConfiguredFile, FileError};
use super::signature;
use std::collections::HashSet;
use std::fmt;
use std::sync::{Once, OnceLock};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

/// All revocation lists in a file.
#[derive(Debug, Default)]
pub(super) struct Revocations(Vec<ParsedCrl>);

/// A certificate revocation list from one CA.
struct ParsedCrl {
    issuer: Vec<u8>,
    /// The identifier of the signing key, if the list includes one.
    key_id: Option<Vec<u8>>,
    serials: HashSet<Vec<u8>>,
    der: CertificateRevocationListDer<'static>,
    /// Caches the verified signing key, so that a large list is not hashed on every handshake.
    signer: OnceLock<Vec<u8>>,
    /// Ensures that the warning about an ineffective list is logged only once.
    warning: Once,
}

impl fmt::Debug for ParsedCrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ParsedCrl")
            .field("revoked", &self.serials.len())
            .finish_non_exhaustive()
    }
}

impl Revocations {
    /// Parses the revocation lists in a file.
    pub(super) fn read(
        named: &ConfiguredFile,
        bytes: &[u8],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, FileError> {
        let lists = named.revocations(bytes)?;
        let lists = lists.into_iter().enumerate().map(|(at, der)| {
            ParsedCrl::read(der, algorithms).map_err(|reason| {
                named.error(format!(
                    "cannot use revocation list {} in the file: {reason}",
                    at + 1
                ))
            })
        });
        Ok(Self(lists.collect::<Result<_, _>>()?))
    }

    /// Checks that a certificate, signed by `issuer`, is not revoked.
    pub(super) fn check(
        &self,
        certificate: &ChainCertificate<'_>,
        issuer: &ChainCertificate<'_>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let serial = number(certificate.read.raw_serial());
        // A certificate that is trusted without a CA has no key to check a list with.
        let is_known = issuer.subject() == certificate.issuer();
        let (mut is_listed, mut is_signed, mut is_doubtful) = (false, false, false);
        let mut foreign = None;
        for list in self.0.iter().filter(|list| list.issuer == certificate.issuer()) {
            let counts = list.is_signed_by(issuer, algorithms);
            if counts || !is_known || !list.is_of_another_key(issuer) {
                // A listed certificate is rejected, whichever CA has signed it.
                is_listed |= list.serials.contains(serial);
                is_signed |= counts;
                is_doubtful |= !counts;
            } else {
                foreign = Some(list);
            }
        }
        if is_listed {
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        if is_known && is_doubtful && !is_signed {
            return Err(ChainRejection(format!(
                "the revocation list of {} is not signed by that CA's key; obtain a new list from the CA",
                issuer.name()
            ))
            .into());
        }
        if !is_signed && let Some(list) = foreign {
            list.warning.call_once(|| {
                tracing::warn!(
                    ca = %issuer.name(),
                    "the revocation list has no effect on this CA's certificates, because another key has \
                     signed it; obtain a list from this CA"
                );
            });
        }
        Ok(())
    }
}

impl ParsedCrl {
    fn read(
        der: CertificateRevocationListDer<'static>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, String> {
        let (_, list) =
            CertificateRevocationList::from_der(&der).map_err(|error| format!("parsing failed: {error}"))?;
        if !signature::can_be_checked(&der, algorithms) {
            return Err(
                "it uses an insecure or unsupported signature algorithm, such as SHA-1; reissue it with SHA-256"
                    .to_owned(),
            );
        }
        if let Some(extension) = list
            .extensions()
            .iter()
            .find(|extension| is_in_the_way(extension))
        {
            return Err(format!(
                "delta and indirect lists are not supported (extension {}); use the CA's full list",
                extension.oid
            ));
        }
        let key_id = list
            .extensions()
            .iter()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0.to_vec()),
                _ => None,
            });
        let revoked = list.iter_revoked_certificates();
        Ok(Self {
            issuer: list.issuer().as_raw().to_vec(),
            key_id,
            serials: revoked
                .map(|revoked| number(revoked.raw_serial()).to_vec())
                .collect(),
            der: der.clone(),
            signer: OnceLock::new(),
            warning: Once::new(),
        })
    }

    /// Returns true if the list belongs to a different key than `issuer`'s, as happens after a CA key rotation.
    fn is_of_another_key(&self, issuer: &ChainCertificate<'_>) -> bool {
        let theirs =
            issuer
                .read
                .extensions()
                .iter()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
                    _ => None,
                });
        let ours = self.key_id.as_deref();
        ours.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs)
    }

    fn is_signed_by(&self, issuer: &ChainCertificate<'_>, algorithms: WebPkiSupportedAlgorithms) -> bool {
        if self.signer.get().is_some_and(|signer| signer == issuer.key()) {
            return true;
        }
        let is_signed = signature::check(&self.der, issuer.key(), algorithms).is_ok();
        if is_signed {
            let _ = self.signer.set(issuer.key().to_vec());
        }
        is_signed
    }
}

/// Returns true if the extension marks an indirect CRL, or is critical and unsupported (as in a delta CRL).
fn is_in_the_way(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::IssuingDistributionPoint(point) => point.indirect_crl,
        ParsedExtension::AuthorityKeyIdentifier(_) | ParsedExtension::CRLNumber(_) => false,
        _ => extension.critical,
    }
}

/// Strips the leading zeros that DER adds to keep a serial number positive.
fn number(serial: &[u8]) -> &[u8] {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    &serial[zeros..]
}
