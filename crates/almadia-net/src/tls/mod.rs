//! Configures TLS from certificate files that may change at any time.
//!
//! Reading order: `settings` (the operator's flags), `pem` (files to certificates and keys, with errors that name the file), `trust` (the
//! verifiers for rustls), `chain`, `names`, `revocation` and `signature` (which certificates are trusted), `live` (rebuilds all this when a
//! file changes), `acceptor` and `connector` (the two sides of a handshake), `origin` (may this peer come from that address?).
//! `certificate` reads and `issue` makes certificates, for the program's `cert` command, for auto-TLS and for tests. It never logs a key,
//! and sends nothing except handshakes.

mod acceptor;
pub mod auto;
pub mod certificate;
mod chain;
mod connector;
pub mod issue;
mod names;
mod pem;
mod reload;
mod revocation;
mod san_check;
mod settings;
mod signature;
mod suites;
#[doc(hidden)]
pub mod testing;
mod trust;
mod validity;

pub use acceptor::{AcceptedStream, Acceptor, HandshakeFailure};
pub use connector::{ClientFiles, Connector, NotConnected, Trust, server_name, wording};
pub use pem::FileError;
pub use settings::{Scope, TlsError, TlsFiles, TlsSettings};
pub use suites::{CipherSuite, Version};

use std::path::Path;
use std::sync::Arc;

/// The flags that name a certificate, for errors about a missing one.
pub const CLIENT_CERTIFICATE_FLAGS: &str = "--cert-file and --key-file, or --auto-tls";
/// The same flags for peers.
pub const PEER_CERTIFICATE_FLAGS: &str =
    "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or --peer-auto-tls";

/// A member's TLS configuration. Dropping it stops the reloading of changed files.
#[derive(Debug, Default)]
pub struct Certificates {
    /// The acceptor for `https://` and `unixs://` client URLs.
    pub clients: Option<Arc<Acceptor>>,
    /// The acceptor for `https://` peer URLs.
    pub peers: Option<Arc<Acceptor>>,
    /// The connector for `https://` peer URLs.
    pub dialer: Option<Arc<Connector>>,
    _watching: reload::ReloadWatcher,
}

impl Certificates {
    /// Reads all files that the configuration names, makes those of auto-TLS, and from then on checks each second, on the current runtime,
    /// whether they have changed.
    ///
    /// `client_hosts` and `peer_hosts` are this member's own hosts; the former is `None` if no client URL uses TLS.
    /// `cluster_hosts` are the hosts of all members.
    ///
    /// # Errors
    /// The first file that cannot be used, and why.
    pub fn open(
        tls: &TlsSettings,
        data_dir: &Path,
        client_hosts: Option<&[String]>,
        peer_hosts: &[String],
        cluster_hosts: Vec<String>,
    ) -> Result<Self, TlsError> {
        // As in etcd: files of certificates that are never shown are not read.
        let client_files = if let Some(hosts) = client_hosts {
            tls.client.check_pairs()?;
            auto::complete(&tls.client, tls, data_dir, hosts)?
        } else {
            None
        };
        tls.peer.check_pairs()?;
        let peer_files = auto::complete(&tls.peer, tls, data_dir, peer_hosts)?;
        let clients = client_files.map(|files| Acceptor::open(files, tls, &acceptor::ALPN_CLIENTS));
        let clients = clients.transpose()?.map(Arc::new);
        let (mut peers, mut dialer) = (None, None);
        if let Some(files) = peer_files {
            dialer = Some(Arc::new(Connector::for_peers(&files, tls)?));
            peers = Some(Arc::new(
                Acceptor::open(files, tls, &[])?.expecting(cluster_hosts),
            ));
        }
        let mut watching = reload::ReloadWatcher::default();
        for changing in clients.iter().chain(&peers) {
            watching.watch(changing.clone());
        }
        dialer
            .iter()
            .for_each(|changing| watching.watch(changing.clone()));
        Ok(Self {
            clients,
            peers,
            dialer,
            _watching: watching,
        })
    }
}

#[cfg(test)]
mod chain_tests;
#[cfg(test)]
mod tests;
