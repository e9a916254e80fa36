//! Runs a member's background work: checkpoints, purges, compaction, garbage collection, disk space checks.
//!
//! The work runs on the storage thread or in small increments, so it does not delay requests.

mod lost_files;
mod purge;
mod reclaim;
mod repair;
mod retention;
mod space;
mod spares;

pub(crate) use repair::{RepairRecords, send_records};

use crate::gate::{DiskPlan, WriteGate};
use crate::limits::Limits;
use crate::waiters::ProposalWaiters;
use almadia_command::{LogIndex, MemberId, Revision};
use almadia_consensus::{BackgroundJob, Consensus, ConsensusStopped, PeerNetwork, StorageHandle};
use almadia_disk::Disk;
use almadia_identity::IDENT_FILE;
use almadia_metrics::{Gauge, metrics};
use almadia_store::disk::{DiskStore, ScrubResult};
use almadia_store::{View, WatchHub};
use almadia_wal::{Wal, WalError};
use retention::LogRetention;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Polling interval for background work.
const TICK: Duration = Duration::from_millis(500);

/// Maximum time from the first uncheckpointed change to the next checkpoint.
const CHECKPOINT_AGE: Duration = Duration::from_secs(60);

/// Replaces [`CHECKPOINT_AGE`] after a failed checkpoint, and while a checkpoint would relieve a full volume.
const URGENT_CHECKPOINT_AGE: Duration = Duration::from_secs(2);

/// Maximum log growth between checkpoints. A restart replays this many bytes, and the log keeps up to twice as many. A
/// lower limit would create more small segments, which a later merge has to rewrite.
pub(crate) const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;

/// Interval between checksum scrubs of consecutive segments.
const SCRUB_INTERVAL: Duration = Duration::from_secs(60);

/// Polling interval for free disk space, unless space is ample.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(50);

metrics! {
    /// File, volume and memory sizes as of the last maintenance pass.
    #[derive(Clone, Debug)]
    pub struct SizeMetrics {
        pub disk_bytes: Gauge
            => "almadia_data_files_bytes", "Size in bytes of the store's segment files and manifest, excluding the WAL (see almadia_wal_bytes).";
        /// Bytes that a defragmentation would free.
        pub reclaimable_bytes: Gauge;
        /// Free space that is kept for the tombstones of all keys.
        pub deletion_bytes: Gauge;
        /// Defragmentations in progress.
        pub defragmentations: Gauge;
        pub segments: Gauge
            => "almadia_segments", "Number of segment files in the latest checkpoint.";
        pub segment_live_bytes: Gauge
            => "almadia_segment_live_bytes", "Estimated size in bytes of the live data in segment files; the rest of almadia_data_files_bytes is reclaimable.";
        pub retained_bytes: Gauge
            => "almadia_retained_history_bytes", "Size in bytes of the history that is retained beyond compaction.";
        pub retained_bytes_max: Gauge
            => "almadia_retained_history_limit_bytes", "Size in bytes above which the oldest retained history is removed early; 0 while nothing is retained.";
        pub free_bytes: Gauge
            => "almadia_disk_free_bytes", "Free space in bytes on the data volume.";
        pub total_bytes: Gauge
            => "almadia_disk_bytes", "Total size in bytes of the data volume.";
        pub wal_free_bytes: Gauge
            => "almadia_wal_disk_free_bytes", "Free space in bytes on the volume of --wal-dir, or on the data volume without that flag.";
        pub wal_total_bytes: Gauge
            => "almadia_wal_disk_bytes", "Total size in bytes of the volume of --wal-dir, or of the data volume without that flag.";
        pub memory_bytes_max: Gauge
            => "almadia_memory_budget_bytes", "Memory budget of this member in bytes; 0 if unlimited.";
        pub oldest_view_age_s: Gauge => "almadia_oldest_view_age_seconds",
            "Time in seconds for which the oldest view of the store in use has been outdated. Such a view keeps deleted data in memory and on disk.";
        /// The configured quota, or 0 if there is none.
        pub quota_bytes: Gauge;
    }
}

