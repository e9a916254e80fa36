//! Verifies the chain from a certificate to a trust anchor (RFC 5280, section 6).
//!
//! The rules are those of Go's crypto/x509, so that every certificate that etcd accepts is accepted: a trusted
//! certificate may be presented directly, may be version 1, and may be marked as a CA. The web PKI rules of rustls
//! reject all three. rustls verifies signatures and x509-parser parses certificates; this module only builds and
//! validates the path.

use super::certificate::CertificateInfo;
use super::names::{self, CaNameConstraints};
use super::revocation::Revocations;
use super::signature::{self, SignatureError};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, DistinguishedName, Error, OtherError};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, ParsedExtension};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

/// Maximum number of signature checks per verification, as in Go. This bounds the work for a hostile chain.
const SIGNATURES_MAX: u32 = 100;

/// Minimum RSA key size. Shorter keys are insecure.
const RSA_BITS_MIN: usize = 2048;

/// Extensions that are evaluated here, whether they are critical or not.
const RULES: [Oid<'static>; 5] = [
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
    OID_X509_EXT_NAME_CONSTRAINTS,
];

/// The role of the party that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TlsRole {
    /// The TLS server.
    Server,
    /// The TLS client.
    Client,
}

/// A rejection reason for which rustls has no error variant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct ChainRejection(pub(super) String);

impl From<ChainRejection> for Error {
    fn from(reason: ChainRejection) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(std::sync::Arc::new(reason))))
    }
}

/// The trust anchors and their revocation lists.
#[derive(Debug)]
pub(super) struct TrustStore {
    trusted: Vec<TrustedCertificate>,
    revoked: Revocations,
    algorithms: WebPkiSupportedAlgorithms,
}

/// A trust anchor, which is parsed again on demand.
#[derive(Debug)]
struct TrustedCertificate {
    subject: Vec<u8>,
    certificate: CertificateDer<'static>,
}

impl TrustStore {
    /// Creates a trust store, skipping certificates that cannot be parsed.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revoked: Revocations,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let trusted = certificates.into_iter().filter_map(|certificate| {
            let subject = ChainCertificate::read(&certificate).ok()?.subject().to_vec();
            Some(TrustedCertificate { subject, certificate })
        });
        Self {
            trusted: trusted.collect(),
            revoked,
            algorithms,
        }
    }

    /// Returns the CA subjects, which let a client choose among several certificates.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        let subjects = self.trusted.iter().map(|trusted| trusted.subject.clone());
        subjects.map(DistinguishedName::from).collect()
    }

    pub(super) fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.algorithms
    }

    /// Verifies a certificate. `others` are the intermediates presented with it, in any order.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: TlsRole,
        now: UnixTime,
    ) -> Result<(), Error> {
        let shown = ChainCertificate::read(certificate)?;
        shown.check(now)?;
        shown.check_key()?;
        let others: Vec<ChainCertificate<'_>> = others
            .iter()
            .filter_map(|other| ChainCertificate::read(other).ok())
            .collect();
        let issuers: Vec<&[u8]> = others
            .iter()
            .chain([&shown])
            .map(ChainCertificate::issuer)
            .collect();
        let near = |trusted: &&TrustedCertificate| issuers.contains(&trusted.subject.as_slice());
        let roots = self.trusted.iter().filter(near);
        let roots: Vec<ChainCertificate<'_>> = roots
            .filter_map(|trusted| ChainCertificate::read(&trusted.certificate).ok())
            .collect();
        let mut search = ChainSearch {
            roots: &roots,
            others: &others,
            revoked: &self.revoked,
            algorithms: self.algorithms,
            role,
            now,
            signatures_left: SIGNATURES_MAX,
            hint: None,
        };
        if self
            .trusted
            .iter()
            .any(|trusted| trusted.certificate == *certificate)
        {
            return search.accept(&[&shown]);
        }
        if search.grow(&mut vec![&shown]) {
            return Ok(());
        }
        Err(search
            .hint
            .unwrap_or(Error::InvalidCertificate(CertificateError::UnknownIssuer)))
    }
}

/// Checks that a certificate is valid for a host.
pub(super) fn verify_host(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let link = ChainCertificate::read(certificate)?;
    if names::is_for(&link.read, host) {
        return Ok(());
    }
    let facts = CertificateInfo::read(certificate);
    Err(Error::InvalidCertificate(
        CertificateError::NotValidForNameContext {
            expected: host.to_owned(),
            presented: facts.map(|facts| facts.hosts()).unwrap_or_default(),
        },
    ))
}

/// A depth-first search for a valid chain.
struct ChainSearch<'a> {
    roots: &'a [ChainCertificate<'a>],
    others: &'a [ChainCertificate<'a>],
    revoked: &'a Revocations,
    algorithms: WebPkiSupportedAlgorithms,
    role: TlsRole,
    now: UnixTime,
    signatures_left: u32,
    /// The reason why a candidate chain was rejected.
    hint: Option<Error>,
}

