//! Encodes a batch once for all peers that are sent the same one.

use crate::raft::{RaftLogId, RaftVote, TypeConfig};
use crate::wire::append::encode_batch;
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use std::sync::{Arc, Mutex};

/// The vote, the previous entry, the commit index and the last entry. A log ID determines all earlier entries.
type BatchKey = (RaftVote, Option<RaftLogId>, Option<RaftLogId>, RaftLogId);

/// Keeps the last frame with entries. Peers that keep up ask for it one after another. Clones share it.
#[derive(Clone, Default)]
pub(super) struct BatchEncoder(Arc<Mutex<Option<(BatchKey, Bytes)>>>);

impl BatchEncoder {
    pub(super) fn encode(&self, batch: &AppendEntriesRequest<TypeConfig>) -> Bytes {
        let Some(last) = batch.entries.last() else {
            return encode_batch(batch);
        };
        let key = (batch.vote, batch.prev_log_id, batch.leader_commit, last.log_id);
        let mut kept = self.0.lock().expect("no panic while a batch is encoded");
        kept.take_if(|(kept, _)| *kept != key);
        kept.get_or_insert_with(|| (key, encode_batch(batch))).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{RaftEntry, from_position};
    use almadia_command::{LogIndex, Term};
    use openraft::EntryPayload;

    fn batch([term, previous, committed, last]: [u64; 4]) -> AppendEntriesRequest<TypeConfig> {
        let log_id = |index| from_position(LogIndex(index), Term(1));
        let entry = |index| RaftEntry {
            log_id: log_id(index).unwrap(),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: RaftVote::new_committed(term, 1),
            prev_log_id: log_id(previous),
            entries: (previous + 1..=last).map(entry).collect(),
            leader_commit: log_id(committed),
        }
    }

    #[test]
    fn only_an_equal_batch_shares_the_frame() {
        let (encoder, first) = (BatchEncoder::default(), batch([1, 4, 2, 6]));
        for other in [
            [2, 4, 2, 6],
            [1, 5, 2, 6],
            [1, 4, 3, 6],
            [1, 4, 2, 7],
            [1, 4, 2, 4],
        ]
        .map(batch)
        {
            let frame = encoder.encode(&first);
            assert_eq!(encoder.clone().encode(&first).as_ptr(), frame.as_ptr());
            assert_eq!(encoder.encode(&other), encode_batch(&other));
        }
    }
}
