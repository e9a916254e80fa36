//! Resolves host names with the system's resolver, without caching.
//!
//! A lookup cannot be cancelled, and takes up to a minute if the name server is silent. Lookups therefore have their own
//! threads: on a runtime's blocking pool, they would take the threads that read from the disk.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::SetOnce;

/// Time that a caller that knows an earlier answer waits for a new one. Every step of a failover may take this long.
pub const FRESH_ANSWER_WAIT: Duration = Duration::from_millis(10);

/// Age up to which a pending lookup is shared. A name thus takes at most one more thread per second, and a lost query
/// delays others by at most this time.
const SHARED_FOR: Duration = Duration::from_secs(1);

type LookupResult = Arc<SetOnce<io::Result<Vec<SocketAddr>>>>;

struct PendingLookups(Mutex<BTreeMap<String, (Instant, LookupResult)>>);

/// Returns the addresses of `host`, in the order in which to try them. The caller must apply a timeout.
///
/// # Errors
/// The resolver's error.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static PENDING: PendingLookups = PendingLookups(Mutex::new(BTreeMap::new()));
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![(address, port).into()]);
    }
    let answer = PENDING.join(host, Instant::now(), |host| {
        Ok((host, 0).to_socket_addrs()?.collect())
    })?;
    let mut addresses = match answer.wait().await {
        Ok(addresses) => addresses.clone(),
        Err(error) => return Err(io::Error::new(error.kind(), error.to_string())),
    };
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

impl PendingLookups {
    /// Joins a recent lookup of `host`, or runs `resolve` on a new thread.
    fn join(
        &self,
        host: &str,
        now: Instant,
        resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<LookupResult> {
        let mut pending = self.0.lock().expect("no panic while the lookups are locked");
        pending.retain(|_, (started_at, answer)| !answer.initialized() && now < *started_at + SHARED_FOR);
        if let Some((_, answer)) = pending.get(host) {
            return Ok(answer.clone());
        }
        let answer = LookupResult::default();
        let (name, tx) = (host.to_owned(), answer.clone());
        let thread = std::thread::Builder::new().name("dns".to_owned());
        thread.spawn(move || drop(tx.set(resolve(&name))))?;
        pending.insert(host.to_owned(), (now, answer.clone()));
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_recent_pending_lookup_is_shared() {
        let (lookups, now) = (PendingLookups(Mutex::default()), Instant::now());
        let (_tx, rx) = std::sync::mpsc::channel();
        let hung = lookups
            .join("a", now, move |_| rx.recv().map_err(io::Error::other))
            .unwrap();
        let join = |host, at| lookups.join(host, at, |_| Ok(Vec::new())).unwrap();
        assert!(Arc::ptr_eq(&join("a", now), &hung));
        let other = join("b", now);
        assert!(other.wait().await.is_ok());
        assert!(!Arc::ptr_eq(&join("b", now), &other));
        assert!(!Arc::ptr_eq(&join("a", now + SHARED_FOR), &hung));
    }
}
