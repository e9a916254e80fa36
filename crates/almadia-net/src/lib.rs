//! Parses URLs, resolves names and configures TLS, for both members and clients.

pub mod dns;
pub mod initial_cluster;
pub mod tls;
pub mod url;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::tls::connector::{TlsFailure, connect_tls};
    pub use crate::tls::file_check::check_tls_files;
    pub use crate::tls::web::{WebTrust, certificate_failure, web_client_config};
    pub use tokio_rustls::rustls::ClientConfig;
}
