//! Loads a member's certificates, and stores certificates in Kubernetes Secrets.

pub mod secrets;

#[doc(hidden)]
pub use crate::released::tls::*;

use crate::config::{OwnUrls, ServerConfig};
use almadia_net::tls::{self, Certificates};

pub(crate) fn open_certificates(
    config: &ServerConfig,
    urls: &OwnUrls,
) -> Result<Certificates, tls::TlsError> {
    let client_hosts = urls.has_tls_for_clients().then(|| urls.client_hosts());
    Certificates::open(
        &config.tls,
        &config.data_dir,
        client_hosts.as_deref(),
        &urls.peer_hosts(),
        config.hosts_of_peers(),
    )
}
