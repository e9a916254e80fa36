//! Checks that a member could start with the TLS files now on its disk.

use super::{Acceptor, Connector, TlsError, TlsSettings};

/// Loads the configured files without using them. It skips those of auto-TLS, which a start generates if necessary.
///
/// # Errors
/// Reports the first file that is unusable, expired or not yet valid.
pub fn check_tls_files(tls: &TlsSettings, has_tls_for_clients: bool) -> Result<(), TlsError> {
    let mut problems = Vec::new();
    if has_tls_for_clients && tls.client.certificate.is_some() {
        problems.extend(Acceptor::open(tls.client.clone(), tls, &[])?.live.problems());
    }
    if tls.peer.certificate.is_some() {
        problems.extend(Acceptor::open(tls.peer.clone(), tls, &[])?.live.problems());
        problems.extend(Connector::for_peers(&tls.peer, tls)?.live.problems());
    }
    problems
        .into_iter()
        .next()
        .map_or(Ok(()), |problem| Err(problem.into()))
}
