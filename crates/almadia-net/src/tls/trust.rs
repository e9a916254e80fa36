//! Builds the local TLS identity and the verifiers for remote certificates.

use super::TlsError;
use super::certificate::CertificateInfo;
use super::chain::{self, TlsRole, TrustStore};
use super::pem::{ConfiguredFile, FileError};
use super::revocation::Revocations;
use super::settings::TlsFiles;
use super::signature;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

/// Parses a certificate and its private key, and checks that they match.
pub(super) fn identity(
    certificate: (&ConfiguredFile, &[u8]),
    key: (&ConfiguredFile, &[u8]),
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, FileError> {
    let chain = certificate.0.certificates(certificate.1)?;
    let read_key = key.0.key(key.1)?;
    let loaded = provider.key_provider.load_private_key(read_key).map_err(|_| {
        key.0.error(
            "unsupported private key; use RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519",
        )
    })?;
    if !signature::belongs(loaded.as_ref(), &chain[0], provider) {
        return Err(key.0.error(format!(
            "the private key does not match the first certificate in {}",
            certificate.0.path.display()
        )));
    }
    Ok(Arc::new(CertifiedKey::new(chain, loaded)))
}

/// Builds the trust store from an optional CA bundle and revocation list. The verifiers reject expired CAs.
pub(super) fn authorities(
    bundle: Option<(&ConfiguredFile, &[u8])>,
    revoked: Option<(&ConfiguredFile, &[u8])>,
    provider: &CryptoProvider,
) -> Result<Arc<TrustStore>, FileError> {
    let algorithms = provider.signature_verification_algorithms;
    let trusted = bundle
        .map(|(named, bytes)| named.authorities(bytes))
        .transpose()?;
    let revoked = revoked.map(|(named, bytes)| Revocations::read(named, bytes, algorithms));
    let revoked = revoked.transpose()?.unwrap_or_default();
    Ok(Arc::new(TrustStore::new(
        trusted.unwrap_or_default(),
        revoked,
        algorithms,
    )))
}

/// Returns the certificate verifier for inbound connections.
pub(super) fn client_verifier(
    authorities: Arc<TrustStore>,
    rules: AllowedNames,
) -> Arc<dyn ClientCertVerifier> {
    let subjects = authorities.subjects();
    Arc::new(InboundCertVerifier {
        authorities,
        subjects,
        rules,
    })
}

/// Returns the certificate verifier for outbound connections.
pub(super) fn server_verifier(
    authorities: Arc<TrustStore>,
    rules: AllowedNames,
) -> Arc<dyn ServerCertVerifier> {
    Arc::new(OutboundCertVerifier { authorities, rules })
}

/// Name restrictions that a certificate must satisfy in addition to chain validation.
#[derive(Clone, Debug, Default)]
pub(super) struct AllowedNames {
    names: Vec<String>,
    hosts: Vec<ServerName<'static>>,
}

impl AllowedNames {
    pub(super) fn of(files: &TlsFiles) -> Result<Self, TlsError> {
        let host = |host: &String| {
            ServerName::try_from(host.clone()).map_err(|_| {
                TlsError::Settings(format!(
                    "{} {host}: not a valid host name or IP address",
                    files.flag("cert-allowed-hostname")
                ))
            })
        };
        Ok(Self {
            names: files.allowed_names.clone(),
            hosts: files.allowed_hosts.iter().map(host).collect::<Result<_, _>>()?,
        })
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let refused = || Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);
        if !self.names.is_empty() {
            let facts = CertificateInfo::read(certificate)
                .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
            let is_allowed = |name: &String| self.names.contains(name);
            if !facts.common_name.as_ref().is_some_and(is_allowed) {
                return Err(refused());
            }
        }
        let is_for = |host: &ServerName<'_>| chain::verify_host(certificate, host).is_ok();
        if !self.hosts.is_empty() && !self.hosts.iter().any(is_for) {
            return Err(refused());
        }
        Ok(())
    }
}

/// Checks that the remote side holds the private key of its certificate.
fn owns(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: WebPkiSupportedAlgorithms,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    if is_tls13 {
        let key = signature::key(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(key);
        return verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms);
    }
    signature::check_message(
        message,
        certificate,
        signed.scheme,
        signed.signature(),
        algorithms,
    )?;
    Ok(HandshakeSignatureValid::assertion())
}

#[derive(Debug)]
struct InboundCertVerifier {
    authorities: Arc<TrustStore>,
    subjects: Vec<DistinguishedName>,
    rules: AllowedNames,
}

impl ClientCertVerifier for InboundCertVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities
            .verify(certificate, intermediates, TlsRole::Client, now)?;
        self.rules.check(certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.authorities.algorithms(), false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.authorities.algorithms(), true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.algorithms().supported_schemes()
    }
}

#[derive(Debug)]
struct OutboundCertVerifier {
    authorities: Arc<TrustStore>,
    rules: AllowedNames,
}

impl ServerCertVerifier for OutboundCertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.authorities
            .verify(certificate, intermediates, TlsRole::Server, now)?;
        chain::verify_host(certificate, name)?;
        self.rules.check(certificate)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.authorities.algorithms(), false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.authorities.algorithms(), true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.algorithms().supported_schemes()
    }
}

/// Accepts any certificate and verifies only key possession. Used for `--insecure-skip-tls-verify` and peer auto-TLS.
#[derive(Debug)]
pub(super) struct NoVerifier(pub(super) WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.0, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        owns(message, certificate, signed, self.0, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
