//! Remembers where each peer was last seen, and why it could not be dialed.
//!
//! An address is only a guess for when DNS fails. The handshake decides whether it still leads to the peer.

use almadia_command::MemberId;
use almadia_consensus::DialCause;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

/// One entry for each peer of the current membership.
#[derive(Debug, Default)]
pub(super) struct AddressBook(Mutex<BTreeMap<MemberId, PeerRecord>>);

#[derive(Debug, Default)]
struct PeerRecord {
    /// The URL and the address of the last successful dial.
    dialed: Option<(String, SocketAddr)>,
    /// The source of the last accepted connection. A member that starts while DNS is down knows nothing else.
    source: Option<SocketAddr>,
    dns_or_certificate_error: Option<String>,
    dial_cause: Option<DialCause>,
}

impl AddressBook {
    pub(super) fn note_dialed(&self, peer: MemberId, url: &str, address: SocketAddr) {
        self.update(peer, |record| record.dialed = Some((url.to_owned(), address)));
    }

    pub(super) fn note_source(&self, peer: MemberId, source: SocketAddr) {
        self.update(peer, |record| record.source = Some(source));
    }

    pub(super) fn set_dns_or_certificate_error(&self, peer: MemberId, error: Option<String>) {
        self.update(peer, |record| record.dns_or_certificate_error = error);
    }

    pub(super) fn dns_or_certificate_error(&self, peer: MemberId) -> Option<String> {
        self.records().get(&peer)?.dns_or_certificate_error.clone()
    }

    pub(super) fn set_dial_cause(&self, peer: MemberId, cause: Option<DialCause>) {
        self.update(peer, |record| record.dial_cause = cause);
    }

    pub(super) fn dial_cause(&self, peer: MemberId) -> Option<DialCause> {
        self.records().get(&peer)?.dial_cause
    }

    /// Returns the addresses to try for a URL with the given port, the most likely first.
    pub(super) fn known(&self, peer: MemberId, url: &str, port: u16) -> Vec<SocketAddr> {
        let mut known = Vec::new();
        if let Some(record) = self.records().get(&peer) {
            known.extend(
                record
                    .dialed
                    .iter()
                    .filter(|dialed| dialed.0 == url)
                    .map(|dialed| dialed.1),
            );
            known.extend(
                record
                    .source
                    .map(|source| SocketAddr::new(source.ip().to_canonical(), port)),
            );
        }
        known.dedup();
        known
    }

    pub(super) fn retain(&self, is_needed: impl Fn(MemberId) -> bool) {
        self.records().retain(|peer, _| is_needed(*peer));
    }

    /// Ignores the ID 0, which stands for any peer during a bootstrap.
    fn update(&self, peer: MemberId, change: impl FnOnce(&mut PeerRecord)) {
        if peer.get() != 0 {
            change(self.records().entry(peer).or_default());
        }
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<MemberId, PeerRecord>> {
        self.0
            .lock()
            .expect("no task panics while it holds the addresses")
    }
}
