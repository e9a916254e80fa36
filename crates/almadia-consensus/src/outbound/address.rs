//! Looks up the current address of a peer.

use crate::network::PeerAddress;
use crate::raft::MetricsReceiver;
use openraft::async_runtime::WatchReceiver;
use std::sync::{Arc, OnceLock};

/// Looks up a peer's address at each connection, in the newest membership entry. openraft keeps its streams when a member's
/// address changes, so without this the member would be dialled at its old address until the leader changes.
#[derive(Clone)]
pub struct CurrentPeerAddress {
    pub(super) known: PeerAddress,
    /// openraft's metrics, set once it has started.
    pub(super) running: Arc<OnceLock<MetricsReceiver>>,
}

impl CurrentPeerAddress {
    /// Returns the current address, or the last known one if the member was removed.
    pub fn now(&self) -> PeerAddress {
        let mut address = self.known.clone();
        if let Some(metrics) = self.running.get()
            && let Some(info) = metrics
                .borrow_watched()
                .membership_config
                .get_node(&address.member.0)
        {
            address.name.clone_from(&info.name);
            address.urls.clone_from(&info.peer_urls);
        }
        address
    }
}
