//! Attaches the witness, watches its record, and replaces one that is unusable.

use super::local::LocalState;
use super::register::{READ_INTERVAL, RecordError, Register};
use super::{TICK, Witness};
use crate::change::{self, ChangeError, MembershipView};
use crate::error::ConsensusStopped;
use crate::state_machine::Raft;
use almadia_command::{ClusterVersion, MemberId, Term};
use almadia_store::View;
use almadia_witness::{REQUEST_TIMEOUT, Record};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Number of timeouts for which a sole voter's start waits. A connection and a login take five round trips.
const START_READS_MAX: usize = 3;

/// Stops a sole voter before its election if the witness shows that it is superseded.
pub(crate) async fn check_start(
    register: Option<&Register>,
    raft: &Raft,
    own: MemberId,
    view: &View,
) -> Result<(), ConsensusStopped> {
    let Some(register) = register else { return Ok(()) };
    let local = LocalState::load(raft, own, view).await?;
    let Some(id) = watched_id(register, &local).filter(|_| local.is_sole_voter()) else {
        return Ok(());
    };
    for _ in 0..START_READS_MAX {
        let began_at = Instant::now();
        if register.read(id).await.is_ok() || began_at.elapsed() < REQUEST_TIMEOUT {
            break;
        }
    }
    let checked = register
        .newest
        .get(id)
        .map_or(Ok(()), |record| local.check_not_superseded(&record));
    if checked.is_err() {
        stop(register, raft).await;
    }
    checked
}

/// The attached record. After a handover without the witness it is the previous one, which the peer may close.
fn watched_id(register: &Register, local: &LocalState) -> Option<u64> {
    let previous = register.newest.id().filter(|_| local.is_sole_voter());
    local.claimant.role.witness().or(previous)
}

/// Saves the record, so that the next start fails even without the witness. The caller has the error to report.
async fn stop(register: &Register, raft: &Raft) {
    let _ = timeout(REQUEST_TIMEOUT, register.newest.save()).await;
    let _ = raft.shutdown().await;
}

/// Whether a leader's log contradicts the record. It was deposed, or else both members run on old copies of their data.
fn is_contradicted(local: &LocalState, record: &Record) -> bool {
    // A claim has a term of its own, without a leader.
    let previous_term = Term(local.vote.leader_id.term.saturating_sub(1));
    local.is_leader() && local.claimant.is_behind(previous_term, record)
}

impl Witness {
    /// Returns when consensus has stopped.
    pub(super) async fn maintain_record(&self) {
        let mut ticks = self.parts.ticker.ticks(TICK);
        let (mut read_at, mut spare) = (Instant::now(), None);
        loop {
            ticks.tick().await;
            let local = self.local();
            let Some(id) = watched_id(&self.register, &local) else {
                if read_at.elapsed() >= READ_INTERVAL {
                    read_at = Instant::now();
                    self.register.read_nothing().await;
                }
                Box::pin(self.attach(&mut spare)).await;
                continue;
            };
            let last_read = self.register.last_read(Some(id));
            let problem = match &last_read {
                Some(Err(RecordError::Lost(problem))) => Some(*problem),
                Some(Ok(record)) if is_contradicted(&local, record) => {
                    Some("shows writes that both members lack")
                }
                _ => None,
            };
            if let Some(problem) = problem
                && let Some(seen) = self.attachable(Some(id))
            {
                // The next tick tries again, or attaches a new record.
                if self.set_witness(&seen, 0).await.is_ok() {
                    tracing::warn!(problem, "replacing the witness's record");
                }
            } else if last_read.is_none() || read_at.elapsed() >= READ_INTERVAL - TICK / 2 {
                read_at = Instant::now();
                self.probe_record(id, false).await;
                if let Err(superseded) = self.check_not_superseded(id).await {
                    self.fatal.get_or_init(|| superseded);
                    self.parts.saved_term.end();
                    return stop(&self.register, &self.parts.handle.raft).await;
                }
            }
        }
    }

    /// Never returns. No other task waits for the data volume.
    pub(super) async fn save_records(&self) {
        let mut ticks = self.parts.ticker.ticks(TICK);
        loop {
            ticks.tick().await;
            if let Err(error) = self.register.newest.save().await {
                tracing::warn!(error, "failed to save a copy of the witness's record");
                sleep(READ_INTERVAL).await;
            }
        }
    }

    async fn check_not_superseded(&self, id: u64) -> Result<(), ConsensusStopped> {
        let (handle, record) = (&self.parts.handle, self.register.newest.get(id));
        match (
            record,
            LocalState::load(&handle.raft, handle.own, &handle.view()).await,
        ) {
            (Some(record), Ok(local)) if watched_id(&self.register, &local) == Some(id) => {
                local.check_not_superseded(&record)
            }
            _ => Ok(()),
        }
    }

    /// Creates a record and commits its ID. `spare` keeps an ID that is certainly in no log.
    async fn attach(&self, spare: &mut Option<u64>) {
        if spare.is_none() && self.attachable(None).is_some() && self.register.is_write_due(Duration::ZERO) {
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
            && !self.is_peer_stopping(&local)
            && self.check_peer_settings(&local).is_ok();
        is_possible.then(|| change::membership_view(handle))
    }

    async fn set_witness(&self, seen: &MembershipView, id: u64) -> Result<(), ChangeError> {
        let parts = &self.parts;
        let (term, lock) = (parts.saved_term.get(), &parts.versions.changing);
        Box::pin(change::set_witness(&parts.handle, term, lock, seen, id)).await
    }
}