impl<'a> ChainSearch<'a> {
    /// Extends the chain from the leaf upwards. Returns true if it reaches a trust anchor.
    fn grow(&mut self, chain: &mut Vec<&'a ChainCertificate<'a>>) -> bool {
        let child = chain[chain.len() - 1];
        for (parents, is_root) in [(self.roots, true), (self.others, false)] {
            for parent in parents.iter().filter(|parent| parent.subject() == child.issuer()) {
                if self.signatures_left == 0 || !is_root && chain.iter().any(|link| link.is_same(parent)) {
                    continue;
                }
                self.signatures_left -= 1;
                if let Err(reason) = self.check_parent(child, parent, chain.len() - 1, is_root) {
                    self.note(reason);
                    continue;
                }
                chain.push(parent);
                let is_good = match is_root.then(|| self.accept(chain)) {
                    Some(accepted) => accepted.map_err(|reason| self.note(reason)).is_ok(),
                    None => self.grow(chain),
                };
                if is_good {
                    return true;
                }
                chain.pop();
            }
        }
        false
    }

    /// Records the first error that is more specific than "unknown issuer".
    fn note(&mut self, reason: Error) {
        let says_little =
            |error: &Error| *error == Error::InvalidCertificate(CertificateError::UnknownIssuer);
        if self.hint.as_ref().is_none_or(says_little) {
            self.hint = Some(reason);
        }
    }

    /// Checks that `parent` is allowed to sign `child` and did so. `between` is the number of CAs below `parent`.
    fn check_parent(
        &self,
        child: &ChainCertificate<'_>,
        parent: &ChainCertificate<'_>,
        between: usize,
        is_root: bool,
    ) -> Result<(), Error> {
        parent.may_sign(is_root)?;
        signature::check(child.der, parent.key(), self.algorithms)
            .map_err(|bad| child.unsigned(parent, bad))?;
        parent.check(self.now).map_err(|error| parent.outdated(error))?;
        let below_max = parent.read.basic_constraints().ok().flatten();
        let below_max = below_max.and_then(|constraints| constraints.value.path_len_constraint);
        if below_max.is_some_and(|max| between > max as usize) {
            return Err(parent.refused("does not allow this many intermediate CAs (pathlen constraint)"));
        }
        Ok(())
    }

    /// Checks key usages, name constraints and revocations for a complete chain.
    fn accept(&self, chain: &[&ChainCertificate<'_>]) -> Result<(), Error> {
        for (at, link) in chain.iter().enumerate() {
            if !link.serves(self.role) {
                let purpose = match self.role {
                    TlsRole::Server => "serverAuth",
                    TlsRole::Client => "clientAuth",
                };
                return Err(link.refused(&format!(
                    "cannot be used for this connection: its extended key usage lacks {purpose}"
                )));
            }
            if let Some(constraints) = CaNameConstraints::of(&link.read) {
                for below in &chain[..at] {
                    let checked = constraints.check(&below.read);
                    checked.map_err(|name| {
                        link.refused(&format!("is not permitted to sign for {name} (name constraints)"))
                    })?;
                }
            }
            // A certificate that signs itself is revoked by removing it from the trusted file.
            let issuer = chain.get(at + 1).copied().or((chain.len() == 1).then_some(*link));
            if let Some(issuer) = issuer {
                self.revoked.check(link, issuer, self.algorithms)?;
            }
        }
        Ok(())
    }
}

/// A certificate in a chain.
pub(super) struct ChainCertificate<'a> {
    pub(super) der: &'a [u8],
    pub(super) read: X509Certificate<'a>,
}

impl<'a> ChainCertificate<'a> {
    fn read(certificate: &'a CertificateDer<'_>) -> Result<Self, Error> {
        let unreadable = || Error::InvalidCertificate(CertificateError::BadEncoding);
        let (rest, read) = X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
        let is_whole = rest.is_empty() && read.signature_algorithm == read.tbs_certificate.signature;
        let has_twins = read.extensions_map().is_err();
        if !is_whole || has_twins {
            return Err(unreadable());
        }
        Ok(Self {
            der: certificate,
            read,
        })
    }

    pub(super) fn subject(&self) -> &[u8] {
        self.read.subject.as_raw()
    }

    pub(super) fn issuer(&self) -> &[u8] {
        self.read.issuer.as_raw()
    }

    /// Returns the encoded public key.
    pub(super) fn key(&self) -> &[u8] {
        self.read.subject_pki.raw
    }

    /// Returns the certificate's name for error messages.
    pub(super) fn name(&self) -> String {
        match self.read.subject.to_string() {
            name if name.is_empty() => format!("with serial number {}", self.read.raw_serial_as_string()),
            name => name,
        }
    }

