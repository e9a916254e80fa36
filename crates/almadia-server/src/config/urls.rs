//! Parses a member's own URLs once, and checks them against its certificates.
//!
//! The parsed URLs are used for listeners, certificates and warnings. Other members' URLs are stored in the log as
//! strings and parsed when dialed.

use super::{ConfigError, ServerConfig};
use almadia_net::tls::{CLIENT_CERTIFICATE_FLAGS, PEER_CERTIFICATE_FLAGS, TlsFiles, TlsSettings};
use almadia_net::url::{ConfiguredUrl, Url};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The parsed URLs from one command-line flag.
#[derive(Clone, Debug)]
pub(crate) struct FlagUrls {
    flag: &'static str,
    pub(crate) urls: Vec<ConfiguredUrl>,
}

/// A member's listen and advertise URLs.
#[derive(Clone, Debug)]
pub(crate) struct OwnUrls {
    pub(crate) listen_peer: FlagUrls,
    pub(crate) listen_client: FlagUrls,
    pub(crate) listen_http: FlagUrls,
    pub(crate) listen_metrics: FlagUrls,
    pub(crate) advertise_peer: FlagUrls,
    advertise_client: FlagUrls,
}

impl OwnUrls {
    pub(crate) fn parse(config: &ServerConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            listen_peer: FlagUrls::parse("listen-peer-urls", &config.listen_peer_urls)?,
            listen_client: FlagUrls::parse("listen-client-urls", &config.listen_client_urls)?,
            listen_http: FlagUrls::parse("listen-client-http-urls", &config.listen_client_http_urls)?,
            listen_metrics: FlagUrls::parse("listen-metrics-urls", &config.listen_metrics_urls)?,
            advertise_peer: FlagUrls::parse("initial-advertise-peer-urls", &config.advertise_peer_urls)?,
            advertise_client: FlagUrls::parse("advertise-client-urls", &config.advertise_client_urls)?,
        })
    }

    /// Checks that the required URL lists are not empty and that each TLS URL has a certificate.
    pub(super) fn check(&self, tls: &TlsSettings) -> Result<(), ConfigError> {
        self.listen_peer.check_not_empty()?;
        self.listen_client.check_not_empty()?;
        self.advertise_peer.check_not_empty()?;
        self.advertise_client.check_not_empty()?;
        tls.check().map_err(|error| ConfigError::Tls {
            reason: error.to_string(),
        })?;
        for listener in self.client_listeners() {
            listener.check_certificate(&tls.client, CLIENT_CERTIFICATE_FLAGS)?;
        }
        self.listen_peer
            .check_certificate(&tls.peer, PEER_CERTIFICATE_FLAGS)?;
        self.advertise_peer
            .check_certificate(&tls.peer, PEER_CERTIFICATE_FLAGS)
    }

    fn client_listeners(&self) -> [&FlagUrls; 3] {
        [&self.listen_client, &self.listen_http, &self.listen_metrics]
    }

    /// Whether any client listener uses TLS.
    pub(crate) fn has_tls_for_clients(&self) -> bool {
        let mut urls = self.client_listeners().into_iter().flat_map(|list| &list.urls);
        urls.any(ConfiguredUrl::is_tls)
    }

    /// Returns the host names for an auto-TLS client-facing certificate.
    pub(crate) fn client_hosts(&self) -> Vec<String> {
        let lists = self
            .client_listeners()
            .into_iter()
            .chain([&self.advertise_client]);
        hosts(lists.flat_map(|list| &list.urls))
    }

    /// Returns the host names for an auto-TLS peer certificate.
    pub(crate) fn peer_hosts(&self) -> Vec<String> {
        hosts(self.listen_peer.urls.iter().chain(&self.advertise_peer.urls))
    }

    /// Returns a one-line warning for each certificate that is configured but unused.
    pub(crate) fn tls_warnings(&self, tls: &TlsSettings) -> Vec<String> {
        let mut warnings = tls.warnings();
        for (FlagUrls { flag, urls }, files) in [
            (&self.listen_client, &tls.client),
            (&self.listen_peer, &tls.peer),
            (&self.advertise_peer, &tls.peer),
        ] {
            let plain = urls.iter().find(|url| !url.is_tls());
            if let Some(ConfiguredUrl { text, .. }) = plain.filter(|_| files.is_configured()) {
                warnings.push(format!(
                    "--{flag}: {text} is not https, so the TLS settings are ignored for this URL; use https:// to \
                     encrypt and authenticate its connections"
                ));
            }
        }
        warnings
    }

    /// Returns a warning for each flag that advertises an address unreachable from other machines. As in etcd, this is
    /// not an error, because such addresses work on a single machine.
    pub(crate) fn address_warnings(&self) -> Vec<String> {
        let is_useless = |url: &Url| url.is_wildcard() || url.port == 0;
        let warn = |FlagUrls { flag, urls }: &FlagUrls| {
            let url = &urls.iter().find(|url| url.net().is_some_and(is_useless))?.text;
            Some(format!(
                "--{flag}: {url} is not an address that other machines can connect to; advertise a reachable host and port"
            ))
        };
        let advertised = [&self.advertise_peer, &self.advertise_client];
        advertised.into_iter().filter_map(warn).collect()
    }

    /// Warns if the member listens only on loopback but advertises another address. etcd's defaults cause no warning.
    pub(super) fn loopback_warnings(&self) -> Vec<String> {
        let peers = loopback_warning(&self.listen_peer, &self.advertise_peer, "the other members");
        let clients = loopback_warning(
            &self.listen_client,
            &self.advertise_client,
            "clients on other machines",
        );
        peers.into_iter().chain(clients).collect()
    }
}

