//! Attaches the witness, replaces a lost record, and raises its floor.

use super::local::LocalState;
use super::register::{RecordError, VersionedRecord};
use super::{TICK, Witness};
use crate::change::{self, ChangeError, MembershipView};
use crate::error::ConsensusStopped;
use almadia_command::ClusterVersion;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between two reads of the record.
const READ_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between two writes of the floor within one term. They also show that the store still accepts writes.
const FLOOR_INTERVAL: Duration = Duration::from_secs(60);

impl Witness {
    /// Returns when consensus has stopped.
    pub(super) async fn maintain_record(&self) {
        let mut ticks = self.parts.ticker.ticks(TICK);
        let (mut read_at, mut written_at, mut spare) = (Instant::now(), Instant::now(), None);
        loop {
            ticks.tick().await;
            let Some(id) = self.local().claimant.role.witness() else {
                Box::pin(self.attach(&mut spare)).await;
                continue;
            };
            match self.register.last_read(Some(id)) {
                Some(Err(RecordError::Lost(_))) if let Some(seen) = self.attachable(Some(id)) => {
                    // The next tick tries again, or attaches a new record.
                    let _ = self.set_witness(&seen, 0).await;
                }
                Some(_) if read_at.elapsed() < READ_INTERVAL => {}
                _ => {
                    read_at = Instant::now();
                    if let Ok(stored) = self.register.read(id).await
                        && let Err(rolled_back) = self.refresh(id, stored, &mut written_at).await
                    {
                        self.fatal.get_or_init(|| rolled_back);
                        self.parts.saved_term.end();
                        // `Consensus::ended` reports the rollback.
                        let _ = self.parts.handle.raft.shutdown().await;
                        return;
                    }
                }
            }
        }
    }

    /// Raises the floor. That also repairs a record that was restored from a backup, unless a stale peer is quicker.
    async fn refresh(
        &self,
        id: u64,
        stored: VersionedRecord,
        written_at: &mut Instant,
    ) -> Result<(), ConsensusStopped> {
        let handle = &self.parts.handle;
        let local = LocalState::load(&handle.raft, handle.own, &handle.view())
            .await
            .ok();
        let Some(local) = local.filter(|local| local.claimant.role.witness() == Some(id)) else {
            return Ok(());
        };
        local.check_not_rolled_back(&stored.record)?;
        let applied = local.claimant.applied;
        let is_due = stored.record.floor.0 < applied.0 || written_at.elapsed() >= FLOOR_INTERVAL;
        if (local.is_leader() && is_due || self.register.has_failed_write())
            && self.register.has_passed_test()
        {
            *written_at = Instant::now();
            self.register
                .write(id, stored.record.with_floor(applied), stored.version)
                .await;
        }
        Ok(())
    }

    /// Creates a record and commits its ID. `spare` keeps an ID that is certainly in no log.
    async fn attach(&self, spare: &mut Option<u64>) {
        if spare.is_none() && self.attachable(None).is_some() {
            *spare = self.register.create().await;
            if spare.is_none() {
                sleep(READ_INTERVAL).await;
            }
        }
        if let Some(id) = *spare
            && let Some(seen) = self.attachable(None)
            && !matches!(self.set_witness(&seen, id).await, Err(ChangeError::Again(_)))
        {
            *spare = None;
        }
    }

    /// Returns the membership if it has the witness `current`, and this member leads a pair that can get a new one.
    fn attachable(&self, current: Option<u64>) -> Option<MembershipView> {
        let (local, handle) = (self.local(), &self.parts.handle);
        let is_possible = local.is_leader()
            && local.is_one_of_two()
            && local.claimant.role.witness() == current
            && handle.view().cluster_version() >= ClusterVersion::WITNESS
            && self.register.has_passed_test()
            && self.check_peer_settings(&local).is_ok();
        is_possible.then(|| change::membership_view(handle))
    }

    async fn set_witness(&self, seen: &MembershipView, id: u64) -> Result<(), ChangeError> {
        let parts = &self.parts;
        let (term, lock) = (parts.saved_term.get(), &parts.versions.changing);
        Box::pin(change::set_witness(&parts.handle, term, lock, seen, id)).await
    }
}
