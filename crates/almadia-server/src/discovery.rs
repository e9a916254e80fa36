//! Discovers the initial cluster members through DNS SRV records (`--discovery-srv`).
//!
//! SRV records lack member names, but bootstrap needs the same name list everywhere. The peer protocol therefore uses
//! `HOST:PORT`, and each member publishes its `--name` after startup. Existing cluster members skip discovery.

mod dns;
#[cfg(test)]
mod tests;

use crate::config::{CheckedConfig, ConfigError, ServerConfig};
use crate::first_start;
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_net::url::Url;
use dns::Resolver;
use std::net::{SocketAddr, ToSocketAddrs};
use tracing::{info, warn};

/// The settings for discovering the initial members through DNS SRV records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SrvDiscovery {
    /// `--discovery-srv`.
    pub domain: String,
    /// `--discovery-srv-name`: appended to the service name after a dash.
    pub service_suffix: Option<String>,
    /// `--discovery-srv-resolver`; `None` for the name servers in `/etc/resolv.conf`.
    pub resolver: Option<SocketAddr>,
}

/// An error from DNS discovery.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// No name server gave a usable response.
    #[error("--discovery-srv: cannot look up {name}: {reason}")]
    Lookup {
        /// The name that was looked up.
        name: String,
        /// The error from the last name server.
        reason: String,
    },
    /// No SRV records exist for the queried names.
    #[error("--discovery-srv: found no SRV records for {0}; check the domain and its DNS records")]
    NoRecords(String),
    /// The records do not contain this member exactly once.
    #[error(
        "--discovery-srv: {count} of the SRV records ({found}) match --initial-advertise-peer-urls {advertised}; exactly one record must have the same scheme, port and address"
    )]
    OwnRecord {
        /// The number of matching records.
        count: usize,
        /// All records, as URLs.
        found: String,
        /// This member's peer URLs.
        advertised: String,
    },
    /// A target is outside the domain. With public CAs, a forged record could point to any host with a certificate.
    #[error(
        "--discovery-srv: the SRV target {0} is outside the domain; set --peer-trusted-ca-file to allow such targets"
    )]
    OutsideDomain(String),
    /// The records do not form a valid member list.
    #[error("--discovery-srv: the SRV records are not valid as --initial-cluster: {0}")]
    List(#[from] ConfigError),
}

impl SrvDiscovery {
    /// Replaces the configured member list with the one from DNS. This call blocks.
    ///
    /// # Errors
    /// [`DiscoveryError`]. As in etcd, the process should then exit and be restarted by its supervisor.
    pub fn apply(&self, checked: &mut CheckedConfig) -> Result<(), DiscoveryError> {
        let config = &mut checked.config;
        let published_name = config.name.clone();
        if let Some(identity) = first_start::identity(config) {
            // The member logs its published name as the survivor's, and compares the one in its identity.
            let survivor = |name: &str| format!("{name}@{}", identity.cluster).parse().ok();
            let from = &mut checked.force_new_cluster.from;
            if from.is_some() && *from == survivor(&published_name) {
                *from = survivor(&identity.name);
            }
            let first_members = identity.initial.into_iter().map(|member| InitialPeer {
                name: member.name,
                peer_urls: member.peer_urls,
            });
            config.initial_cluster = first_members.collect();
            config.name = identity.name;
            config.initial_cluster = first_start::corrected_list(config);
        } else {
            let urls = self.look_up()?;
            self.check_domain(&urls, config)?;
            let own = own_record(&urls, &config.advertise_peer_urls)?;
            let mut discovered = ServerConfig {
                name: peer_of(own).name,
                initial_cluster: urls.iter().filter(|url| *url != own).map(peer_of).collect(),
                ..config.clone()
            };
            let mut own = peer_of(own);
            if config.initial_state == InitialState::Existing {
                // `member add` may have named this member by its record, or by its own URL for the same address.
                let advertised = config
                    .advertise_peer_urls
                    .iter()
                    .filter_map(|text| Url::parse(text).ok());
                own.peer_urls.extend(advertised.map(|url| url.to_string()));
                own.peer_urls.sort();
                own.peer_urls.dedup();
            } else {
                discovered.advertise_peer_urls.clone_from(&own.peer_urls);
            }
            discovered.initial_cluster.push(own);
            discovered
                .initial_cluster
                .sort_by(|left, right| left.name.cmp(&right.name));
            *config = discovered.check()?.config;
            info!(
                members = joined(&urls),
                "discovered the initial cluster members from DNS SRV records"
            );
        }
        checked.published_name = Some(published_name);
        Ok(())
    }

