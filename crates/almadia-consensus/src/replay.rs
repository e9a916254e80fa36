//! Applies the committed entries after the checkpoint, before openraft starts.
//!
//! openraft's own replay reads 64 entries of any size at once and cannot stop early. This one reads small batches, and
//! leaves the rest to the running member if checkpoints fail or hang, so that such a member still starts.

use crate::error::{ConsensusStopped, ended};
use crate::liveness::Liveness;
use crate::liveness::health::STALL_MAX;
use crate::log_storage::LogStorage;
use crate::outbound::PeerClientFactory;
use crate::raft::to_index;
use crate::settings::Settings;
use crate::state_machine::{Raft, StateMachine};
use almadia_command::{LogIndex, MemberId};
use openraft::LogIdOptionExt;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Replays the log, and then starts openraft.
pub(crate) async fn start_raft(
    own: MemberId,
    settings: Settings,
    network: PeerClientFactory,
    (mut log, mut machine): (LogStorage, StateMachine),
    liveness: &Liveness,
) -> Result<Raft, ConsensusStopped> {
    let config = Arc::new(settings.to_openraft().validate().map_err(ended)?);
    replay(&mut log, &mut machine, liveness).await.map_err(ended)?;
    let is_loading = log.is_loading.clone();
    is_loading.store(true, Ordering::SeqCst);
    let raft = Raft::new(own.0, config, network, log, machine).await;
    is_loading.store(false, Ordering::SeqCst);
    raft.map_err(ended)
}

async fn replay(log: &mut LogStorage, machine: &mut StateMachine, liveness: &Liveness) -> io::Result<()> {
    let (committed, (applied, _)) = (log.read_committed().await?, machine.applied_state().await?);
    if applied >= committed {
        return Ok(());
    }
    let (from, to) = (to_index(applied.next_index()), to_index(committed.next_index()));
    let give_up = async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let checkpoints = &liveness.checkpoints;
            if checkpoints.failure().is_some() || checkpoints.apply_wait() >= Some(STALL_MAX) {
                liveness.unapplied.abandon(LogIndex(u64::MAX));
            }
        }
    };
    tokio::select! {
        biased;
        replayed = machine.apply_range(from, to) => replayed?,
        () = give_up => {}
    }
    if liveness.unapplied.is_skipping() {
        tracing::warn!(
            "postponed the rest of the WAL replay until a checkpoint can be written; check the data volume"
        );
    }
    liveness.unapplied.resume();
    Ok(())
}
