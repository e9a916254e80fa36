//! Implements openraft's state machine: schedules committed batches, checkpoints and snapshots.
//!
//! Large or expensive batches are applied on a separate runtime, so that the Raft thread can keep replicating and
//! sending heartbeats. Only one batch is applied at a time. File I/O runs on the storage thread.

use crate::applier::{AppliedBatch, Applier, ApplyThread, PendingBatch};
use crate::background::{BackgroundJob, Foreground};
use crate::liveness::{HealthProblem, Liveness};
use crate::log_reader::LogReader;
use crate::membership::decode_stored;
use crate::metrics::RaftMetrics;
use crate::raft::{
    RaftEntry, RaftLogId, RaftSnapshotMeta, RaftStoredMembership, TypeConfig, from_position, to_index,
    to_position,
};
use crate::storage_thread::StorageHandle;
use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use almadia_store::View;
use almadia_store::disk::{SnapshotSink, StorageError};
use almadia_wal::LogId;
use arc_swap::ArcSwap;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Minimum batch size for offloading to the apply runtime. For smaller batches, the two context switches would cost
/// more than they save.
const OFFLOADED_ENTRIES_MIN: usize = 24;

/// A running openraft instance with this state machine.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Adapts the store to openraft's state machine interface.
pub struct StateMachine {
    /// The lock is never contended. It exists only to share the applier with the apply runtime.
    applier: Arc<tokio::sync::Mutex<Applier>>,
    apply_runtime: Handle,
    log: LogReader,
    liveness: Arc<Liveness>,
    published: Arc<ArcSwap<View>>,
    keeper: StorageHandle,
    checkpoint: NewestCheckpoint,
    metrics: Arc<RaftMetrics>,
}

/// The position and the membership of the newest checkpoint, if there is one. Clones share it.
#[derive(Clone, Debug)]
pub struct NewestCheckpoint(Arc<Mutex<Option<RaftSnapshotMeta>>>);

impl NewestCheckpoint {
    /// The last entry that the checkpoint contains; 0 without a checkpoint.
    pub fn index(&self) -> LogIndex {
        self.last_entry().index
    }

    fn last_entry(&self) -> LogId {
        let (index, term) = to_position(self.lock().as_ref().and_then(|meta| meta.last_log_id.as_ref()));
        LogId { index, term }
    }

    fn get(&self) -> Option<RaftSnapshotMeta> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<RaftSnapshotMeta>> {
        self.0.lock().expect("no panic while the checkpoint is locked")
    }
}

/// An outgoing or incoming snapshot.
#[derive(Debug)]
pub enum SnapshotData {
    /// Read from this member's own files when it is sent.
    Local,
    /// Received completely, not yet verified and installed.
    Received(Box<SnapshotSink>),
}

impl StateMachine {
    /// Creates a state machine from a restored store.
    ///
    /// # Errors
    /// Fails if the stored membership cannot be decoded.
    pub fn new(
        mut applier: Applier,
        log: LogReader,
        keeper: StorageHandle,
        apply_runtime: Handle,
    ) -> Result<(Self, Arc<ArcSwap<View>>), io::Error> {
        let view = applier.store.publish();
        let meta = meta_of(&view)?;
        // Watchers read the same view, so every event that they receive is visible to reads.
        let published = applier.store.views().place();
        let checkpoint = NewestCheckpoint(Arc::new(Mutex::new(meta.last_log_id.is_some().then_some(meta))));
        let machine = Self {
            liveness: applier.liveness.clone(),
            metrics: applier.metrics.clone(),
            applier: Arc::new(applier.into()),
            apply_runtime,
            log,
            published: published.clone(),
            keeper,
            checkpoint,
        };
        Ok((machine, published))
    }

    /// Applies the entries `from..to` in batches, so that a member that is catching up can write checkpoints and evict
    /// values between them.
    pub(crate) async fn apply_range(&self, mut from: LogIndex, to: LogIndex) -> io::Result<()> {
        let Liveness {
            applies, unapplied, ..
        } = &*self.liveness;
        while from < to && !unapplied.is_skipping() {
            // Reading the entries can hang too.
            applies.begin(0, Instant::now());
            let entries = self.log.read_batch(from, to).await?;
            let missing = || io::Error::other(format!("the log lacks the committed entry {from}"));
            let last = to_index(entries.last().ok_or_else(missing)?.log_id.index);
            self.apply_batch(from, entries).await?;
            from = last.next();
        }
        assert!(
            from >= to || unapplied.is_abandoned(LogIndex(to.0 - 1)),
            "only abandoned entries are skipped"
        );
        applies.finish();
        Ok(())
    }

