//! Verifies signatures on certificates, revocation lists and handshakes.
//!
//! The algorithms come from rustls. Its own verification functions cannot parse version 1 certificates, so this module
//! works with public keys instead.

use tokio_rustls::rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use tokio_rustls::rustls::sign::SigningKey;
use tokio_rustls::rustls::{CertificateError, Error, PeerMisbehaved, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// The reason why a signature is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignatureError {
    /// The signature is from another key, or the data was modified.
    Forged,
    /// The algorithm is insecure (SHA-1, MD5) or unsupported.
    Algorithm,
}

/// A signed structure: data, algorithm and signature. Certificates and revocation lists have the same shape.
struct SignedData<'a> {
    data: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> SignedData<'a> {
    fn read(der: &'a [u8]) -> Option<Self> {
        let whole = DerElement::first(der)?;
        let data = DerElement::first(whole.contents)?;
        let algorithm = DerElement::first(data.rest)?;
        Some(Self {
            data: data.all,
            algorithm: algorithm.contents,
            signature: DerElement::first(algorithm.rest)?.bits()?,
        })
    }
}

/// A public key as encoded in a certificate.
struct EncodedPublicKey<'a> {
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> EncodedPublicKey<'a> {
    fn read(der: &'a [u8]) -> Option<Self> {
        let algorithm = DerElement::first(DerElement::first(der)?.contents)?;
        Some(Self {
            algorithm: algorithm.contents,
            bits: DerElement::first(algorithm.rest)?.bits()?,
        })
    }

    fn fits(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
        algorithm.public_key_alg_id().as_ref() == self.algorithm
    }
}

/// Checks that a certificate or revocation list was signed with a key (`SubjectPublicKeyInfo`).
pub(super) fn check(
    der: &[u8],
    key: &[u8],
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<(), SignatureError> {
    let (signed, key) = SignedData::read(der)
        .zip(EncodedPublicKey::read(key))
        .ok_or(SignatureError::Forged)?;
    let is_known = |algorithm: &&&dyn SignatureVerificationAlgorithm| {
        algorithm.signature_alg_id().as_ref() == signed.algorithm
    };
    let mut known = algorithms.all.iter().filter(is_known).peekable();
    if known.peek().is_none() {
        return Err(SignatureError::Algorithm);
    }
    let fitting = known
        .find(|algorithm| key.fits(**algorithm))
        .ok_or(SignatureError::Forged)?;
    let checked = fitting.verify_signature(key.bits, signed.data, signed.signature);
    checked.map_err(|_| SignatureError::Forged)
}

/// Returns true if the signature of a revocation list or certificate has a supported algorithm.
pub(super) fn can_be_checked(der: &[u8], algorithms: WebPkiSupportedAlgorithms) -> bool {
    SignedData::read(der).is_some_and(|signed| {
        let mut all = algorithms.all.iter();
        all.any(|algorithm| algorithm.signature_alg_id().as_ref() == signed.algorithm)
    })
}

/// Returns the DER-encoded public key of a certificate.
pub(super) fn key<'a>(certificate: &'a CertificateDer<'_>) -> Result<&'a [u8], Error> {
    let read = X509Certificate::from_der(certificate);
    let (_, read) = read.map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
    Ok(read.tbs_certificate.subject_pki.raw)
}

/// Verifies a TLS 1.2 handshake signature against a certificate. TLS 1.2 signature schemes do not specify the curve.
pub(super) fn check_message(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    scheme: SignatureScheme,
    signature: &[u8],
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    let mapped = algorithms.mapping.iter().find(|(known, _)| *known == scheme);
    let (_, candidates) = mapped.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let unreadable = Error::InvalidCertificate(CertificateError::BadEncoding);
    let key = EncodedPublicKey::read(key(certificate)?).ok_or(unreadable)?;
    let fitting = candidates.iter().find(|algorithm| key.fits(**algorithm));
    let checked = fitting.map(|algorithm| algorithm.verify_signature(key.bits, message, signature));
    match checked {
        Some(Ok(())) => Ok(()),
        _ => Err(Error::InvalidCertificate(CertificateError::BadSignature)),
    }
}

/// Returns true if a private key matches a certificate, by creating and verifying a test signature.
pub(super) fn belongs(
    key: &dyn SigningKey,
    certificate: &CertificateDer<'_>,
    provider: &CryptoProvider,
) -> bool {
    const MESSAGE: &[u8] = b"does this key belong to this certificate?";
    let algorithms = provider.signature_verification_algorithms;
    let signer = key.choose_scheme(&algorithms.supported_schemes());
    signer.is_some_and(|signer| {
        let signature = signer.sign(MESSAGE).unwrap_or_default();
        check_message(MESSAGE, certificate, signer.scheme(), &signature, algorithms).is_ok()
    })
}

/// A raw DER element and the remaining input, which x509-parser does not expose. Use only on data that it has accepted.
struct DerElement<'a> {
    all: &'a [u8],
    contents: &'a [u8],
    rest: &'a [u8],
}

impl<'a> DerElement<'a> {
    fn first(der: &'a [u8]) -> Option<Self> {
        let first = usize::from(*der.get(1)?);
        let (header, length) = if first < 0x80 {
            (2, first)
        } else {
            let digits = der.get(2..2 + (first & 0x7f))?;
            let length = digits.iter().try_fold(0usize, |length, digit| {
                length.checked_mul(256)?.checked_add(usize::from(*digit))
            })?;
            (2 + digits.len(), length)
        };
        let (all, rest) = der.split_at_checked(header.checked_add(length)?)?;
        let contents = &all[header..];
        Some(Self { all, contents, rest })
    }

    /// Returns the contents of a BIT STRING that has no unused bits.
    fn bits(&self) -> Option<&'a [u8]> {
        self.contents.strip_prefix(&[0])
    }
}
