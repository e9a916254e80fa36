//! Loads JWT keys from PEM, and signs and verifies messages.
//!
//! All cryptography is delegated to a library.

use super::jwt::JwtError;
use almadia_pem::Label;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, ParsedPublicKey, RsaEncoding,
    RsaKeyPair, VerificationAlgorithm,
};
use aws_lc_rs::{error, hmac};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// The algorithm of a signing method.
#[derive(Clone, Copy)]
enum SigningScheme {
    Hmac(&'static hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed25519,
}

/// The supported signing methods, as in etcd.
static METHODS: [(&str, SigningScheme); 13] = [
    ("HS256", SigningScheme::Hmac(&hmac::HMAC_SHA256)),
    ("HS384", SigningScheme::Hmac(&hmac::HMAC_SHA384)),
    ("HS512", SigningScheme::Hmac(&hmac::HMAC_SHA512)),
    (
        "RS256",
        SigningScheme::Rsa(
            &signature::RSA_PKCS1_SHA256,
            &signature::RSA_PKCS1_2048_8192_SHA256,
        ),
    ),
    (
        "RS384",
        SigningScheme::Rsa(
            &signature::RSA_PKCS1_SHA384,
            &signature::RSA_PKCS1_2048_8192_SHA384,
        ),
    ),
    (
        "RS512",
        SigningScheme::Rsa(
            &signature::RSA_PKCS1_SHA512,
            &signature::RSA_PKCS1_2048_8192_SHA512,
        ),
    ),
    (
        "PS256",
        SigningScheme::Rsa(&signature::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256),
    ),
    (
        "PS384",
        SigningScheme::Rsa(&signature::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384),
    ),
    (
        "PS512",
        SigningScheme::Rsa(&signature::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512),
    ),
    (
        "ES256",
        SigningScheme::Ecdsa(
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            &signature::ECDSA_P256_SHA256_FIXED,
        ),
    ),
    (
        "ES384",
        SigningScheme::Ecdsa(
            &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
            &signature::ECDSA_P384_SHA384_FIXED,
        ),
    ),
    (
        "ES512",
        SigningScheme::Ecdsa(
            &signature::ECDSA_P521_SHA512_FIXED_SIGNING,
            &signature::ECDSA_P521_SHA512_FIXED,
        ),
    ),
    ("EdDSA", SigningScheme::Ed25519),
];

/// The signing key, which is absent in verify-only mode.
enum JwtSigningKey {
    // Boxed: it is many times as large as the others.
    Hmac(Box<hmac::Key>),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// The verifying key, where it differs from the signing key.
enum JwtVerifyingKey {
    Same,
    Other(ParsedPublicKey),
}

/// The signing and verification keys for one signing method.
pub(super) struct JwtKeys {
    method: &'static str,
    private: Option<JwtSigningKey>,
    public: JwtVerifyingKey,
}

impl JwtKeys {
    /// Parses the keys for a method and verifies that they match.
    pub(super) fn new(method: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Self, JwtError> {
        let method = METHODS.iter().find(|(name, _)| *name == method);
        let (method, scheme) = *method.ok_or(JwtError::Method)?;
        let private = private.filter(|key| !key.is_empty());
        let public = public.filter(|key| !key.is_empty());
        let checks: &'static dyn VerificationAlgorithm = match scheme {
            SigningScheme::Hmac(algorithm) => {
                let secret = private.ok_or(JwtError::MissingKey)?;
                let key = hmac::Key::new(*algorithm, secret);
                return Ok(Self {
                    method,
                    private: Some(JwtSigningKey::Hmac(Box::new(key))),
                    public: JwtVerifyingKey::Same,
                });
            }
            SigningScheme::Rsa(_, checks) | SigningScheme::Ecdsa(_, checks) => checks,
            SigningScheme::Ed25519 => &signature::ED25519,
        };
        let private = private.map(|pem| read_private(scheme, pem)).transpose()?;
        let public = match (public, &private) {
            (Some(pem), _) => read_public(scheme, checks, pem)?,
            (None, Some(private)) => {
                ParsedPublicKey::new(checks, private.public()).map_err(|_| JwtError::Key("priv-key"))?
            }
            (None, None) => return Err(JwtError::MissingKey),
        };
        let keys = Self {
            method,
            private,
            public: JwtVerifyingKey::Other(public),
        };
        match keys.sign(b"") {
            Some(signature) if !keys.verify(b"", &signature) => Err(JwtError::Mismatch),
            _ => Ok(keys),
        }
    }

