//! Detects the loss of the leader, so that clients can switch to another member.

use crate::member::{Member, ReadError};
use std::time::Duration;

impl Member {
    /// Returns true if a leader was recently confirmed. Cheap, and stale by about a second at most.
    pub fn has_leader(&self) -> bool {
        self.inner.consensus.has_leader()
    }

    /// Waits until this member has continuously had no leader for `limit`. A partitioned member may still assume that
    /// it or a peer is the leader, so this also checks periodically that a read can be confirmed.
    pub fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static {
        let (member, mut standing) = (self.clone(), self.standing());
        async move {
            loop {
                let now = *standing.borrow_and_update();
                let is_running = if now.leader.is_none() {
                    let returns = standing.wait_for(|standing| standing.leader.is_some());
                    let returned = tokio::time::timeout(limit, returns).await;
                    match returned.map(|returned| returned.is_ok()) {
                        Ok(is_running) => is_running,
                        Err(_) => return,
                    }
                } else {
                    match tokio::time::timeout(limit, standing.changed()).await {
                        Ok(changed) => changed.is_ok(),
                        Err(_) if member.is_cut_off(limit).await => return,
                        Err(_) => true,
                    }
                };
                if member.has_lost_files() {
                    return;
                } else if !is_running {
                    // The member is stopping, which cancels the caller anyway.
                    return std::future::pending().await;
                }
            }
        }
    }

    /// Returns true if no leader with a majority can be reached.
    async fn is_cut_off(&self, limit: Duration) -> bool {
        let proof = tokio::time::timeout(limit, self.read_barrier()).await;
        matches!(proof, Err(_) | Ok(Err(ReadError::NoLeader | ReadError::TimedOut)))
    }
}
