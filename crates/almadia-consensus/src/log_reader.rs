//! Reads log entries from the WAL in batches of bounded size.

use crate::entry::from_wal_entry;
use crate::raft::RaftEntry;
use almadia_command::LogIndex;
use almadia_wal::{Wal, WalError};
use std::io;
use tokio::runtime::Handle;

/// Maximum size of a batch that is sent to a follower or applied. A larger entry forms its own batch.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// A reader of the WAL. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogReader {
    pub(crate) wal: Wal,
    /// The runtime on whose blocking pool old entries are read, so that a slow disk delays no heartbeats or replication.
    pub(crate) file_runtime: Option<Handle>,
}

impl LogReader {
    pub(crate) fn new(wal: Wal, file_runtime: Option<Handle>) -> Self {
        Self { wal, file_runtime }
    }

    /// Reads one batch from the start of `from..to`. It is empty if the log does not have the first entry.
    pub(crate) async fn read_batch(&self, from: LogIndex, to: LogIndex) -> io::Result<Vec<RaftEntry>> {
        let wal = self.wal.clone();
        let read = move || wal.read(from, to, BATCH_BYTES_MAX);
        let entries = match self
            .file_runtime
            .as_ref()
            .filter(|_| !self.wal.is_in_memory(from))
        {
            Some(runtime) => runtime.spawn_blocking(read).await.map_err(io::Error::other)?,
            None => read(),
        };
        let entries = match entries {
            Err(WalError::Purged { .. }) => Vec::new(),
            entries => entries.map_err(io::Error::other)?,
        };
        entries
            .into_iter()
            .map(|entry| from_wal_entry(entry).map_err(io::Error::other))
            .collect()
    }
}
