//! Verifies a peer's source address against the subject alternative names (SANs) of its certificate.
//!
//! As in etcd, a certificate without SANs is accepted from any address. Otherwise the source address must match one of
//! its IP addresses or DNS names.

use super::certificate::CertificateInfo;
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Timeout of a forward or reverse DNS lookup.
const LOOK_UP_MAX: Duration = Duration::from_secs(2);

/// Maximum number of certificate names to resolve. A member's certificate has fewer.
const NAMES_MAX: usize = 32;

/// Checks the peer's address against its certificate. The error describes the mismatch.
pub(super) async fn check(
    certificate: &CertificateInfo,
    address: IpAddr,
    peer_hosts: &[String],
) -> Result<(), String> {
    let address = address.to_canonical();
    let (names, addresses) = (&certificate.dns_names, &certificate.addresses);
    if names.is_empty() && addresses.is_empty() || addresses.contains(&address) {
        return Ok(());
    }
    for name in candidates(names, peer_hosts) {
        let found = timeout(LOOK_UP_MAX, lookup_host((name.as_str(), 0))).await;
        if let Ok(Ok(mut found)) = found
            && found.any(|found| found.ip().to_canonical() == address)
        {
            return Ok(());
        }
    }
    if let Some(host) = host_of(address).await
        && names.iter().any(|name| is_name_of(name, &host))
    {
        return Ok(());
    }
    let shown: Vec<String> = addresses
        .iter()
        .map(IpAddr::to_string)
        .chain(names.iter().cloned())
        .collect();
    Err(format!(
        "the peer connects from {address}, which does not match its certificate ({}); add the address to the \
         certificate, or set --peer-skip-client-san-verification",
        shown.join(", ")
    ))
}

/// Returns the names to resolve. Wildcards expand to the matching peer hosts, because a pod has one name per Service
/// and a reverse lookup returns only one of them.
fn candidates<'a>(names: &'a [String], peer_hosts: &'a [String]) -> Vec<&'a String> {
    let (wildcards, exact): (Vec<_>, Vec<_>) = names.iter().partition(|name| name.starts_with("*."));
    let covered = peer_hosts
        .iter()
        .filter(|host| wildcards.iter().any(|name| is_name_of(name, host)));
    covered.chain(exact.into_iter().take(NAMES_MAX)).collect()
}

/// Performs a reverse DNS lookup.
async fn host_of(address: IpAddr) -> Option<String> {
    let asked = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address).ok());
    timeout(LOOK_UP_MAX, asked).await.ok()?.ok()?
}

/// Matches a host against a certificate name. As in etcd, a wildcard matches any number of labels here.
fn is_name_of(name: &str, host: &str) -> bool {
    let (name, host) = (
        name.to_ascii_lowercase(),
        host.trim_end_matches('.').to_ascii_lowercase(),
    );
    match name.strip_prefix('*') {
        Some(end) if end.starts_with('.') => host.len() > end.len() && host.ends_with(end),
        _ => name == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(names: &[&str], addresses: &[&str]) -> CertificateInfo {
        CertificateInfo {
            subject: String::new(),
            common_name: None,
            issuer: String::new(),
            serial: String::new(),
            not_before: 0,
            not_after: 0,
            dns_names: names.iter().map(|name| (*name).to_owned()).collect(),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            is_authority: false,
            usages: Vec::new(),
        }
    }

    async fn check(certificate: &CertificateInfo, address: IpAddr) -> Result<(), String> {
        super::check(certificate, address, &[]).await
    }

    #[test]
    fn wildcard_expands_to_matching_peer_hosts() {
        let names = ["store", "*.peers.svc"].map(str::to_owned);
        let peers = ["a-0.peers.svc", "a-1.elsewhere.svc"].map(str::to_owned);
        assert_eq!(candidates(&names, &peers), ["a-0.peers.svc", "store"]);
    }

    /// Only names of the local machine are resolved.
    #[tokio::test]
    async fn peer_address_must_match_certificate() {
        let here: IpAddr = "127.0.0.1".parse().unwrap();
        let elsewhere: IpAddr = "192.0.2.9".parse().unwrap();
        assert_eq!(check(&facts(&[], &[]), elsewhere).await, Ok(()));
        assert_eq!(check(&facts(&[], &["127.0.0.1"]), here).await, Ok(()));
        assert_eq!(
            check(&facts(&[], &["127.0.0.1"]), "::ffff:127.0.0.1".parse().unwrap()).await,
            Ok(())
        );
        assert_eq!(check(&facts(&["localhost"], &["10.0.0.1"]), here).await, Ok(()));
        let refused = check(&facts(&[], &["127.0.0.1"]), elsewhere).await.unwrap_err();
        assert!(
            refused.contains("192.0.2.9") && refused.contains("127.0.0.1"),
            "{refused}"
        );
        assert!(check(&facts(&["localhost"], &[]), elsewhere).await.is_err());
    }

    #[test]
    fn wildcard_matches_leading_labels() {
        assert!(is_name_of("*.etcd.ns.svc", "a-0.etcd.ns.svc"));
        assert!(is_name_of("*.etcd.ns.svc", "A-0.etcd.ns.svc."));
        assert!(!is_name_of("*.etcd.ns.svc", "etcd.ns.svc"));
        assert!(!is_name_of("*.etcd.ns.svc", "xetcd.ns.svc"));
        assert!(is_name_of("a", "A"));
        assert!(!is_name_of("a", "b"));
    }
}