impl SizeMetrics {
    /// Returns the free space on the data volume, without the part that is kept for tombstones.
    pub(crate) fn unreserved_bytes(&self) -> u64 {
        self.free_bytes.get().saturating_sub(self.deletion_bytes.get())
    }

    /// Updates the file size metrics. Runs on the storage thread, so that updates cannot be reordered.
    pub(crate) fn measure_files(&self, keeper: &DiskStore, view: &View) {
        self.disk_bytes.set(keeper.disk_bytes() + keeper.manifest_bytes());
        self.retained_bytes.set(view.retained_usage().bytes);
        self.retained_bytes_max.set(view.retained_usage().bytes_max);
        self.segments.set(keeper.segment_count() as u64);
        self.segment_live_bytes.set(keeper.disk_live_bytes());
        self.reclaimable_bytes.set(keeper.reclaimable_bytes(view));
    }
}

/// The dependencies of the maintenance task.
pub struct Maintenance {
    /// This member's ID.
    pub own: MemberId,
    /// The peer network, used for repairs.
    pub network: Arc<dyn PeerNetwork>,
    /// Consensus, for checkpoints and purges.
    pub consensus: Consensus,
    /// The handle of the storage thread.
    pub keeper: StorageHandle,
    /// The WAL, whose spare files this task prepares.
    pub wal: Wal,
    /// The disk whose free space is monitored.
    pub disk: Arc<dyn Disk>,
    /// The write gate that this task controls.
    pub(crate) gate: Arc<WriteGate>,
    /// The memory and quota limits.
    pub limits: Limits,
    /// [`CHECKPOINT_BYTES`], or less in a simulation.
    pub checkpoint_bytes: u64,
    /// The size metrics that this task updates.
    pub sizes: Arc<SizeMetrics>,
    /// The proposal waiters, from which cancelled callers are removed periodically.
    pub waiters: Arc<ProposalWaiters>,
    /// The watch hub, which gets the time from this task.
    pub(crate) watches: WatchHub,
}

impl Maintenance {
    /// Runs maintenance until consensus stops or files are lost.
    pub async fn run(self) {
        let files = SharedFiles {
            has_identity: !self.disk.has_lost(IDENT_FILE, None),
            ..SharedFiles::default()
        };
        tokio::select! {
            biased;
            () = self.work(&files) => {}
            () = self.watch(&files) => {}
            _ = self.free_memory() => {}
            _ = self.free_disk() => {}
            _ = self.repair() => {}
        }
        if let Some(file) = files.lost.get() {
            self.leave_quorum(file).await;
        }
    }

    async fn work(&self, files: &SharedFiles) {
        let mut ticks = self.consensus.ticks(TICK);
        let mut checkpoint = self.checkpoint_request();
        let mut scrubbed = Instant::now();
        let mut retention = LogRetention::new(self.checkpoint_bytes);
        let mut fill_failed = false;
        loop {
            fill_failed = tokio::select! {
                biased;
                _ = ticks.tick() => false,
                () = files.gate_closed.notified() => false,
                () = self.fill_spares(files), if !fill_failed => true,
            };
            if scrubbed.elapsed() >= SCRUB_INTERVAL {
                scrubbed = Instant::now();
                self.scrub().await;
            }
            if let Err(error) = self
                .tick(&mut checkpoint, &mut retention, files, fill_failed)
                .await
            {
                tracing::debug!(%error, "background maintenance stopped");
                return;
            }
        }
    }

