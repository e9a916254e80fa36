//! Exposes what `almadia doctor` needs to know about a member's TLS.

use crate::clients::ClientListener;
use crate::config::CheckedConfig;
use almadia_net::tls::TlsError;
use almadia_pacing::internal::RecentCounts;
use std::net::IpAddr;
use std::sync::Arc;

/// The TLS handshakes of clients that have failed recently, by reason and host.
pub type FailedHandshakes = Arc<RecentCounts<(String, Option<IpAddr>)>>;

/// Returns the table that the listener updates.
pub fn failed_handshakes(listener: &ClientListener) -> FailedHandshakes {
    listener.failed_handshakes.clone()
}

/// Loads the TLS files that a start with this configuration would load.
///
/// # Errors
/// Reports the first file that is unusable, expired or not yet valid.
pub fn check_tls_files(checked: &CheckedConfig) -> Result<(), TlsError> {
    almadia_net::internal::check_tls_files(&checked.config.tls, checked.urls.has_tls_for_clients())
}