    async fn apply_batch(&self, first: LogIndex, entries: Vec<RaftEntry>) -> io::Result<()> {
        let mut applier = self.applier.clone().lock_owned().await;
        let is_small = entries.len() < OFFLOADED_ENTRIES_MIN;
        let scheduler = self.keeper.scheduler();
        scheduler.record_apply_start(self.metrics.committed.find(first));
        let mut batch = PendingBatch::new(entries);
        if is_small {
            applier.apply(&mut batch, ApplyThread::Raft).await?;
        }
        if !batch.is_applied() {
            let writer = self.checkpoints();
            let rest = async move { applier.finish(&mut batch, &writer).await };
            self.apply_runtime.spawn(rest).await.map_err(io::Error::other)??;
        }
        if let Some(received_at) = self.metrics.received.find(first) {
            scheduler.record_latency(Foreground::Write, received_at.elapsed());
        }
        Ok(())
    }

    /// Returns the handle that writes checkpoints.
    pub fn checkpoints(&self) -> CheckpointWriter {
        CheckpointWriter {
            liveness: self.liveness.clone(),
            published: self.published.clone(),
            keeper: self.keeper.clone(),
            checkpoint: self.checkpoint.clone(),
            metrics: self.metrics.clone(),
        }
    }

    fn checkpointer(&self) -> CheckpointReporter {
        CheckpointReporter {
            checkpoint: self.checkpoint.clone(),
        }
    }

    /// Returns a handle that tracks the latest checkpoint.
    pub fn newest_checkpoint(&self) -> NewestCheckpoint {
        self.checkpoint.clone()
    }

    /// Drops a bounded number of compacted versions. Returns true if more remain.
    pub async fn compact_slice(&self, revisions_max: usize) -> bool {
        self.applier.lock().await.compact_slice(revisions_max)
    }
}

fn position_of(view: &View) -> Option<RaftLogId> {
    let (index, term) = view.applied();
    from_position(index, term)
}

fn meta_of(view: &View) -> Result<RaftSnapshotMeta, io::Error> {
    let last_membership = decode_stored(view.membership()).map_err(io::Error::other)?;
    Ok(RaftSnapshotMeta {
        last_log_id: position_of(view),
        last_membership,
    })
}

pub type RaftSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = CheckpointReporter;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, RaftStoredMembership), io::Error> {
        let meta = meta_of(&self.published.load())?;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // The entries have no commands: see `LogStorage::entries_stream`.
        let (mut range, mut responders) = (None, Vec::new());
        while let Some((entry, responder)) = entries.next().await.transpose()? {
            let index = to_index(entry.log_id.index);
            range.get_or_insert(index..index).end = index.next();
            responders.extend(responder);
        }
        if let Some(range) = range {
            self.apply_range(range.start, range.end).await?;
        }
        responders.into_iter().for_each(|responder| responder.send(()));
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<CheckpointReporter> {
        // Nothing to report before there is a checkpoint: see [`CheckpointReporter`].
        self.checkpoint.get().is_some().then(|| self.checkpointer())
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointReporter {
        self.checkpointer()
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Received(received) = snapshot else {
            return Err(io::Error::other(
                "internal error: attempted to install a snapshot that was not received from a peer",
            ));
        };
        let started_at = Instant::now();
        let mut applier = self.applier.clone().lock_owned().await;
        self.metrics.installing.inc();
        // Both states are in memory while the new one loads, so evict the old one's values first.
        while applier.store.vacate_slice() {
            tokio::task::yield_now().await;
        }
        if Mutant::InstallShowsEmpty.is_planted() {
            self.published.store(almadia_store::Store::empty().publish());
        }
        let installed = self.keeper.run(move |keeper| received.finish(keeper)).await;
        self.metrics.installing.dec();
        let store = installed.map_err(io::Error::other)?.map_err(io::Error::other)?;
        // The store is replaced in place, so that its watchers continue. Freeing the old state can take seconds.
        let replaced = self.apply_runtime.spawn(async move {
            applier.store.replace(store);
            applier
        });
        let applier = replaced.await.map_err(io::Error::other)?;
        let applied = position_of(&self.published.load());
        assert_eq!(
            applied, meta.last_log_id,
            "an installed snapshot ends at the index in its header"
        );
        *self.checkpoint.lock() = Some(meta.clone());
        let (index, term) = to_position(applied.as_ref());
        self.liveness.unapplied.resume();
        self.liveness.unapplied.applied(index);
        self.metrics.snapshots_installed.inc();
        self.metrics.installs.note(started_at.elapsed());
        tracing::info!(%index, duration_ms = started_at.elapsed().as_millis() as u64, "installed snapshot");
        applier.sink.applied(AppliedBatch {
            index,
            term,
            outcomes: Vec::new(),
            skipped: true,
        });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        Ok(self.checkpoint.get().map(|meta| Snapshot {
            meta,
            snapshot: SnapshotData::Local,
        }))
    }
}

/// Reports the latest checkpoint to openraft. [`CheckpointWriter`] writes it beforehand, because a write may fail on a full
/// disk and be retried, whereas an error here would stop consensus.
pub struct CheckpointReporter {
    checkpoint: NewestCheckpoint,
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointReporter {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let meta = self.checkpoint.get().ok_or_else(|| {
            io::Error::other("internal error: Raft requested a checkpoint before the first one was written")
        })?;
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData::Local,
        })
    }
}