    async fn tick(
        &self,
        checkpoint: &mut CheckpointRequest,
        retention: &mut LogRetention,
        files: &SharedFiles,
        fill_failed: bool,
    ) -> Result<(), ConsensusStopped> {
        self.waiters.sweep();
        // Spare files come first: a checkpoint that takes the last free space would leave the log without them.
        self.prepare_files(files, fill_failed).await?;

        let log_is_short = self.disk_plan().log_is_short || self.wal.waits_for_room();
        if self.checkpoint_is_due(checkpoint, log_is_short) {
            *checkpoint = CheckpointRequest {
                is_attempt: true,
                ..self.checkpoint_request()
            };
            self.consensus.checkpoint().await?;
        }
        self.purge(checkpoint.index, retention, log_is_short).await?;
        if self.disk_plan().is_low() {
            // Writes wait for the purged files, which can be reused once the purge is synced.
            self.consensus.next_tick(FAST_CHECK_INTERVAL).await;
            self.prepare_files(files, fill_failed).await?;
        }
        Ok(())
    }

    fn checkpoint_request(&self) -> CheckpointRequest {
        CheckpointRequest {
            is_attempt: false,
            at: Instant::now(),
            bytes: self.wal.counters().bytes,
            index: self.consensus.progress().checkpoint,
            compacted: self.consensus.view().compacted(),
        }
    }

    fn checkpoint_is_due(&self, last: &CheckpointRequest, log_is_short: bool) -> bool {
        let (progress, plan) = (self.consensus.progress(), self.disk_plan());
        if progress.applied <= progress.checkpoint {
            return false;
        }
        let has_failed = last.is_attempt && progress.checkpoint == last.index;
        // Tombstones and copied values are far larger than their log entries.
        let demand = self.consensus.view().disk_demand();
        let unsaved_bytes = if has_failed {
            0
        } else {
            demand.unsaved_put_bytes + demand.unsaved_tombstone_bytes
        };
        let bytes = self
            .wal
            .counters()
            .bytes
            .saturating_sub(last.bytes)
            .max(unsaved_bytes);
        let holds_headroom = plan.is_low() && demand.unsaved_tombstone_bytes > 0;
        // A checkpoint that cannot fit would only make the member unready sooner.
        let frees_log =
            log_is_short && (self.sizes.free_bytes.get() > unsaved_bytes || self.wal.spares_ready() == 0);
        let age_max = if has_failed || frees_log || holds_headroom {
            URGENT_CHECKPOINT_AGE
        } else {
            CHECKPOINT_AGE
        };
        // While space is short, the log must not outgrow its spare files: only a checkpoint frees its space.
        let bytes_max = if plan.is_low() {
            self.wal.next_spare_bytes()
        } else {
            let planned = plan.checkpoint_interval_bytes_max.unwrap_or(u64::MAX);
            checkpoint_bytes(self.checkpoint_bytes, self.own, last.index).min(planned)
        };
        // Garbage collection sees a compaction only up to the checkpointed revision, and a checkpoint that failed may fit now.
        let frees_space = plan.is_low() && self.consensus.view().compacted() > last.compacted;
        last.at.elapsed() >= age_max || bytes >= bytes_max || frees_space
    }

