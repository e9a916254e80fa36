//! Configures TLS from certificate files that may change at any time.
//!
//! Reading order: `settings` (flags), `pem` (file parsing), `trust` (rustls verifiers), `chain`, `names`, `revocation`
//! and `signature` (validation), `reload`, `acceptor` and `connector` (handshakes), `san_check` (peer source
//! addresses). `certificate` parses certificates, and `issue` generates them for the `cert` command, auto-TLS and
//! tests. This module never logs a key, and sends nothing but handshakes.

mod acceptor;
pub mod auto;
pub mod certificate;
mod chain;
pub(crate) mod connector;
pub(crate) mod file_check;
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
pub(crate) mod web;

pub use acceptor::{AcceptedStream, Acceptor, HandshakeFailure};
pub use connector::{ClientFiles, Connector, TlsConnectError, Trust, server_name, wording};
pub use pem::FileError;
pub use settings::{Scope, TlsError, TlsFiles, TlsSettings};
pub use suites::{CipherSuite, Version};

use std::path::Path;
use std::sync::Arc;

/// The flags to suggest when the certificate for client connections is missing.
pub const CLIENT_CERTIFICATE_FLAGS: &str = "--cert-file and --key-file, or --auto-tls";
/// The flags to suggest when the peer certificate is missing.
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
    /// Loads the configured files, generates auto-TLS certificates, and spawns a task on the current runtime that polls
    /// the files for changes every second.
    ///
    /// `client_hosts` and `peer_hosts` are this member's own hosts; the former is `None` if no client URL uses TLS.
    /// `cluster_hosts` are the hosts of all members.
    ///
    /// # Errors
    /// Reports the first unusable file.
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
