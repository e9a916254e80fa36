//! Verifies the chain from a certificate to a trusted one (RFC 5280, section 6).
//!
//! The rules are those of Go's crypto/x509, so that certificates that etcd accepts are accepted here: a trusted certificate may be shown
//! itself, may be of version 1, may be marked as an authority. The library's own rules for the web reject all three. The library's
//! algorithms check signatures, and x509-parser reads certificates; only the search and the rules are ours.

use super::certificate::Facts;
use super::names::{self, Constraints};
use super::revocation::Revocations;
use super::signature::{self, Bad};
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

/// Signatures checked for one certificate at most, as in Go: the other side may send certificates that lead nowhere.
const SIGNATURES_MAX: u32 = 100;

/// Shorter RSA keys are too weak to trust.
const RSA_BITS_MIN: usize = 2048;

/// Extensions that are evaluated here, whether they are critical or not.
const RULES: [Oid<'static>; 5] = [
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
    OID_X509_EXT_NAME_CONSTRAINTS,
];

/// The role of the side that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The dialed side.
    Server,
    /// The dialing side.
    Client,
}

/// Why a certificate is rejected, if the library has no error for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Reason(pub(super) String);

impl From<Reason> for Error {
    fn from(reason: Reason) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(std::sync::Arc::new(reason))))
    }
}

/// The trusted certificates, and the revocations of those that they have signed.
#[derive(Debug)]
pub(super) struct Authorities {
    trusted: Vec<Trusted>,
    revoked: Revocations,
    algorithms: WebPkiSupportedAlgorithms,
}

/// A trusted certificate; it is parsed again when its name is needed.
#[derive(Debug)]
struct Trusted {
    subject: Vec<u8>,
    certificate: CertificateDer<'static>,
}

impl Authorities {
    /// Takes the certificates that can be read; others are left out.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revoked: Revocations,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let trusted = certificates.into_iter().filter_map(|certificate| {
            let subject = Link::read(&certificate).ok()?.subject().to_vec();
            Some(Trusted { subject, certificate })
        });
        Self {
            trusted: trusted.collect(),
            revoked,
            algorithms,
        }
    }

    /// Their names, by which a client with several certificates can choose.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        let subjects = self.trusted.iter().map(|trusted| trusted.subject.clone());
        subjects.map(DistinguishedName::from).collect()
    }

    pub(super) fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.algorithms
    }

    /// Trusts a certificate or returns the reason against it. `others` came with it, in any order.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let shown = Link::read(certificate)?;
        shown.check(now)?;
        shown.check_key()?;
        let others: Vec<Link<'_>> = others.iter().filter_map(|other| Link::read(other).ok()).collect();
        let issuers: Vec<&[u8]> = others.iter().chain([&shown]).map(Link::issuer).collect();
        let near = |trusted: &&Trusted| issuers.contains(&trusted.subject.as_slice());
        let roots = self.trusted.iter().filter(near);
        let roots: Vec<Link<'_>> = roots
            .filter_map(|trusted| Link::read(&trusted.certificate).ok())
            .collect();
        let mut search = Search {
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

/// Checks that a certificate is for a host.
pub(super) fn verify_host(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let link = Link::read(certificate)?;
    if names::is_for(&link.read, host) {
        return Ok(());
    }
    let facts = Facts::read(certificate);
    Err(Error::InvalidCertificate(
        CertificateError::NotValidForNameContext {
            expected: host.to_owned(),
            presented: facts.map(|facts| facts.hosts()).unwrap_or_default(),
        },
    ))
}

/// A depth-first search for a valid chain.
struct Search<'a> {
    roots: &'a [Link<'a>],
    others: &'a [Link<'a>],
    revoked: &'a Revocations,
    algorithms: WebPkiSupportedAlgorithms,
    role: Role,
    now: UnixTime,
    signatures_left: u32,
    /// Why a promising chain was rejected.
    hint: Option<Error>,
}

