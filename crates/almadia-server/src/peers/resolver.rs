//! Resolves host names on every connection attempt, without caching.
//!
//! A restarted pod keeps its name but gets a new address.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;

/// The future of a pending name resolution.
pub type ResolveFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Resolves host names.
pub trait Resolve: Debug + Send + Sync {
    /// Returns all IPv4 and IPv6 addresses, in the order in which to try them.
    fn resolve(&self, host: &str, port: u16) -> ResolveFuture;
}

/// The system's resolver.
#[derive(Debug)]
pub struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, host: &str, port: u16) -> ResolveFuture {
        let host = host.to_owned();
        Box::pin(async move {
            let hosts_file = || std::fs::read("/etc/hosts").unwrap_or_default();
            if is_unlisted_localhost(&host, hosts_file) {
                return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
            }
            almadia_net::dns::lookup(&host, port).await
        })
    }
}

/// Returns true for `localhost` if the hosts file lacks it, as on minimal systems whose resolver would query DNS.
pub(super) fn is_unlisted_localhost(host: &str, hosts_file: impl FnOnce() -> Vec<u8>) -> bool {
    let is_localhost = |name: &str| name.eq_ignore_ascii_case("localhost");
    let lists_it = |line: &str| {
        let entry = line.split('#').next().unwrap_or_default();
        entry.split_whitespace().any(is_localhost)
    };
    is_localhost(host) && !String::from_utf8_lossy(&hosts_file()).lines().any(lists_it)
}
