//! Dials a member's registered peer URLs to identify the process listening there.

use super::PeerDialer;
use crate::peers::duplicates::{MemberClaim, VerificationResult};
use crate::peers::handshake::ConnectionPurpose;
use almadia_command::MemberId;
use almadia_consensus::Lane;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Retry interval for verifying a process that has not been confirmed as the registered one.
const VERIFY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a member's peer URLs from the latest membership, or an empty list for an unknown member.
pub(crate) type RegisteredUrls = Arc<dyn Fn(MemberId) -> Vec<String> + Send + Sync>;

impl PeerDialer {
    /// Verifies each process that completes a handshake with this member. Runs until dropped.
    pub(crate) async fn detect_duplicates(self, registered: RegisteredUrls) {
        let mut tasks = JoinSet::new();
        loop {
            for claim in self.who.processes.new_claims().await {
                tasks.spawn(self.clone().keep_verifying(claim, registered.clone()));
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn keep_verifying(self, claim: MemberClaim, registered: RegisteredUrls) {
        let table = &self.who.processes;
        while !table.forget_unused(claim) {
            if table.is_in_doubt(claim) {
                table.decide(claim, self.verify(claim, registered(claim.0)).await);
            }
            tokio::time::sleep(VERIFY_INTERVAL).await;
        }
    }

    /// Probes the registered URLs. This runs after the handshake, so a restart is never mistaken for a duplicate.
    async fn verify(&self, (member, process): MemberClaim, urls: Vec<String>) -> VerificationResult {
        // An earlier release passes the connection on to the lane's service, and this lane's is not disturbed by that.
        let hello = self.who.hello(member, "", Lane::Founding as u8);
        for url in urls {
            let mut routes = self.resolve(&url).await.unwrap_or_default();
            // If one name leads to both processes, all peers must choose the same one.
            routes.sort_by_cached_key(|route| route.address.to_string());
            for route in routes {
                match self.open(&route, &hello, ConnectionPurpose::Probe).await {
                    Ok((_, theirs)) if theirs.process == Some(process) => {
                        return VerificationResult::Registered;
                    }
                    Ok((_, theirs)) if theirs.hello.cluster == hello.cluster => {
                        return VerificationResult::Duplicate(url);
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        VerificationResult::Unreachable
    }
}
