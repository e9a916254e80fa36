//! Verifies a peer's source address against the subject alternative names (SANs) of its certificate.
//!
//! As in etcd, a certificate without SANs is accepted from any address. Otherwise the source address must match one of
//! its IP addresses or DNS names. A match by name is remembered, so that a peer can connect again while DNS is down.

use super::certificate::CertificateInfo;
use crate::dns::{self, FRESH_ANSWER_WAIT};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of a forward or reverse DNS lookup.
const LOOK_UP_MAX: Duration = Duration::from_secs(2);

/// Maximum number of certificate names to resolve. A member's certificate has fewer.
const NAMES_MAX: usize = 32;

/// Maximum number of remembered matches. The least recently used is dropped.
const MATCHES_MAX: usize = 256;

/// Checks source addresses, and remembers the host names that DNS has confirmed for them.
#[derive(Debug, Default)]
pub(super) struct OriginCheck(Mutex<VecDeque<(IpAddr, String)>>);

trait NameService {
    /// Returns `None` if the lookup fails.
    async fn resolves_to(&self, host: &str, address: IpAddr) -> Option<bool>;

    /// Performs a reverse lookup.
    async fn host_of(&self, address: IpAddr) -> Option<String>;
}

struct SystemNames;

impl NameService for SystemNames {
    async fn resolves_to(&self, host: &str, address: IpAddr) -> Option<bool> {
        let found = timeout(LOOK_UP_MAX, dns::lookup(host, 0)).await.ok()?.ok()?;
        Some(found.iter().any(|found| found.ip().to_canonical() == address))
    }

    async fn host_of(&self, address: IpAddr) -> Option<String> {
        let asked = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address).ok());
        timeout(LOOK_UP_MAX, asked).await.ok()?.ok()?
    }
}

impl OriginCheck {
    /// Checks the peer's address against its certificate. The error describes the mismatch.
    pub(super) async fn check(
        &self,
        certificate: &CertificateInfo,
        address: IpAddr,
        peer_hosts: &[String],
    ) -> Result<(), String> {
        self.check_with(&SystemNames, certificate, address.to_canonical(), peer_hosts)
            .await
    }

    async fn check_with(
        &self,
        dns: &impl NameService,
        certificate: &CertificateInfo,
        address: IpAddr,
        peer_hosts: &[String],
    ) -> Result<(), String> {
        let (names, addresses) = (&certificate.dns_names, &certificate.addresses);
        if names.is_empty() && addresses.is_empty() || addresses.contains(&address) {
            return Ok(());
        }
        let is_covered = |host: &String| names.iter().any(|name| is_name_of(name, host));
        let earlier = self
            .matches()
            .iter()
            .find(|known| known.0 == address && is_covered(&known.1))
            .cloned();
        if let Some(earlier) = earlier {
            if timeout(FRESH_ANSWER_WAIT, dns.resolves_to(&earlier.1, address)).await != Ok(Some(false)) {
                self.remember(earlier);
                return Ok(());
            }
            self.matches().retain(|known| *known != earlier);
        }
        let mut unresolved = Vec::new();
        for name in candidates(names, peer_hosts) {
            match dns.resolves_to(name, address).await {
                Some(true) => {
                    self.remember((address, name.clone()));
                    return Ok(());
                }
                Some(false) => {}
                None => unresolved.push(name.as_str()),
            }
        }
        let host = dns.host_of(address).await.filter(is_covered);
        self.remember((
            address,
            host.ok_or_else(|| mismatch(certificate, address, &unresolved))?,
        ));
        Ok(())
    }

    fn remember(&self, found: (IpAddr, String)) {
        let mut matches = self.matches();
        matches.retain(|known| *known != found);
        matches.push_front(found);
        matches.truncate(MATCHES_MAX);
    }

    fn matches(&self) -> MutexGuard<'_, VecDeque<(IpAddr, String)>> {
        self.0.lock().expect("no panic while the matches are locked")
    }
}

fn mismatch(certificate: &CertificateInfo, address: IpAddr, unresolved: &[&str]) -> String {
    let addresses = certificate.addresses.iter().map(IpAddr::to_string);
    let shown: Vec<String> = addresses.chain(certificate.dns_names.iter().cloned()).collect();
    let dns = match unresolved {
        [] => String::new(),
        names => format!("DNS lookup of {} failed; check DNS, ", names.join(", ")),
    };
    format!(
        "the peer connects from {address}, which does not match its certificate ({}); {dns}add the address to the \
         certificate, or set --peer-skip-client-san-verification",
        shown.join(", ")
    )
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
        OriginCheck::default().check(certificate, address, &[]).await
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

    /// Resolves every name to one address, fails if that is `None`, or hangs if it is unspecified.
    impl NameService for Option<IpAddr> {
        async fn resolves_to(&self, _: &str, address: IpAddr) -> Option<bool> {
            if self.is_some_and(|found| found.is_unspecified()) {
                std::future::pending::<()>().await;
            }
            self.map(|found| found == address)
        }

        async fn host_of(&self, _: IpAddr) -> Option<String> {
            None
        }
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_match_holds_until_dns_contradicts_it() {
        let [old, new, hangs] = [[192, 0, 2, 1], [192, 0, 2, 2], [0; 4]].map(IpAddr::from);
        let origins = OriginCheck::default();
        for (dns, name, source, expected) in [
            (None, "a", old, "DNS lookup of a failed"),
            (Some(old), "a", old, "accepted"),
            (None, "a", old, "accepted"),
            (Some(hangs), "a", old, "accepted"),
            (None, "b", old, "DNS lookup of b failed"),
            (None, "a", new, "DNS lookup of a failed"),
            (Some(new), "a", old, "does not match"),
            (None, "a", old, "DNS lookup of a failed"),
        ] {
            let checked = origins.check_with(&dns, &facts(&[name], &[]), source, &[]).await;
            let outcome = checked.err().unwrap_or("accepted".to_owned());
            assert!(outcome.contains(expected), "{dns:?} {name} {source}: {outcome}");
        }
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