    pub(super) fn method(&self) -> &'static str {
        self.method
    }

    pub(super) fn can_sign(&self) -> bool {
        self.private.is_some()
    }

    /// Signs a message; `None` with only a public key.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let signed = self.private.as_ref()?.sign(message);
        // The keys were validated, so only the system RNG can fail.
        signed.ok()
    }

    /// Returns whether the signature is valid for the message.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        let verified = match (&self.public, &self.private) {
            (JwtVerifyingKey::Other(key), _) => key.verify_sig(message, signature),
            (JwtVerifyingKey::Same, Some(JwtSigningKey::Hmac(key))) => hmac::verify(key, message, signature),
            (JwtVerifyingKey::Same, _) => Err(error::Unspecified),
        };
        verified.is_ok()
    }
}

impl JwtSigningKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, error::Unspecified> {
        Ok(match self {
            Self::Hmac(key) => hmac::sign(key, message).as_ref().to_vec(),
            Self::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*encoding, &SystemRandom::new(), message, &mut signature)?;
                signature
            }
            Self::Ecdsa(key) => key.sign(&SystemRandom::new(), message)?.as_ref().to_vec(),
            Self::Ed25519(key) => key.sign(message).as_ref().to_vec(),
        })
    }

    /// Returns the bytes of the corresponding public key.
    fn public(&self) -> Vec<u8> {
        match self {
            Self::Hmac(_) => Vec::new(),
            Self::Rsa(key, _) => key.public_key().as_ref().to_vec(),
            Self::Ecdsa(key) => key.public_key().as_ref().to_vec(),
            Self::Ed25519(key) => key.public_key().as_ref().to_vec(),
        }
    }
}

/// Returns the first private key in a file that suits the scheme, based on its contents rather than its PEM label.
fn read_private(scheme: SigningScheme, file: &[u8]) -> Result<JwtSigningKey, JwtError> {
    let parts = almadia_pem::read(file).unwrap_or_default();
    let mut keys = parts.iter().filter_map(|part| private_of(scheme, &part.bytes));
    keys.next().ok_or(JwtError::Key("priv-key"))
}

fn private_of(scheme: SigningScheme, key: &[u8]) -> Option<JwtSigningKey> {
    match scheme {
        SigningScheme::Hmac(_) => None,
        SigningScheme::Rsa(encoding, _) => {
            let read = RsaKeyPair::from_pkcs8(key).or_else(|_| RsaKeyPair::from_der(key));
            read.ok().map(|key| JwtSigningKey::Rsa(key, encoding))
        }
        SigningScheme::Ecdsa(algorithm, _) => {
            let read = EcdsaKeyPair::from_pkcs8(algorithm, key);
            let read = read.or_else(|_| EcdsaKeyPair::from_private_key_der(algorithm, key));
            read.ok().map(JwtSigningKey::Ecdsa)
        }
        SigningScheme::Ed25519 => Ed25519KeyPair::from_pkcs8(key).ok().map(JwtSigningKey::Ed25519),
    }
}

/// Returns the first verification key for the scheme, taken from a public key, a certificate or a private key.
fn read_public(
    scheme: SigningScheme,
    checks: &'static dyn VerificationAlgorithm,
    file: &[u8],
) -> Result<ParsedPublicKey, JwtError> {
    let parts = almadia_pem::read(file).unwrap_or_default();
    let mut keys = parts.iter().filter_map(|part| {
        let key = match part.label {
            Label::Certificate | Label::TrustedCertificate => {
                let (_, certificate) = X509Certificate::from_der(&part.bytes).ok()?;
                certificate.public_key().raw.to_vec()
            }
            Label::PublicKey | Label::RsaPublicKey => part.bytes.clone(),
            _ => private_of(scheme, &part.bytes)?.public(),
        };
        ParsedPublicKey::new(checks, key).ok()
    });
    keys.next().ok_or(JwtError::Key("pub-key"))
}
