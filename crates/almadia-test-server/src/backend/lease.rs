//! Fakes the Lease backend using tokio's clock, without expiring leases.

use super::FakeBackend;
use almadia_command::LeaseId;
use almadia_etcd::{Backend, LeaderRequestError, LeaseBackend, TimeLeft};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The first generated ID. One ID is generated twice, to force a retry.
const FIRST_DRAWN: i64 = 0x5b00;

/// Lease renewal times and ID generation state.
#[derive(Default)]
pub struct FakeLeaseState {
    renewed: Mutex<BTreeMap<LeaseId, Instant>>,
    draws: AtomicI64,
}

impl FakeBackend {
    fn ended_at(&self, lease: LeaseId) -> Option<(i64, Instant)> {
        let ttl = self.view().leases().get(lease)?.ttl;
        let mut renewed = self.leases.renewed.lock().expect("no test panics holding it");
        let from = *renewed.entry(lease).or_insert_with(Instant::now);
        Some((ttl, from + Duration::from_secs(ttl.unsigned_abs())))
    }

    fn renew(&self, lease: LeaseId) -> i64 {
        let Some((ttl, _)) = self.ended_at(lease) else {
            return 0;
        };
        let mut renewed = self.leases.renewed.lock().expect("no test panics holding it");
        renewed.insert(lease, Instant::now());
        ttl
    }

    fn check_leader(&self) -> Result<(), LeaderRequestError> {
        if self.faults().no_leader {
            return Err(LeaderRequestError::NoLeader);
        }
        Ok(())
    }
}

impl LeaseBackend for FakeBackend {
    fn draw_lease_id(&self) -> LeaseId {
        LeaseId(FIRST_DRAWN + self.leases.draws.fetch_add(1, Ordering::Relaxed) / 2)
    }

    /// Takes the fast path for every second ID, so that one stream exercises both paths.
    fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64> {
        let can = lease.get() % 2 != 0 && self.check_leader().is_ok();
        can.then(|| self.renew(lease))
    }

    async fn keep_lease_alive(&self, lease: LeaseId) -> Result<i64, LeaderRequestError> {
        // Simulates the round trip to the leader.
        tokio::task::yield_now().await;
        self.check_leader()?;
        Ok(self.renew(lease))
    }

    async fn lease_time_left(&self, lease: LeaseId) -> Result<Option<TimeLeft>, LeaderRequestError> {
        self.check_leader()?;
        Ok(self.ended_at(lease).map(|(granted, end)| TimeLeft {
            granted,
            // On a real member some time has passed since.
            left: end
                .saturating_duration_since(Instant::now())
                .saturating_sub(Duration::from_nanos(1)),
        }))
    }

    async fn leases_by_expiry(&self) -> Result<Vec<LeaseId>, LeaderRequestError> {
        self.check_leader()?;
        let view = self.view();
        let ends = view
            .leases()
            .iter()
            .filter_map(|(id, _)| Some((self.ended_at(id)?.1, id)));
        let mut ends: Vec<(Instant, LeaseId)> = ends.collect();
        ends.sort_unstable();
        Ok(ends.into_iter().map(|(_, id)| id).collect())
    }
}
