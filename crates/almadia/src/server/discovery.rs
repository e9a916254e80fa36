//! Parses the DNS discovery settings, without performing any lookup.

use super::ConfigError;
use super::values::RawSettings;
use almadia_server::discovery::SrvDiscovery;
use std::net::{IpAddr, SocketAddr};

const DNS_PORT: u16 = 53;

/// The settings that are mutually exclusive with DNS discovery.
const ALTERNATIVES: [&str; 3] = ["initial-cluster", "peer-domain", "peer-pattern"];

/// Parses the discovery settings, or returns `None` if `--discovery-srv` is not set.
pub(super) fn read(values: &RawSettings) -> Result<Option<SrvDiscovery>, ConfigError> {
    let resolver = values.parsed("discovery-srv-resolver", |text| {
        let without_port = |_| {
            text.trim()
                .parse()
                .map(|address: IpAddr| SocketAddr::new(address, DNS_PORT))
        };
        let address = text.trim().parse().or_else(without_port);
        address.map_err(|_| "must be an IP address, with or without a port")
    })?;
    let Some(domain) = values.parsed("discovery-srv", dns_name)? else {
        return Ok(None);
    };
    if let Some(other) = ALTERNATIVES
        .into_iter()
        .find(|name| values.written(name).is_some())
    {
        return Err(values.complain(other, "cannot be combined with --discovery-srv"));
    }
    if values.switch("unattended-admission", false)? {
        return Err(values.complain(
            "unattended-admission",
            "requires member names, which --discovery-srv does not provide",
        ));
    }
    let mut discovery = SrvDiscovery::default();
    discovery.domain = domain;
    discovery.service_suffix = values.parsed("discovery-srv-name", dns_name)?;
    discovery.resolver = resolver;
    Ok(Some(discovery))
}

fn dns_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim();
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_valid = name.strip_suffix('.').unwrap_or(name).split('.').all(is_label);
    is_valid
        .then(|| name.to_owned())
        .ok_or("must be a DNS name, without scheme or port")
}