impl FlagUrls {
    pub(super) fn parse(flag: &'static str, texts: &[String]) -> Result<Self, ConfigError> {
        let urls = ConfiguredUrl::parse_all(texts, |url, reason| ConfigError::Url { flag, url, reason })?;
        Ok(Self { flag, urls })
    }

    pub(super) fn check_not_empty(&self) -> Result<(), ConfigError> {
        if self.urls.is_empty() {
            return Err(ConfigError::Missing { flag: self.flag });
        }
        Ok(())
    }

    /// Rejects TLS URLs if `files` has no certificate configured.
    pub(super) fn check_certificate(
        &self,
        files: &TlsFiles,
        missing: &'static str,
    ) -> Result<(), ConfigError> {
        match self.urls.iter().find(|url| url.is_tls()) {
            Some(url) if !files.is_configured() => Err(ConfigError::NoCertificate {
                flag: self.flag,
                url: url.text.clone(),
                missing,
            }),
            _ => Ok(()),
        }
    }

    /// Returns the original URL strings, separated by commas.
    pub(super) fn text(&self) -> String {
        let texts: Vec<&str> = self.urls.iter().map(|url| url.text.as_str()).collect();
        texts.join(",")
    }

    /// Returns whether both lists could refer to the same addresses. A host name matches any host: unlike etcd, this
    /// does not query DNS, where the records may not exist yet.
    pub(super) fn may_be_same(&self, other: &Self) -> bool {
        let is_name = |url: &Url| url.host != "localhost" && url.host.parse::<IpAddr>().is_err();
        let fits = |one: &ConfiguredUrl, other: &ConfiguredUrl| match (one.net(), other.net()) {
            (Some(one), Some(other)) => {
                (one.is_tls, one.port) == (other.is_tls, other.port)
                    && (one.host == other.host || is_name(one) || is_name(other))
            }
            _ => one.text == other.text,
        };
        let covers = |all: &[ConfiguredUrl], some: &[ConfiguredUrl]| {
            some.iter().all(|url| all.iter().any(|other| fits(url, other)))
        };
        covers(&self.urls, &other.urls) && covers(&other.urls, &self.urls)
    }
}

/// Returns the distinct hosts of the URLs, plus this machine's names if any host is a wildcard.
pub(super) fn hosts<'a>(urls: impl IntoIterator<Item = &'a ConfiguredUrl>) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    for url in urls {
        match url.net() {
            Some(url) if !url.is_wildcard() => {
                hosts.insert(url.host.clone());
            }
            _ => hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned)),
        }
    }
    hosts.into_iter().collect()
}

fn loopback_warning(listen: &FlagUrls, advertised: &FlagUrls, others: &str) -> Option<String> {
    let is_local = |url: &Url| {
        url.host == "localhost"
            || url
                .host
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback())
    };
    // A socket file is only for this machine, and its operator knows that.
    if !listen.urls.iter().all(|url| url.net().is_some_and(is_local)) {
        return None;
    }
    let mut told = advertised.urls.iter().filter_map(ConfiguredUrl::net);
    let outer = told.find(|url| !is_local(url) && !url.is_wildcard())?;
    let everywhere = Url {
        host: "0.0.0.0".to_owned(),
        ..listen.urls.first()?.net()?.clone()
    };
    let (inner, listen_flag, told_flag) = (listen.text(), listen.flag, advertised.flag);
    Some(format!(
        "{others} cannot reach this member: it advertises {outer} (--{told_flag}) but listens only on the loopback \
         address {inner} (--{listen_flag}). Set --{listen_flag} {everywhere}"
    ))
}
