//! Removes all entries so far from the WAL's files after a defragmentation.
//!
//! A compacted value is still in the entry that wrote it. A leader would send that entry to a new member, and a purge
//! alone leaves its bytes in the active file and in recycled ones.

use crate::database_size::DefragmentError;
use crate::member::Member;
use almadia_command::LogIndex;
use almadia_wal::WalError;
use almadia_wal::internal::{erase_sealed, seal};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum time that a leader waits for reachable followers. Those that still lack an entry then get a snapshot.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(2);

impl Member {
    pub(crate) async fn erase_log(&self) -> Result<(), DefragmentError> {
        let _exclusive = self.inner.storage.erasing.lock().await;
        let (consensus, wal) = (self.consensus(), self.inner.storage.wal());
        let ((tx, sealed), log) = (oneshot::channel(), wal.clone());
        let done = Box::new(move |result| drop(tx.send(result)));
        self.defragment_step(move |_, _| Ok(seal(&log, done)?)).await?;
        sealed.await.unwrap_or(Err(WalError::Closed))?;
        let last = self.settle_log().await?;
        loop {
            let log = wal.clone();
            let erased = self.defragment_step(move |store, view| {
                // The fallback to the previous checkpoint would need the entries.
                if store.purgeable().0 < last {
                    store.checkpoint(view)?;
                    store.release_previous()?;
                }
                Ok(erase_sealed(&log)?)
            });
            if erased.await? {
                return Ok(());
            }
            if consensus.progress().checkpoint < last {
                consensus.checkpoint().await?;
            }
            consensus.purge(last).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the present entries are truncated, or applied and replicated. Returns the index of the last one.
    async fn settle_log(&self) -> Result<LogIndex, DefragmentError> {
        let (consensus, started_at, mut last) = (self.consensus(), Instant::now(), LogIndex(u64::MAX));
        loop {
            last = last.min(self.inner.storage.wal().last().map_or(LogIndex(0), |id| id.index));
            let lags = |(peer, index)| index < last && consensus.is_reachable(peer);
            let is_awaited =
                started_at.elapsed() < FOLLOWER_WAIT_MAX && consensus.replicated().into_iter().any(lags);
            match self.view().applied().0 >= last {
                true if !is_awaited => return Ok(last),
                false if !self.has_leader() => return Err(DefragmentError::Uncommitted),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