    pub(super) fn refused(&self, what: &str) -> Error {
        ChainRejection(format!("the certificate {} {what}", self.name())).into()
    }

    /// Returns true if both certificates belong to the same CA, regardless of issuer. This detects cross-signing loops.
    fn is_same(&self, other: &Self) -> bool {
        let hosts = |link: &Self| {
            let names = link.read.get_extension_unique(&OID_X509_EXT_SUBJECT_ALT_NAME);
            names.ok().flatten().map(|names| names.value.to_vec())
        };
        self.subject() == other.subject() && self.key() == other.key() && hosts(self) == hosts(other)
    }

    /// Checks that the certificate is valid at `now` and has no unknown critical extension.
    fn check(&self, now: UnixTime) -> Result<(), Error> {
        for extension in self.read.extensions() {
            let matters = extension.critical || RULES.contains(&extension.oid);
            if matters && !is_understood(extension.parsed_extension()) {
                return Err(self.refused(&format!(
                    "has an unsupported extension ({}); reissue it without that extension",
                    extension.oid
                )));
            }
        }
        let time = |seconds: i64| {
            UnixTime::since_unix_epoch(std::time::Duration::from_secs(
                u64::try_from(seconds).unwrap_or_default(),
            ))
        };
        let validity = self.read.validity();
        let (not_before, not_after) = (
            time(validity.not_before.timestamp()),
            time(validity.not_after.timestamp()),
        );
        let error = if now < not_before {
            CertificateError::NotValidYetContext {
                time: now,
                not_before,
            }
        } else if now > not_after {
            CertificateError::ExpiredContext { time: now, not_after }
        } else {
            return Ok(());
        };
        Err(Error::InvalidCertificate(error))
    }

    /// Rewrites a validity error to refer to this CA rather than the leaf certificate.
    fn outdated(&self, error: Error) -> Error {
        let validity = self.read.validity();
        match error {
            Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => self.refused(&format!(
                "is a CA certificate that expired on {}",
                validity.not_after
            )),
            Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => self.refused(&format!(
                "is a CA certificate that is not valid before {}",
                validity.not_before
            )),
            other => other,
        }
    }

    /// Checks that the certificate may sign others. Legacy certificates that do not say so are accepted only as roots.
    fn may_sign(&self, is_root: bool) -> Result<(), Error> {
        let constraints = self.read.basic_constraints().ok().flatten();
        let is_authority = match constraints {
            Some(constraints) => constraints.value.ca,
            None => is_root && self.read.version() != X509Version::V3,
        };
        if !is_authority {
            return Err(self.refused(
                "is used as an issuer but is not a CA; reissue it with basicConstraints=CA:TRUE, or add the \
                 certificates that it signed to the CA file",
            ));
        }
        let usage = self.read.key_usage().ok().flatten();
        if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err(self.refused("is used as an issuer, but its key usage lacks keyCertSign"));
        }
        Ok(())
    }

    /// Returns the error for an invalid signature by `parent`.
    fn unsigned(&self, parent: &ChainCertificate<'_>, bad: SignatureError) -> Error {
        match bad {
            SignatureError::Algorithm => self.refused(
                "uses an insecure or unsupported signature algorithm, such as SHA-1; reissue it with SHA-256",
            ),
            // Else it was another CA with the same name, perhaps a predecessor.
            SignatureError::Forged => parent
                .check_key()
                .err()
                .unwrap_or(Error::InvalidCertificate(CertificateError::UnknownIssuer)),
        }
    }

    /// Checks that the key is long enough.
    fn check_key(&self) -> Result<(), Error> {
        let key = self.read.public_key().parsed();
        let is_weak = matches!(&key, Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN);
        if is_weak {
            return Err(self.refused("has an RSA key below 2048 bits; reissue it with a longer key"));
        }
        Ok(())
    }

    /// Returns true if the extended key usage allows `role`, or is absent.
    fn serves(&self, role: TlsRole) -> bool {
        let usage = self.read.extended_key_usage().ok().flatten();
        usage.is_none_or(|usage| {
            let usage: &ExtendedKeyUsage<'_> = usage.value;
            usage.any
                || match role {
                    TlsRole::Server => usage.server_auth,
                    TlsRole::Client => usage.client_auth,
                }
        })
    }
}

fn is_understood(extension: &ParsedExtension<'_>) -> bool {
    match extension {
        ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::BasicConstraints(_)
        | ParsedExtension::SubjectAlternativeName(_)
        | ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::CRLDistributionPoints(_)
        // Any policy will do, unless one is required.
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::InhibitAnyPolicy(_) => true,
        ParsedExtension::NameConstraints(constraints) => names::are_understood(constraints),
        ParsedExtension::PolicyConstraints(policy) => policy.require_explicit_policy.is_none(),
        _ => false,
    }
}
