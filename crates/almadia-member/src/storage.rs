//! Holds a running member's log, storage thread, watches and size metrics.
//!
//! Only consensus writes to the log. Other components can read, seal and close it.

use crate::access::unapplied;
use crate::log_dump::LogPage;
use crate::maintenance::SizeMetrics;
use almadia_command::LogIndex;
use almadia_consensus::StorageHandle;
use almadia_store::WatchHub;
use almadia_wal::{Counters, LogId, Wal};
use std::sync::Arc;
use std::time::Duration;

/// Interval for checking whether the WAL is blocked by a full disk during shutdown.
const DISK_FULL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The storage of a running member. The maintenance task keeps `sizes` up to date.
pub(crate) struct MemberStorage {
    watches: WatchHub,
    wal: Wal,
    keeper: StorageHandle,
    sizes: Arc<SizeMetrics>,
    /// Held while the log is erased. A second erasure would seal entries that the first one does not purge.
    pub(crate) erasing: tokio::sync::Mutex<()>,
}

impl MemberStorage {
    pub(crate) fn new(watches: WatchHub, wal: Wal, keeper: StorageHandle, sizes: Arc<SizeMetrics>) -> Self {
        Self {
            watches,
            wal,
            keeper,
            sizes,
            erasing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn watches(&self) -> &WatchHub {
        &self.watches
    }

    pub(crate) fn keeper(&self) -> &StorageHandle {
        &self.keeper
    }

    pub(crate) fn sizes(&self) -> &SizeMetrics {
        &self.sizes
    }

    pub(crate) fn wal(&self) -> &Wal {
        &self.wal
    }

    pub(crate) fn log_counters(&self) -> Counters {
        self.wal.counters()
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.wal.disk_bytes()
    }

    pub(crate) fn log_id_at(&self, index: LogIndex) -> Option<LogId> {
        self.wal.log_id_at(index)
    }

    pub(crate) fn log_waits_for_room(&self) -> bool {
        self.wal.waits_for_room()
    }

    /// Reads the log on the storage thread, because old entries come from files.
    pub(crate) async fn read_log(
        &self,
        from: LogIndex,
        limit: usize,
        committed: LogIndex,
    ) -> Result<LogPage, String> {
        let wal = self.wal.clone();
        let read = self
            .keeper
            .run(move |_| crate::log_dump::read(&wal, from, limit, committed));
        read.await.map_err(|gone| gone.to_string())?
    }

    /// Runs [`unapplied::find_restriction`] on the storage thread.
    pub(crate) async fn find_restriction(
        &self,
        applied: LogIndex,
        is_auth_enabled: bool,
    ) -> Result<Option<LogIndex>, String> {
        // Usually there is nothing to read, and a stalled storage thread must not delay that answer.
        if self.wal.first_last().is_none_or(|(_, last)| last <= applied) {
            return Ok(None);
        }
        let wal = self.wal.clone();
        let found = self.keeper.run(move |_| {
            unapplied::find_restriction(&wal, applied, is_auth_enabled).map_err(|error| error.to_string())
        });
        found.await.map_err(|gone| gone.to_string())?
    }

    pub(crate) fn close_log(&self) {
        self.wal.close();
    }

    /// Waits until the WAL is blocked by a full disk, then closes it.
    pub(crate) async fn close_log_when_full(&self) {
        while !self.wal.waits_for_room() {
            tokio::time::sleep(DISK_FULL_CHECK_INTERVAL).await;
        }
        self.wal.close();
    }
}