    /// Returns the distinct peer URLs from the TLS and plaintext SRV records.
    fn look_up(&self) -> Result<Vec<Url>, DiscoveryError> {
        let resolver = self.resolver.map_or_else(Resolver::of_system, Resolver::at);
        let suffix = self
            .service_suffix
            .as_ref()
            .map_or_else(String::new, |suffix| format!("-{suffix}"));
        let services = [("etcd-server-ssl", true), ("etcd-server", false)]
            .map(|(service, is_tls)| (format!("_{service}{suffix}._tcp.{}", self.domain), is_tls));
        let (mut urls, mut failure) = (Vec::new(), None);
        for (name, is_tls) in services.clone() {
            match resolver.look_up_srv(&name) {
                Ok(targets) => {
                    urls.extend(targets.into_iter().map(|(host, port)| Url { is_tls, host, port }))
                }
                Err(reason) => failure = Some(DiscoveryError::Lookup { name, reason }),
            }
        }
        if urls.is_empty() {
            let names = services.map(|(name, _)| name).join(" or ");
            return Err(failure.unwrap_or(DiscoveryError::NoRecords(names)));
        }
        // A server without an upstream refuses the names that it does not have.
        if let Some(error) = failure {
            warn!(%error, "failed to look up one of the two SRV service names; using the records of the other");
        }
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    fn check_domain(&self, urls: &[Url], config: &ServerConfig) -> Result<(), DiscoveryError> {
        let peer_tls = &config.tls.peer;
        if peer_tls.trusted_ca.is_some() || peer_tls.is_automatic {
            return Ok(());
        }
        let suffix = format!(".{}", self.domain.trim_end_matches('.').to_ascii_lowercase());
        let is_outside = |url: &&Url| url.is_tls && !format!(".{}", url.host).ends_with(&suffix);
        match urls.iter().find(is_outside) {
            Some(url) => Err(DiscoveryError::OutsideDomain(url.to_string())),
            None => Ok(()),
        }
    }
}

/// Finds this member's record by advertised URL, falling back to a comparison of resolved addresses.
fn own_record<'a>(urls: &'a [Url], advertised: &[String]) -> Result<&'a Url, DiscoveryError> {
    let own: Vec<Url> = advertised
        .iter()
        .filter_map(|text| Url::parse(text).ok())
        .collect();
    let matching = |is_same_host: &dyn Fn(&Url, &Url) -> bool| -> Vec<&'a Url> {
        let is_same =
            |url: &Url, own: &Url| (url.is_tls, url.port) == (own.is_tls, own.port) && is_same_host(url, own);
        urls.iter()
            .filter(|url| own.iter().any(|own| is_same(url, own)))
            .collect()
    };
    let addresses = |url: &Url| -> Vec<SocketAddr> {
        (url.host.as_str(), url.port)
            .to_socket_addrs()
            .into_iter()
            .flatten()
            .collect()
    };
    let mut found = matching(&|url, own| url.host.eq_ignore_ascii_case(own.host.trim_end_matches('.')));
    if found.is_empty() {
        found = matching(&|url, own| {
            let own = addresses(own);
            addresses(url).iter().any(|address| own.contains(address))
        });
    }
    match found[..] {
        [url] => Ok(url),
        _ => Err(DiscoveryError::OwnRecord {
            count: found.len(),
            found: joined(urls),
            advertised: advertised.join(","),
        }),
    }
}

fn peer_of(url: &Url) -> InitialPeer {
    InitialPeer {
        name: format!("{}:{}", url.host, url.port),
        peer_urls: vec![url.to_string()],
    }
}

fn joined(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}
