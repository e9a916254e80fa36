//! Manages the time that leases have left.
//!
//! Only the leader of the term counts it. The counted time reaches the log as checkpoints (`LeaseCheckpoint`), and expired leases leave through
//! the log (`LeaseRevoke`).
//!
//! [`timers`] decides, by the time of [`clock`]; [`lessor`] is the leader's task that acts on it; [`renewals`] carries the renewals of
//! every member's clients to the leader. The store's views are the only source for which leases exist. `docs/internals/leases.md` has the
//! bounds.

mod clock;
mod lessor;
mod renewals;
mod timers;
#[cfg(test)]
mod timers_tests;

use crate::leader::{
    LEASES_MAX, LeaderClient, LeaderRequest, LeaderRequestError, LeaderRequestKind, LeaderResponseKind,
    LeaseIds,
};
use crate::member::Member;
use almadia_command::{LeaseId, MemberId};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

pub(crate) use lessor::{Lessor, LessorParts, TtlLookup};
use renewals::RenewalResult;

/// The pause before a pending renewal is repeated: an entry has to be applied meanwhile.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The time that a lease has left, as the leader counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// The granted time in seconds.
    pub granted: i64,
    /// The part that is left.
    pub left: Duration,
}

/// Sends a member's requests about leases. The ids it draws differ from those of other members and earlier runs.
pub(crate) struct LeaseClient {
    leader_client: LeaderClient,
    renewals: mpsc::Sender<renewals::QueuedRenewal>,
    request_limit: Duration,
    ids: AtomicU64,
}

impl LeaseClient {
    /// `drawn` is the number drawn for this start of the process.
    pub(crate) fn new(
        own: MemberId,
        drawn: u32,
        leader_client: LeaderClient,
        request_limit: Duration,
    ) -> Self {
        let seed = own.0 ^ u64::from(drawn).rotate_left(32);
        Self {
            renewals: renewals::start(leader_client.clone()),
            leader_client,
            request_limit,
            ids: AtomicU64::new(mixed(seed)),
        }
    }

    /// The client for requests to the leader.
    pub(crate) fn leader_client(&self) -> &LeaderClient {
        &self.leader_client
    }

    fn renew_at_once(&self, lease: LeaseId) -> Option<i64> {
        self.leader_client.leader_service.renew_at_once(lease)
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<i64, LeaderRequestError> {
        loop {
            let (tx, rx) = oneshot::channel();
            let queued = self.renewals.send((lease, tx)).await;
            queued.map_err(|_| LeaderRequestError::Stopped)?;
            match rx.await.map_err(|_| LeaderRequestError::Stopped)? {
                RenewalResult::Ttl(ttl) => return Ok(ttl),
                RenewalResult::Pending => tokio::time::sleep(RENEWAL_RETRY_DELAY).await,
                RenewalResult::Failed(error) => return Err(error),
            }
        }
    }
}

impl Member {
    /// Gives a lease its full TTL again, wherever the leader is. Returns that time in seconds, 0 when there is no such lease. When it
    /// returns, no change of leader can make the lease end before that time is over.
    ///
    /// # Errors
    /// [`LeaderRequestError`]; the lease may or may not be renewed then.
    pub async fn keep_lease_alive(&self, lease: LeaseId) -> Result<i64, LeaderRequestError> {
        if let Some(ttl) = self.renew_lease_at_once(lease) {
            return Ok(ttl);
        }
        let leases = &self.inner.leases;
        let kept = tokio::time::timeout(leases.request_limit, leases.keep_alive(lease)).await;
        let kept = kept.unwrap_or(Err(LeaderRequestError::TimedOut))?;
        self.wait_for_recovery().await?;
        Ok(kept)
    }

    /// The same without waiting, on the member that leads; `None` when it must ask.
    pub fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64> {
        if !self.has_recovered() {
            return None;
        }
        self.inner.leases.renew_at_once(lease)
    }

    /// The time that a lease has left; `None` when there is no such lease, or it has reached its end.
    ///
    /// # Errors
    /// [`LeaderRequestError`].
    pub async fn lease_time_left(&self, lease: LeaseId) -> Result<Option<TimeLeft>, LeaderRequestError> {
        let request = LeaderRequest::from(LeaderRequestKind::LeaseTimeLeft(lease.0));
        let answer = self.ask_leader(request).await?;
        self.wait_for_recovery().await?;
        let Some(LeaderResponseKind::LeaseTimeLeft(left)) = answer.kind else {
            return Err(LeaderRequestError::TimedOut);
        };
        Ok((left.remaining_ms > 0).then(|| TimeLeft {
            granted: left.granted,
            left: Duration::from_millis(left.remaining_ms.unsigned_abs()),
        }))
    }

    /// All leases, soonest to end first. Very many take several requests, between which leases may come and go.
    ///
    /// # Errors
    /// [`LeaderRequestError`].
    pub async fn leases_by_expiry(&self) -> Result<Vec<LeaseId>, LeaderRequestError> {
        let mut all = Vec::new();
        loop {
            let request = LeaderRequest::from(LeaderRequestKind::LeasesByExpiry(all.len() as u64));
            let answer = self.ask_leader(request).await?;
            let Some(LeaderResponseKind::Leases(LeaseIds { leases })) = answer.kind else {
                return Err(LeaderRequestError::TimedOut);
            };
            let is_all = leases.len() < LEASES_MAX;
            all.extend(leases.into_iter().map(LeaseId));
            if is_all {
                self.wait_for_recovery().await?;
                return Ok(all);
            }
        }
    }

    /// The leader answers about leases, but the revision in a response header is this member's own: right after a start it would be older
    /// than one that clients have seen. This waits only after the leader's response, so that a client without a leader gets its error as soon
    /// as before.
    async fn wait_for_recovery(&self) -> Result<(), LeaderRequestError> {
        // A member in quarantine reports that where its state is read.
        let _ = self.recovered().await;
        if self.has_recovered() {
            Ok(())
        } else {
            Err(LeaderRequestError::TimedOut)
        }
    }

    /// A positive id that no lease has had, very probably: the caller must be ready to draw again.
    pub fn draw_lease_id(&self) -> LeaseId {
        // An odd step visits every number before one repeats.
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let drawn = mixed(self.inner.leases.ids.fetch_add(STEP, Ordering::Relaxed));
        LeaseId((drawn >> 1).max(1) as i64)
    }
}

/// splitmix64's finisher (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).
fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
