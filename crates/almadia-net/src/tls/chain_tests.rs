//! Compares certificate verification results with those of Go's crypto/x509.
//!
//! `scripts/certificates/main.go` generates the test certificates.

use super::chain::{TlsRole, TrustStore, verify_host};
use super::revocation::Revocations;
use super::settings::TlsSettings;
use super::suites;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

const CERTIFICATES: &str = include_str!("certificates.txt");

/// The verification time that Go used: 2030-01-01.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_893_456_000));

fn certificates() -> BTreeMap<&'static str, CertificateDer<'static>> {
    let names = CERTIFICATES
        .lines()
        .filter_map(|line| line.strip_prefix("certificate "));
    let parts = almadia_pem::read(CERTIFICATES.as_bytes()).unwrap();
    names
        .zip(parts.into_iter().map(|part| part.bytes.into()))
        .collect()
}

fn verdict(
    trusted: Vec<CertificateDer<'static>>,
    shown: &[CertificateDer<'_>],
    host: &str,
) -> Result<(), Error> {
    let algorithms = suites::provider(&TlsSettings::default()).signature_verification_algorithms;
    let authorities = TrustStore::new(trusted, Revocations::default(), algorithms);
    if host == "-" {
        return authorities.verify(&shown[0], &shown[1..], TlsRole::Client, NOW);
    }
    authorities.verify(&shown[0], &shown[1..], TlsRole::Server, NOW)?;
    verify_host(&shown[0], &ServerName::try_from(host).unwrap())
}

/// Certificates that etcd accepts are accepted, and those that it rejects are rejected.
#[test]
fn verification_matches_go() {
    let certificates = certificates();
    let find = |names: &str| -> Vec<_> {
        let names = names.split_whitespace();
        names.map(|name| certificates[name].clone()).collect()
    };
    let (mut cases, mut wrong) = (0, Vec::new());
    for line in CERTIFICATES.lines().filter(|line| line.starts_with("case | ")) {
        let [_, trusted, shown, host, wanted] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        cases += 1;
        let found = verdict(find(trusted), &find(shown), host);
        if found.is_ok() != (wanted == "good") {
            wrong.push(format!("{line}: {found:?}"));
        }
    }
    assert!(cases > 150, "{cases}");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Every modified certificate is rejected with bounded work.
#[test]
fn modified_certificates_are_rejected() {
    let certificates = certificates();
    let (root, leaf) = (&certificates["root"], &certificates["leaf"]);
    for at in 0..leaf.len() {
        let mut changed = leaf.to_vec();
        changed[at] ^= 1;
        let found = verdict(vec![root.clone()], &[changed.into()], "-");
        assert!(found.is_err(), "byte {at}");
    }
}
