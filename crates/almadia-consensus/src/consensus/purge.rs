//! Purges the log, also when openraft cannot.

use super::Consensus;
use crate::error::{ConsensusStopped, ended};
use crate::raft::from_index;
use almadia_command::LogIndex;
use almadia_wal::{LogId, Wal};
use std::time::Duration;

impl Consensus {
    /// Purges the log up to and including `upto`, but not beyond the newest checkpoint. A follower that still needs
    /// those entries gets a snapshot.
    ///
    /// # Errors
    /// [`ConsensusStopped`] when consensus has ended.
    pub async fn purge(&self, upto: LogIndex) -> Result<(), ConsensusStopped> {
        let (progress, guards) = (self.progress(), &self.state.purge_guards);
        guards.request_purge(upto.min(progress.checkpoint), progress.purged);
        // openraft handles no request while it waits for a full WAL to save a vote, and it does not resume a purge that
        // it postponed as leader. If this member leads again first, its streams treat missing entries as a heartbeat.
        let is_stuck = self.wal.waits_for_room() || guards.is_overtaken(progress.purged);
        if is_stuck && self.replicated().is_empty() {
            purge_wal(&self.wal, upto, self.checkpoints.newest());
        }
        let Some(upto) = from_index(upto) else {
            return Ok(());
        };
        self.handle.raft.trigger().purge_log(upto).await.map_err(ended)
    }

    /// Returns the highest index that outgoing snapshot transfers allow to be purged, or `None` without a transfer.
    pub fn purgeable(&self) -> Option<LogIndex> {
        self.state.purge_guards.purgeable()
    }

    /// Returns the expected duration of a snapshot transfer that repeats one whose log was purged too early.
    pub fn repeated_transfer(&self) -> Option<Duration> {
        self.state.purge_guards.repeated_transfer()
    }
}

/// Purges the WAL only if it has the checkpoint's last entry, which proves that the earlier ones are committed. While a
/// snapshot is installed they may not be, and the WAL would record a wrong term as purged.
fn purge_wal(wal: &Wal, upto: LogIndex, checkpoint: LogId) {
    if wal.log_id_at(checkpoint.index) == Some(checkpoint)
        && let Some(upto) = wal.log_id_at(upto.min(checkpoint.index))
    {
        wal.purge_to(upto);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::Term;
    use almadia_disk::MemDisk;
    use almadia_wal::{Entry, EntryKind, Options};
    use std::sync::Arc;

    fn id(index: u64, term: u64) -> LogId {
        LogId {
            index: LogIndex(index),
            term: Term(term),
        }
    }

    /// Returns how far a WAL with five entries of term 2 is purged.
    fn purged(upto: u64, checkpoint: LogId) -> Option<LogId> {
        let options = Options::new(Box::new(|| 1), Box::new(|_| {}));
        let (wal, _writer, _) = Wal::open(Arc::new(MemDisk::new()), options).unwrap();
        let entries = (1..=5).map(|index| Entry {
            index: LogIndex(index),
            term: Term(2),
            kind: EntryKind::Blank,
            checksum: 0,
            data: bytes::Bytes::new(),
        });
        wal.append(entries.collect(), Box::new(drop));
        purge_wal(&wal, LogIndex(upto), checkpoint);
        wal.purged()
    }

    #[test]
    fn direct_purge_ends_at_checkpoint() {
        assert_eq!(purged(2, id(4, 2)), Some(id(2, 2)));
        assert_eq!(purged(5, id(4, 2)), Some(id(4, 2)));
        assert_eq!(purged(2, id(0, 0)), None);
    }

    #[test]
    fn direct_purge_skips_log_that_snapshot_replaces() {
        assert_eq!(purged(2, id(4, 3)), None);
        assert_eq!(purged(2, id(9, 3)), None);
    }
}
