//! Connects to one URL, at the last known addresses if DNS fails or is slow.

use super::{DialAttemptError, FailedAttempt, PeerDialer, keep};
use crate::peers::RESOLVE_MAX;
use crate::peers::reverse::Route;
use crate::peers::socket::RemoteAddress;
use almadia_command::MemberId;
use almadia_consensus::Pipe;
use almadia_member::handshake::Hello;
use almadia_net::dns::FRESH_ANSWER_WAIT;
use almadia_net::url::{ClientUrl, Url};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// While a lookup hangs, the known addresses are tried again at this interval, and the other way round.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl PeerDialer {
    pub(super) async fn connect_to_url(&self, url: &str, hello: &Hello) -> Result<Pipe, FailedAttempt> {
        let known = self.known_routes(hello.to, url);
        let (mut lookup, mut wait) = (pin!(self.resolve(url)), FRESH_ANSWER_WAIT);
        let resolved = loop {
            let Some(likely) = known.first() else {
                break lookup.await;
            };
            let failure = match timeout(wait, &mut lookup).await {
                Ok(Ok(routes)) => break Ok(routes),
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };
            let connected = tokio::select! {
                biased;
                connected = self.try_routes(url, &known, hello) => connected,
                routes = self.resolve_elsewhere(url, likely) => break Ok(routes),
            };
            match (connected, failure) {
                (Ok(pipe), failure) => {
                    if let Some(DialAttemptError::Dns(error)) = failure
                        && self.log_throttle.is_due(url)
                    {
                        tracing::warn!(
                            peer = hello.to_name,
                            error,
                            "connected to a peer at its last known address; check DNS and its peer URLs"
                        );
                    }
                    return Ok(pipe);
                }
                // Whatever answers at an old address says nothing about the peer.
                (Err(_), Some(error)) => break Err(error),
                (Err(_), None) => wait = RETRY_INTERVAL,
            }
        };
        let routes = resolved.map_err(|error| (url.to_owned(), error))?;
        self.try_routes(url, &routes, hello).await
    }

    /// Resolves a URL to at least one route.
    pub(super) async fn resolve(&self, text: &str) -> Result<Vec<Route>, DialAttemptError> {
        let url =
            match ClientUrl::parse(text).map_err(|error| DialAttemptError::Unreachable(error.to_string()))? {
                ClientUrl::Net(url) => url,
                // As in etcd, which reads such a URL like any other: host, port, path.
                ClientUrl::Unix { is_tls, path } => {
                    let host = path.to_str().and_then(|path| path.split([':', '/']).next());
                    let host = host.filter(|host| !host.is_empty()).unwrap_or("localhost");
                    let tls_host = is_tls.then(|| host.to_owned());
                    let address = RemoteAddress::Unix(path);
                    return Ok(vec![Route { address, tls_host }]);
                }
            };
        let outcome = match timeout(RESOLVE_MAX, self.resolver.resolve(&url.host, url.port)).await {
            Ok(Ok(addresses)) if !addresses.is_empty() => return Ok(routes(&url, addresses)),
            Ok(Ok(_)) => "returned no address".to_owned(),
            Ok(Err(error)) => format!("failed: {error}"),
            Err(_) => "timed out".to_owned(),
        };
        Err(DialAttemptError::Dns(format!("DNS lookup {outcome}")))
    }

    /// Waits until DNS says that the peer has left `old`, where a connection attempt may hang for seconds.
    async fn resolve_elsewhere(&self, url: &str, old: &Route) -> Vec<Route> {
        loop {
            match self.resolve(url).await {
                Ok(routes) if !routes.contains(old) => return routes,
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    fn known_routes(&self, peer: MemberId, text: &str) -> Vec<Route> {
        match ClientUrl::parse(text) {
            Ok(ClientUrl::Net(url)) => routes(&url, self.who.addresses.known(peer, text, url.port)),
            _ => Vec::new(),
        }
    }

    async fn try_routes(&self, url: &str, routes: &[Route], hello: &Hello) -> Result<Pipe, FailedAttempt> {
        let mut last = None;
        for route in routes {
            match self.attempt(route.clone(), hello).await {
                Ok(pipe) => {
                    if let RemoteAddress::Net(address) = route.address {
                        self.who.addresses.note_dialed(hello.to, url, address);
                    }
                    return Ok(pipe);
                }
                Err(error) => keep(&mut last, (format!("{url} ({})", route.address), error)),
            }
        }
        Err(last.expect("there is at least one route"))
    }
}

fn routes(url: &Url, addresses: Vec<SocketAddr>) -> Vec<Route> {
    let route = |address| Route {
        address: RemoteAddress::Net(address),
        tls_host: url.is_tls.then(|| url.host.clone()),
    };
    addresses.into_iter().map(route).collect()
}
