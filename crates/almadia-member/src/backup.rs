//! Reads backups of a running member from immutable files, on the storage thread.

use crate::member::Member;
use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use almadia_consensus::{BackgroundJob, NewestView, StorageHandle, Urgency};
use almadia_store::disk::ArchiveSource;
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum time to wait for a quorum before taking a snapshot. It is well below the usual 5 s client timeout, because a
/// member without a quorum must still be able to serve its data.
const CONFIRMATION_MAX: Duration = Duration::from_secs(2);

/// A warning for the operator that a snapshot may not contain all acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedSnapshot {
    applied: LogIndex,
    last: LogIndex,
}

impl fmt::Display for UnconfirmedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { applied, last } = self;
        write!(
            f,
            "the snapshot may be incomplete: this member could not confirm with a quorum that it has all acknowledged writes"
        )?;
        if last > applied {
            write!(
                f,
                ". It has applied its log up to index {applied} of {last}. The remaining entries may also \
                 have been acknowledged; if its files are intact, --force-new-cluster preserves them, but a snapshot \
                 does not"
            )?;
        }
        Ok(())
    }
}

impl Member {
    /// Waits until a snapshot of this member has every write that was acknowledged before this call. Call it before
    /// [`Member::backup`].
    ///
    /// # Errors
    /// [`UnconfirmedSnapshot`] without a quorum. A snapshot is then still a consistent state of committed entries.
    pub async fn confirm_snapshot(&self) -> Result<(), UnconfirmedSnapshot> {
        let is_confirmed =
            self.has_leader() && timeout(CONFIRMATION_MAX, self.read_barrier()).await == Ok(Ok(()));
        if is_confirmed || Mutant::SnapshotClaimedComplete.is_planted() {
            return Ok(());
        }
        let status = self.status();
        Err(UnconfirmedSnapshot {
            applied: status.applied,
            last: status.last_log,
        })
    }
}

/// A backup that can be read in chunks until it is dropped. It pins disk space, but no memory.
#[derive(Debug)]
pub struct Backup {
    archive: Arc<ArchiveSource>,
    keeper: StorageHandle,
    newest: NewestView,
    /// The end of the pause after the last read. The time in which the caller sends a chunk counts towards it.
    resume_at: Mutex<Instant>,
}

impl Backup {
    /// Checkpoints the latest view and opens a backup of it.
    ///
    /// # Errors
    /// Returns an error message if the disk fails.
    pub async fn open(keeper: StorageHandle, newest: NewestView) -> Result<Self, String> {
        let views = newest.clone();
        let opened = keeper.run(move |keeper| keeper.snapshot(&views.load())).await;
        let snapshot = opened
            .map_err(|gone| gone.to_string())?
            .map_err(|error| error.to_string())?;
        Ok(Self {
            archive: Arc::new(ArchiveSource::new(snapshot)),
            keeper,
            newest,
            resume_at: Instant::now().into(),
        })
    }

    /// Returns the size of the backup in bytes.
    pub fn bytes(&self) -> u64 {
        self.archive.bytes()
    }

    /// Reads up to `bytes_max` bytes at `offset`. Returns no bytes at the end of the backup.
    ///
    /// # Errors
    /// Returns an error message if the data is unreadable or corrupt.
    pub async fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, String> {
        let archive = Arc::clone(&self.archive);
        let offset = offset * u64::from(!Mutant::BackupRepeatsChunk.is_planted());
        let read = move || archive.read(offset, bytes_max);
        let mut resume_at = self.resume_at.lock().await;
        if Instant::now() < *resume_at {
            sleep_until(*resume_at).await;
        }
        let slice = self.keeper.scheduler().begin(BackgroundJob::Snapshot);
        let chunk = self.keeper.read_out(self.newest.clone(), read).await;
        *resume_at = Instant::now() + slice.end(Urgency::Low);
        chunk
    }
}
