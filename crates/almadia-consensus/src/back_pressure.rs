//! Delays the next entry until the store has the memory for it.
//!
//! The waiting applier requests checkpoints and evicts records itself, because the member's maintenance does not run
//! during the replay and cannot reach the store during a batch. Waiting never changes an outcome.

use crate::liveness::Liveness;
use crate::raft::to_position;
use crate::state_machine::{CheckpointWriter, Raft};
use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use almadia_store::{Growth, Store, View};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Polling interval of a waiting applier. It grows with the time already waited.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(100);

/// An entry for which the store lacks memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelayedEntry {
    pub(crate) index: LogIndex,
    pub(crate) growth: Growth,
    /// See [`almadia_store::stores`].
    pub(crate) stores_data: bool,
}

/// Waits until the entry fits. Returns false if it is [abandoned](crate::liveness::UnappliedLog::abandon) first.
pub(crate) async fn wait_for_memory(
    store: &mut Store,
    entry: DelayedEntry,
    writer: &CheckpointWriter,
    liveness: &Liveness,
) -> bool {
    if Mutant::BacklogUnbounded.is_planted()
        || Mutant::ReplayUnbounded.is_planted() && liveness.quorum().is_none()
    {
        return true;
    }
    let (started_at, views) = (Instant::now(), store.views());
    let mut checkpoint: Option<JoinHandle<()>> = None;
    let fits = loop {
        let is_evicting = store.evict_for(entry.growth);
        if !is_evicting && fits(&views.load(), entry, liveness) {
            break true;
        }
        if is_evicting {
            tokio::task::yield_now().await;
            continue;
        }
        if liveness.unapplied.is_abandoned(entry.index) {
            break false;
        }
        liveness.checkpoints.set_apply_waits(true);
        // A checkpoint that is already being written may free enough, so this one is not awaited.
        if checkpoint.as_ref().is_none_or(JoinHandle::is_finished) && !views.load().is_checkpointed() {
            let writer = writer.clone();
            checkpoint = Some(tokio::spawn(async move { writer.write_backlog().await }));
        }
        sleep((started_at.elapsed() / 16).clamp(POLL_MIN, POLL_MAX)).await;
    };
    liveness.checkpoints.set_apply_waits(false);
    fits
}

/// On a full volume, only a later deletion and compaction can make a checkpoint fit. If the cluster depends on this
/// member, it must therefore get past the entries that are already in the log. The leader admits no more data by then,
/// and the stored keys bound the deletions.
fn fits(view: &View, entry: DelayedEntry, liveness: &Liveness) -> bool {
    let is_needed = !liveness.quorum().is_some_and(|quorum| quorum.has_capacity);
    let bytes_max = match (is_needed, entry.stores_data) {
        _ if liveness.checkpoints.failure().is_none() => view.backlog_bytes_max(),
        (false, true) => view.backlog_bytes_max(),
        (false, false) | (true, true) => view.emergency_backlog_bytes_max(),
        (true, false) => u64::MAX,
    };
    view.fits_backlog(entry.growth, bytes_max)
}

/// Runs the reception of a snapshot. Once openraft has accepted the snapshot, the entries that it replaces are abandoned,
/// because the installation is queued after them, and their checkpoint may never fit.
pub(crate) async fn yield_to_snapshot(
    reception: impl Future<Output = ()>,
    raft: Raft,
    liveness: Arc<Liveness>,
) {
    let abandon = async {
        loop {
            sleep(POLL_MAX).await;
            if liveness.checkpoints.apply_wait().is_some()
                && let Ok(last) = raft
                    .with_raft_state(|state| state.snapshot_meta.last_log_id)
                    .await
            {
                liveness.unapplied.abandon(to_position(last.as_ref()).0);
            }
        }
    };
    tokio::select! {
        biased;
        () = reception => {}
        () = abandon => {}
    }
}
