//! Reports the cluster version, and checks that all peers support the import commands.
//!
//! A member stops at an entry that it cannot apply. Imports predate cluster versions, so they need a separate check.

use crate::forward::wire::ask;
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use crate::overview::address_of;
use almadia_command::{COMMANDS_VERSION, ClusterVersion, MemberId};
use almadia_consensus::{ClusterVersionStatus, Lane};
use std::sync::Arc;
use std::time::Duration;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// Returns the cluster version and anything that blocks its upgrade.
    pub fn cluster_version_status(&self) -> ClusterVersionStatus {
        self.consensus().cluster_version_status()
    }

    /// Returns a closure that reads the applied cluster version without keeping the member alive.
    pub(crate) fn reads_cluster_version(&self) -> impl Fn() -> ClusterVersion + Send + Sync + 'static {
        let inner = Arc::downgrade(&self.inner);
        move || {
            let version = inner
                .upgrade()
                .map(|inner| inner.consensus.view().cluster_version());
            version.unwrap_or_default()
        }
    }

    /// Returns a peer that supports fewer commands than this member, or does not respond.
    pub async fn older_peer(&self) -> Option<MemberId> {
        let (members, network) = (self.consensus().members(), self.inner.overview.network());
        for peer in members.iter().filter(|peer| peer.id != self.id()) {
            let asked = async {
                let mut pipe = network.dial(address_of(peer), Lane::Forward).await.ok()?;
                ask(&mut pipe, 1, LeaderRequestKind::CommandsVersion(true)).await
            };
            let answer = tokio::time::timeout(PEER_TIMEOUT, asked).await;
            if !matches!(
                answer,
                Ok(Some(LeaderResponseKind::CommandsVersion(COMMANDS_VERSION..)))
            ) {
                return Some(peer.id);
            }
        }
        None
    }
}