/// Writes checkpoints concurrently with the state machine worker. Cheap to clone.
#[derive(Clone)]
pub struct CheckpointWriter {
    liveness: Arc<Liveness>,
    published: Arc<ArcSwap<View>>,
    keeper: StorageHandle,
    checkpoint: NewestCheckpoint,
    metrics: Arc<RaftMetrics>,
}

impl CheckpointWriter {
    /// Returns the last entry of the newest checkpoint.
    pub(crate) fn newest(&self) -> LogId {
        self.checkpoint.last_entry()
    }

    /// Writes an incremental checkpoint.
    ///
    /// # Errors
    /// Fails on a write error, such as a full disk. The previous checkpoint stays valid, and the call may be retried.
    pub async fn make(&self) -> Result<(), String> {
        let started_at = Instant::now();
        let _slice = self.keeper.scheduler().begin(BackgroundJob::Checkpoint);
        let made = self.make_one().await;
        if made.is_ok() {
            self.metrics.checkpoints.note(started_at.elapsed());
        }
        made
    }

    /// Writes a checkpoint that openraft does not learn of, unless one has just failed.
    pub(crate) async fn write_backlog(&self) {
        if self
            .liveness
            .checkpoints
            .retry_at()
            .is_none_or(|at| at <= Instant::now())
        {
            let _slice = self.keeper.scheduler().begin(BackgroundJob::Checkpoint);
            // `write` logs and records a failure.
            let _ = self.write().await;
        }
    }

    /// Writes the latest view, and records the result for the member's health.
    async fn write(&self) -> Result<(), String> {
        let (published, monitor, started_at) =
            (self.published.clone(), &self.liveness.checkpoints, Instant::now());
        let written = self
            .keeper
            .run(move |keeper| keeper.checkpoint(&published.load_full()));
        let Err(error) = written.await.map_err(|gone| gone.to_string())? else {
            if monitor.succeeded(started_at.elapsed()) {
                tracing::info!("checkpoints resumed");
            }
            return Ok(());
        };
        self.metrics.checkpoints_failed.inc();
        if monitor.failed(problem_of(&error), started_at.elapsed()) {
            tracing::warn!(
                reason = %error,
                "failed to write a checkpoint; will retry. If this repeats, check the disk of the data directory"
            );
        }
        Err(error.to_string())
    }

    async fn make_one(&self) -> Result<(), String> {
        let meta = meta_of(&self.published.load()).map_err(|error| error.to_string())?;
        // The job holds no view while it waits for its turn, so the checkpoint may be newer than `meta`.
        if Mutant::CheckpointNotAwaited.is_planted() {
            let writer = self.clone();
            tokio::spawn(async move { writer.write().await });
        } else {
            self.write().await?;
        }
        let mut newest = self.checkpoint.lock();
        if newest
            .as_ref()
            .is_none_or(|newest| newest.last_log_id < meta.last_log_id)
        {
            *newest = Some(meta);
        }
        Ok(())
    }
}

fn problem_of(error: &StorageError) -> HealthProblem {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match error {
        StorageError::Disk(error) if matches!(error.cause.kind(), StorageFull | QuotaExceeded) => {
            HealthProblem::DataVolumeFull
        }
        _ => HealthProblem::CheckpointFailed,
    }
}
