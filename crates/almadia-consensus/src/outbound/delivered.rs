//! Leaves out the entries that a peer has received in a snapshot.
//!
//! A snapshot has the newest state, but openraft resumes replication after the last checkpoint that it knows of, up to
//! 64 MiB of log earlier. The leader does not assume that the peer still has these entries: it sends an empty batch
//! that follows them, which the peer accepts only if its log matches.

use crate::raft::{TypeConfig, to_position};
use almadia_command::{LogIndex, MemberId};
use openraft::raft::AppendEntriesRequest;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The index of the last snapshot that each peer has received. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct DeliveredSnapshots(Arc<Mutex<BTreeMap<MemberId, LogIndex>>>);

impl DeliveredSnapshots {
    pub(super) fn record(&self, peer: MemberId, index: LogIndex) {
        self.indexes().insert(peer, index);
    }

    /// Call this after a conflict, because the peer may have lost the snapshot.
    pub(super) fn forget(&self, peer: MemberId) {
        self.indexes().remove(&peer);
    }

    /// Returns the empty batch that replaces `batch`, if the peer's snapshot contains all of its entries.
    pub(super) fn replacement(
        &self,
        peer: MemberId,
        batch: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        let last = batch.entries.last()?.log_id;
        let delivered = *self.indexes().get(&peer)?;
        (to_position(Some(&last)).0 <= delivered).then(|| AppendEntriesRequest {
            vote: batch.vote,
            prev_log_id: Some(last),
            leader_commit: batch.leader_commit,
            entries: Vec::new(),
        })
    }

    fn indexes(&self) -> MutexGuard<'_, BTreeMap<MemberId, LogIndex>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
