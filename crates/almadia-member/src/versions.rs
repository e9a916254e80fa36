//! Asks the peers which commands they know, before the first command of a new kind.
//!
//! A member ends at an entry that it cannot apply.

use crate::forward::wire::ask;
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use crate::overview::address_of;
use almadia_command::{COMMANDS_VERSION, MemberId};
use almadia_consensus::Lane;
use std::time::Duration;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// A peer that runs a release with fewer commands than this one, or does not answer.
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