    /// Verifies one segment, so that corruption is repaired while memory or peers still have the records.
    async fn scrub(&self) {
        let _slice = self.keeper.scheduler().begin(BackgroundJob::Scrub);
        let scrub = |keeper: &mut DiskStore, view: &View| {
            keeper.scrub_retained_history();
            keeper.scrub(view)
        };
        match self.on_keeper(scrub).await {
            Ok(Ok(ScrubResult::Repaired(damage))) => {
                tracing::error!(
                    ?damage,
                    "found and repaired a corrupt segment file; check the disk for hardware errors"
                );
            }
            Ok(Ok(ScrubResult::Nothing | ScrubResult::Clean(_))) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "failed to read a segment file during the periodic integrity check; check the disk for hardware errors")
            }
            // The member is stopping.
            Err(_) => {}
        }
    }

    /// Returns the latest disk plan.
    fn disk_plan(&self) -> DiskPlan {
        self.gate.state().disk
    }

    /// After `fill_failed`, all spare files are prepared at once, which also reports the error.
    async fn prepare_files(&self, files: &SharedFiles, fill_failed: bool) -> Result<(), ConsensusStopped> {
        let (wal, sizes) = (self.wal.clone(), self.sizes.clone());
        let headroom_bytes = self.disk_plan().store_headroom_bytes;
        let is_paced = !fill_failed && self.paces_spares(files);
        let now_ms = self.consensus.clock().now_ms().unwrap_or(0);
        let (disk, has_identity) = (self.disk.clone(), files.has_identity);
        let work = move |keeper: &mut DiskStore, view: &View| {
            if let Some(file) = lost_files::check(&*disk, has_identity, &wal, keeper) {
                return Err(file);
            }
            keeper.set_headroom_bytes(headroom_bytes);
            keeper.trim_retained_history(view, now_ms);
            let spares = if is_paced {
                wal.recycle_segments()
            } else {
                wal.prepare_spares()
            };
            sizes.measure_files(keeper, view);
            let report = FileReport {
                rewrite_bytes: keeper.rewrite_bytes_max() + 2 * keeper.manifest_bytes(),
                reserve_file_bytes: keeper.reserve_bytes(),
                spares_fail: spares.is_err(),
            };
            Ok((spares.err(), report))
        };
        let (error, report) = self
            .on_keeper(work)
            .await?
            .map_err(|file| ConsensusStopped(format!("{} is lost", files.lost.get_or_init(|| file))))?;
        if matches!(error, Some(WalError::Closed)) {
            // The member is stopping, which says nothing about its disk.
            return Ok(());
        }
        let previous = std::mem::replace(&mut *files.report(), report);
        if let Some(error) = error.filter(|_| !previous.spares_fail) {
            tracing::warn!(%error, "failed to preallocate WAL files; rejecting writes until a retry succeeds. Check the free \
             space on the volume of the WAL");
        }
        Ok(())
    }
}

/// What [`Maintenance::work`] and [`Maintenance::watch`] tell each other.
#[derive(Debug, Default)]
struct SharedFiles {
    report: Mutex<FileReport>,
    /// Starts the checkpoint and the purge that may reopen the gate.
    gate_closed: Notify,
    /// False for a member that was started without a [`Node`](crate::node::Node).
    has_identity: bool,
    /// The file whose loss has ended the work.
    lost: OnceLock<String>,
}

impl SharedFiles {
    fn report(&self) -> MutexGuard<'_, FileReport> {
        self.report.lock().expect("only one task uses the report")
    }
}

/// The part of the [`SpaceDemand`](crate::gate::SpaceDemand) that only the storage thread can measure.
#[derive(Clone, Copy, Debug, Default)]
struct FileReport {
    rewrite_bytes: u64,
    reserve_file_bytes: u64,
    spares_fail: bool,
}

/// Returns the log growth that triggers the next checkpoint: `bytes_max` minus up to 25% jitter. All members have the
/// same log, so without jitter their disks and apply threads would be busy at the same time.
fn checkpoint_bytes(bytes_max: u64, own: MemberId, last: LogIndex) -> u64 {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((own.0, last.0));
    bytes_max - hash % (bytes_max / 4).max(1)
}

/// The most recent checkpoint request.
struct CheckpointRequest {
    /// False until the first checkpoint since startup is requested.
    is_attempt: bool,
    at: Instant,
    bytes: u64,
    /// The index of the latest checkpoint at the time of the request.
    index: LogIndex,
    compacted: Revision,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn checkpoints_are_jittered_across_members() {
        let positions = |member| {
            let next = move |at: &u64| {
                Some(at + checkpoint_bytes(CHECKPOINT_BYTES, MemberId(member), LogIndex(at / 1000)))
            };
            Vec::from_iter(std::iter::successors(Some(0), next).take(200))
        };
        let (first, second) = (positions(1), positions(2));
        assert!(first.windows(2).all(|pair| pair[1] - pair[0] <= CHECKPOINT_BYTES));
        let is_shared = |at: &&u64| second.iter().any(|other| at.abs_diff(*other) < MIB);
        assert!(first.iter().filter(is_shared).count() < 30);
    }
}
