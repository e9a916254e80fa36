//! Tracks the remaining TTL of leases.
//!
//! Only the current leader runs lease timers. It records remaining TTLs in the log (`LeaseCheckpoint`), and revokes
//! expired leases through the log (`LeaseRevoke`).
//!
//! [`timers`] computes deadlines using [`clock`], [`lessor`] is the leader's task that acts on them, and [`renewals`]
//! forwards client renewals to the leader. The store's views determine which leases exist. `docs/internals/leases.md`
//! documents the timing guarantees.

mod clock;
mod lessor;
mod renewals;
mod timers;
#[cfg(test)]
mod timers_tests;

use crate::access::leader_check::RenewalCondition;
use crate::leader::{
    LEASES_MAX, LeaderClient, LeaderRequest, LeaderRequestError, LeaderRequestKind, LeaderResponseKind,
    LeaseIds, Renewal,
};
use crate::member::Member;
use almadia_command::{LeaseId, MemberId};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

pub(crate) use lessor::{Lessor, LessorContext, TtlLookup};
use renewals::RenewalResult;

/// Delay before retrying a renewal that waits for an entry to be applied.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The granted and remaining TTL of a lease, according to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// The granted TTL in seconds.
    pub granted: i64,
    /// The remaining TTL.
    pub left: Duration,
}

/// Sends lease requests to the leader, and generates lease IDs that differ between members and incarnations.
pub(crate) struct LeaseClient {
    leader_client: LeaderClient,
    renewals: mpsc::Sender<renewals::QueuedRenewal>,
    request_limit: Duration,
    ids: AtomicU64,
}

impl LeaseClient {
    /// Creates a client. `drawn` is the random incarnation number of this process.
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

    pub(crate) fn leader_client(&self) -> &LeaderClient {
        &self.leader_client
    }

    fn renew_at_once(&self, lease: LeaseId) -> Option<i64> {
        self.leader_client.leader_service.renew_at_once(lease)
    }

    async fn keep_alive(&self, renewal: Renewal) -> Result<Option<i64>, LeaderRequestError> {
        loop {
            let (tx, rx) = oneshot::channel();
            let queued = self.renewals.send((renewal.clone(), tx)).await;
            queued.map_err(|_| LeaderRequestError::Stopped)?;
            match rx.await.map_err(|_| LeaderRequestError::Stopped)? {
                RenewalResult::Ttl(ttl) => return Ok(Some(ttl)),
                RenewalResult::Declined => return Ok(None),
                RenewalResult::Pending => tokio::time::sleep(RENEWAL_RETRY_DELAY).await,
                RenewalResult::Failed(error) => return Err(error),
            }
        }
    }
}

impl Member {
    /// Renews a lease through the leader. Returns its TTL in seconds, or 0 if it does not exist. After this returns, a
    /// leader change cannot make the lease expire before that TTL has passed.
    ///
    /// # Errors
    /// [`LeaderRequestError`], in which case the lease may or may not have been renewed.
    pub async fn keep_lease_alive(&self, lease: LeaseId) -> Result<i64, LeaderRequestError> {
        if let Some(ttl) = self.renew_lease_at_once(lease) {
            return Ok(ttl);
        }
        // The leader declines only a renewal that has a condition.
        self.renew_on_leader(lease, None)
            .await?
            .ok_or(LeaderRequestError::TimedOut)
    }

    async fn renew_on_leader(
        &self,
        LeaseId(lease): LeaseId,
        condition: Option<RenewalCondition>,
    ) -> Result<Option<i64>, LeaderRequestError> {
        let (leases, renewal) = (&self.inner.leases, Renewal { lease, condition });
        let kept = tokio::time::timeout(leases.request_limit, leases.keep_alive(renewal)).await;
        let kept = kept.unwrap_or(Err(LeaderRequestError::TimedOut))?;
        self.wait_for_recovery().await?;
        Ok(kept)
    }

    /// Renews a lease locally on the leader without waiting. Returns `None` if a full request is needed.
    pub fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64> {
        if !self.has_recovered() {
            return None;
        }
        self.inner.leases.renew_at_once(lease)
    }

    /// Returns the remaining TTL of a lease, or `None` if it has expired or does not exist.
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

    /// Returns all leases in order of expiry. A long list takes several requests, between which leases may change.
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

    /// Waits for recovery after a start. The leader handles lease requests, but the response header has this member's
    /// revision, which must not be older than one that clients have seen. Called after the leader has responded, so
    /// that a missing leader is still reported promptly.
    async fn wait_for_recovery(&self) -> Result<(), LeaderRequestError> {
        // A member in quarantine reports that where its state is read.
        let _ = self.recovered().await;
        if self.has_recovered() {
            Ok(())
        } else {
            Err(LeaderRequestError::TimedOut)
        }
    }

    /// Generates a positive lease ID that is very likely unused. The caller must retry on a collision.
    pub fn draw_lease_id(&self) -> LeaseId {
        // An odd step visits every number before one repeats.
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let drawn = mixed(self.inner.leases.ids.fetch_add(STEP, Ordering::Relaxed));
        LeaseId((drawn >> 1).max(1) as i64)
    }
}

/// Like [`Member::keep_lease_alive`], but the leader renews only if `condition` holds in its own view, and the result
/// is `None` otherwise. That saves the round trip of a separate check.
///
/// # Errors
/// [`LeaderRequestError`], in which case the lease may or may not have been renewed.
pub async fn keep_lease_alive_if(
    member: &Member,
    lease: LeaseId,
    condition: RenewalCondition,
) -> Result<Option<i64>, LeaderRequestError> {
    match member.is_outdated(&condition) {
        true => Ok(None),
        false => member.renew_on_leader(lease, Some(condition)).await,
    }
}

/// The SplitMix64 finalizer (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).
fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