impl<'a> Search<'a> {
    /// True when a chain, from the shown certificate upwards, leads to a trusted one.
    fn grow(&mut self, chain: &mut Vec<&'a Link<'a>>) -> bool {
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

    /// Keeps the first reason that says more than "no trusted authority has signed it".
    fn note(&mut self, reason: Error) {
        let says_little =
            |error: &Error| *error == Error::InvalidCertificate(CertificateError::UnknownIssuer);
        if self.hint.as_ref().is_none_or(says_little) {
            self.hint = Some(reason);
        }
    }

    /// Checks that `parent` may have signed `child`, and has. `between` counts the authorities below it.
    fn check_parent(
        &self,
        child: &Link<'_>,
        parent: &Link<'_>,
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

    /// Checks a chain as a whole: purposes, names, revocations.
    fn accept(&self, chain: &[&Link<'_>]) -> Result<(), Error> {
        for (at, link) in chain.iter().enumerate() {
            if !link.serves(self.role) {
                let purpose = match self.role {
                    Role::Server => "serverAuth",
                    Role::Client => "clientAuth",
                };
                return Err(link.refused(&format!(
                    "cannot be used for this connection: its extended key usage lacks {purpose}"
                )));
            }
            if let Some(constraints) = Constraints::of(&link.read) {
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
pub(super) struct Link<'a> {
    pub(super) der: &'a [u8],
    pub(super) read: X509Certificate<'a>,
}

impl<'a> Link<'a> {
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

    /// Its public key, as encoded in it.
    pub(super) fn key(&self) -> &[u8] {
        self.read.subject_pki.raw
    }

    /// Its name, for an error.
    pub(super) fn name(&self) -> String {
        match self.read.subject.to_string() {
            name if name.is_empty() => format!("with serial number {}", self.read.raw_serial_as_string()),
            name => name,
        }
    }

    pub(super) fn refused(&self, what: &str) -> Error {
        Reason(format!("the certificate {} {what}", self.name())).into()
    }

    /// True for the same authority, whichever authority has signed for it: certificates that sign each other lead nowhere.
    fn is_same(&self, other: &Self) -> bool {
        let hosts = |link: &Self| {
            let names = link.read.get_extension_unique(&OID_X509_EXT_SUBJECT_ALT_NAME);
            names.ok().flatten().map(|names| names.value.to_vec())
        };
        self.subject() == other.subject() && self.key() == other.key() && hosts(self) == hosts(other)
    }

    /// Checks that it is valid at this time, and has no critical extension that is unknown here.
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

    /// The same error for an authority: the shown certificate is not the expired one.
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

    /// Checks that it may sign others. Old certificates do not tell; they are accepted if they are trusted themselves.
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

    /// Why the signature by `parent` does not count.
    fn unsigned(&self, parent: &Link<'_>, bad: Bad) -> Error {
        match bad {
            Bad::Algorithm => self.refused(
                "uses an insecure or unsupported signature algorithm, such as SHA-1; reissue it with SHA-256",
            ),
            // Else it was another authority with the same name, perhaps a predecessor.
            Bad::Forged => parent
                .check_key()
                .err()
                .unwrap_or(Error::InvalidCertificate(CertificateError::UnknownIssuer)),
        }
    }

    /// Checks that its key is long enough.
    fn check_key(&self) -> Result<(), Error> {
        let key = self.read.public_key().parsed();
        let is_weak = matches!(&key, Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN);
        if is_weak {
            return Err(self.refused("has an RSA key below 2048 bits; reissue it with a longer key"));
        }
        Ok(())
    }

    /// True when it is made for a role; without an extended key usage it is made for any.
    fn serves(&self, role: Role) -> bool {
        let usage = self.read.extended_key_usage().ok().flatten();
        usage.is_none_or(|usage| {
            let usage: &ExtendedKeyUsage<'_> = usage.value;
            usage.any
                || match role {
                    Role::Server => usage.server_auth,
                    Role::Client => usage.client_auth,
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
