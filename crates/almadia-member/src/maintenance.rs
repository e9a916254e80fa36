//! Runs a member's background work: checkpoints, purges, compaction, garbage collection, disk space checks.
//!
//! The work runs on the storage thread or in small increments, so it does not delay requests.

mod purge;
mod reclaim;
mod repair;
mod reserve;
mod retention;
mod space;
mod spares;

pub(crate) use repair::{RepairRecords, send_records};

use crate::gate::{DiskSpace, SpaceGate, WriteAccess};
use crate::limits::Limits;
use crate::waiters::ProposalWaiters;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, MemberId, Revision};
use almadia_consensus::{BackgroundJob, Consensus, ConsensusStopped, PeerNetwork, StorageHandle};
use almadia_disk::Disk;
use almadia_metrics::{Gauge, metrics};
use almadia_store::disk::{DiskStore, ScrubResult};
use almadia_store::{View, ViewAges};
use almadia_wal::{Wal, WalError};
use reserve::{DiskReading, DiskReserve, PrefixUsageLog};
use retention::LogRetention;
use space::{SpaceRequirement, Volumes, volume_share};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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

/// Limits the headroom for rewriting a segment to 1/N of the volume. Earlier releases wrote larger segments.
const REWRITE_VOLUME_SHARE: u64 = 8;

/// Free space is ample above this multiple of the headroom. Clients cannot write that much between two slow checks.
const AMPLE_SPACE_FACTOR: u64 = 16;

metrics! {
    /// File, volume and memory sizes as of the last maintenance pass.
    #[derive(Clone, Debug)]
    pub struct SizeMetrics {
        pub disk_bytes: Gauge
            => "almadia_data_files_bytes", "Size in bytes of the store's segment files and manifest, excluding the WAL (see almadia_wal_bytes).";
        /// Bytes that a defragmentation would free.
        pub reclaimable_bytes: Gauge;
        /// Bytes that can be written before puts are rejected.
        pub writable_bytes: Gauge;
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
    pub gate: SpaceGate,
    /// The memory and quota limits.
    pub limits: Limits,
    /// [`CHECKPOINT_BYTES`], or less in a simulation.
    pub checkpoint_bytes: u64,
    /// The size metrics that this task updates.
    pub sizes: Arc<SizeMetrics>,
    /// The proposal waiters, from which cancelled callers are removed periodically.
    pub waiters: Arc<ProposalWaiters>,
}

impl Maintenance {
    /// Runs maintenance until consensus stops.
    pub async fn run(self) {
        let files = DiskState::default();
        tokio::select! {
            biased;
            () = self.work(&files) => {}
            () = self.watch(&files) => {}
            _ = self.free_memory() => {}
            _ = self.free_disk() => {}
            _ = self.repair() => {}
        }
    }

    async fn work(&self, files: &DiskState) {
        let mut ticks = self.consensus.ticks(TICK);
        let mut checkpoint = self.checkpoint_request();
        let mut scrubbed = Instant::now();
        let mut retention = LogRetention::new(self.checkpoint_bytes);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                () = files.gate_closed.notified() => {}
                () = self.fill_spares(files) => {}
            }
            if scrubbed.elapsed() >= SCRUB_INTERVAL {
                scrubbed = Instant::now();
                self.scrub().await;
            }
            if let Err(error) = self.tick(&mut checkpoint, &mut retention, files).await {
                tracing::debug!(%error, "background maintenance stopped");
                return;
            }
        }
    }

    async fn tick(
        &self,
        checkpoint: &mut CheckpointRequest,
        retention: &mut LogRetention,
        files: &DiskState,
    ) -> Result<(), ConsensusStopped> {
        self.waiters.sweep();
        // Spare files come first: a checkpoint that takes the last free space would leave the log without them.
        self.prepare_files(files).await?;

        let log_is_short = files.log_is_short.load(Ordering::Relaxed) || self.wal.waits_for_room();
        if self.checkpoint_is_due(checkpoint, log_is_short) {
            *checkpoint = CheckpointRequest {
                is_attempt: true,
                ..self.checkpoint_request()
            };
            self.consensus.checkpoint().await?;
        }
        self.purge(checkpoint.index, retention, log_is_short).await?;
        if self.gate.is_disk_low() {
            // Writes wait for the purged files, which can be reused once the purge is synced.
            self.consensus.next_tick(FAST_CHECK_INTERVAL).await;
            self.prepare_files(files).await?;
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
        let progress = self.consensus.progress();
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
        let holds_headroom = self.gate.is_disk_low() && demand.unsaved_tombstone_bytes > 0;
        // A checkpoint that cannot fit would only make the member unready sooner.
        let frees_log =
            log_is_short && (self.sizes.free_bytes.get() > unsaved_bytes || self.wal.spares_ready() == 0);
        let age_max = if has_failed || frees_log || holds_headroom {
            URGENT_CHECKPOINT_AGE
        } else {
            CHECKPOINT_AGE
        };
        // While space is short, the log must not outgrow its spare files: only a checkpoint frees its space.
        let bytes_max = if self.gate.is_disk_low() {
            self.wal.next_spare_bytes()
        } else {
            let volume = Volumes::read(&*self.disk).map_or(u64::MAX, Volumes::smallest_bytes);
            checkpoint_bytes(self.checkpoint_bytes, self.own, last.index).min(volume / 16)
        };
        // Garbage collection sees a compaction only up to the checkpointed revision, and a checkpoint that failed may fit now.
        let frees_space = self.gate.is_disk_low() && self.consensus.view().compacted() > last.compacted;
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

    async fn prepare_files(&self, files: &DiskState) -> Result<(), ConsensusStopped> {
        let (wal, sizes) = (self.wal.clone(), self.sizes.clone());
        let headroom_bytes = files.headroom_bytes.load(Ordering::Relaxed);
        let is_paced = files.paces_spares();
        let now_ms = self.consensus.clock().now_ms().unwrap_or(0);
        let work = move |keeper: &mut DiskStore, view: &View| {
            keeper.set_headroom_bytes(headroom_bytes);
            keeper.trim_retained_history(view, now_ms);
            let spares = if is_paced {
                wal.recycle_segments()
            } else {
                wal.prepare_spares()
            };
            sizes.measure_files(keeper, view);
            (
                spares.err(),
                keeper.rewrite_bytes_max() + 2 * keeper.manifest_bytes(),
                keeper.reserve_bytes(),
            )
        };
        let (spares, rewrite_bytes, reserve_bytes) = self.on_keeper(work).await?;
        files.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
        files.rewrite_bytes.store(rewrite_bytes, Ordering::Relaxed);
        if matches!(spares, Some(WalError::Closed)) {
            // The member is stopping, which says nothing about its disk.
            return Ok(());
        }
        let is_new = set_flag(&files.spares_fail, spares.is_some());
        if let Some(error) = spares.filter(|_| is_new) {
            tracing::warn!(%error, "failed to preallocate WAL files; rejecting writes until a retry succeeds. Check the free \
             space on the volume of the WAL");
        }

        Ok(())
    }

    /// Polls free disk space independently of slow maintenance work. Each check is one cheap system call.
    ///
    /// Commands admitted before the gate closes are still written: at most a full proposal queue, and in practice those
    /// that arrive between two checks. They use the current segment, the preallocated spare files (2 or more), and
    /// files that the WAL writer creates within the headroom. A follower must store everything that the leader accepts,
    /// and the leader's disk may be larger, so the follower's WAL blocks once these files are full.
    async fn watch(&self, files: &DiskState) {
        let quota = self.limits.live_bytes_max.unwrap_or(0);
        self.sizes.quota_bytes.set(quota);
        let (mut reserve, mut consumers) = (DiskReserve::default(), PrefixUsageLog::default());
        let (mut views, started_at) = (ViewAges::default(), Instant::now());
        loop {
            let view_age = views.sample(&self.consensus.view(), started_at.elapsed());
            self.sizes.oldest_view_age_s.set(view_age.as_secs());
            self.gate
                .set_has_reserve(self.consensus.view().quotas().has_high_priority());
            let has_margin = self.check_limits();
            let pause = match Volumes::read(&*self.disk) {
                Ok(volumes) => {
                    set_flag(&files.space_unknown, false);
                    self.sizes.free_bytes.set(volumes.data.free_bytes);
                    self.sizes.total_bytes.set(volumes.data.total_bytes);
                    self.sizes.wal_free_bytes.set(volumes.wal.free_bytes);
                    self.sizes.wal_total_bytes.set(volumes.wal.total_bytes);
                    // The retained history is removed before its space is needed.
                    let volumes = volumes.with_reclaimed(self.consensus.view().retained_usage().bytes);
                    self.check_space(volumes, files, &mut reserve)
                }
                Err(error) => {
                    self.gate.allowance().renew(u64::MAX, u64::MAX);
                    self.wal.leave_free(0);
                    if set_flag(&files.space_unknown, true) {
                        tracing::warn!(%error, "failed to read the free space of the data volume; low disk space will not be detected");
                    }
                    TICK
                }
            };
            self.check_wal(files);
            if self.gate.access() != WriteAccess::Everything {
                consumers.report(&self.consensus.view(), self.gate.rejects_puts());
            }
            self.consensus
                .next_tick(if has_margin { pause } else { FAST_CHECK_INTERVAL })
                .await;
        }
    }

    /// Updates the gate from memory and quota usage. Returns true if no limit is near.
    fn check_limits(&self) -> bool {
        let view = self.consensus.view();
        let budget = view
            .paging()
            .map(|paging| paging.budget_bytes())
            .filter(|bytes| *bytes < u64::MAX);
        let process = self.limits.memory.as_ref().map(|memory| memory.bytes_max);
        self.sizes.memory_bytes_max.set(budget.or(process).unwrap_or(0));
        let index = budget.map(|budget| (view.memory().index_bytes, budget));
        self.limits.check(&self.gate, view.sizes().live_bytes, index)
    }

    /// Alerts the operator if the WAL has no space for its next file, because the member then acknowledges nothing.
    fn check_wal(&self, files: &DiskState) {
        let waits = self.wal.waits_for_room();
        if set_flag(&files.log_waits, waits) {
            if waits {
                tracing::error!(
                    "disk is full: WAL writes are paused and this member cannot acknowledge entries. Free \
                     up space or enlarge the volume of the WAL"
                );
            } else {
                tracing::info!("WAL writes resumed: disk space is available again");
            }
        }
    }

    fn space_requirement(&self, volumes: Volumes, files: &DiskState) -> SpaceRequirement {
        let demand = self.consensus.view().disk_demand();
        let rewrite_bytes = files
            .rewrite_bytes
            .load(Ordering::Relaxed)
            .min(volumes.data.total_bytes / REWRITE_VOLUME_SHARE);
        SpaceRequirement {
            spare_bytes: self.wal.next_spare_bytes(),
            checkpoint_bytes: demand.unsaved_put_bytes + rewrite_bytes,
            deletion_bytes: demand.deletion_bytes * u64::from(!Mutant::TombstonesDoNotFit.is_planted()),
            spares_ready: self.wal.spares_ready(),
            spares_fail: files.spares_fail.load(Ordering::Relaxed),
            has_reserve: self.gate.has_reserve(),
        }
    }

    /// Tells admission, the WAL, purges and garbage collection how much space must stay free.
    fn share_requirement(&self, need: SpaceRequirement, volumes: Volumes, files: &DiskState) {
        let (free_bytes, kept_bytes) = (
            volumes.data.free_bytes,
            need.checkpoint_bytes + need.deletion_bytes,
        );
        let available_bytes = free_bytes.saturating_add(files.reserve_bytes.load(Ordering::Relaxed));
        self.gate
            .allowance()
            .renew(free_bytes.saturating_sub(kept_bytes), available_bytes);
        if volumes.is_shared {
            self.wal.leave_free(kept_bytes);
        }
        let wal_bytes_min = if volumes.is_shared {
            need.spare_bytes
        } else {
            need.of_wal().reopening_bytes(volumes.wal)
        };
        set_flag(
            &files.log_is_short,
            need.spares_fail || volumes.wal.free_bytes < wal_bytes_min,
        );
        files
            .headroom_bytes
            .store(need.reopening_bytes(volumes.data), Ordering::Relaxed);
        self.sizes.deletion_bytes.set(need.deletion_bytes);
    }

    /// Updates the gate from the free disk space. Returns the time until the next check.
    fn check_space(&self, volumes: Volumes, files: &DiskState, reserve: &mut DiskReserve) -> Duration {
        let written = self.wal.counters().bytes;
        let data_need = self.space_requirement(volumes, files);
        self.share_requirement(data_need, volumes, files);
        let (volume, space, need) = data_need.tightest(volumes);
        let level = need
            .level(space, self.gate.is_disk_low())
            .min(need.worst_level(volumes.wal));
        let margin = reserve.margin(DiskReading {
            level,
            free_bytes: space.free_bytes.saturating_sub(need.deletion_bytes),
            headroom_bytes: need.working_bytes(space),
            low_priority_bytes: need.headroom(space) - need.deletion_bytes + volume_share(space),
            spare_bytes: need.spare_bytes,
            written_bytes: written,
        });
        self.gate.set_margin(None, margin);
        if self.gate.set(level) {
            let free_mib = space.free_bytes / (1024 * 1024);
            match level {
                DiskSpace::Sufficient => {
                    tracing::info!(free_mib, "disk space is available again; accepting puts")
                }
                DiskSpace::Low => {
                    files.gate_closed.notify_one();
                    tracing::error!(
                        free_mib,
                        volume,
                        needed_mib = need.reopening_bytes(space).div_ceil(1024 * 1024),
                        kept_for_deletions_mib = need.deletion_bytes / (1024 * 1024),
                        "disk is nearly full. Puts are rejected until you delete keys and compact, free up space, or enlarge the volume"
                    );
                }
                DiskSpace::Exhausted => {
                    tracing::error!(
                        free_mib,
                        volume,
                        "no disk space for the next WAL file. Writes are rejected until you delete a range and compact, free up \
                         space, or enlarge the volume"
                    );
                }
            }
        }
        let writable_bytes = match level {
            DiskSpace::Sufficient => data_need.writable_bytes(volumes.data),
            DiskSpace::Low | DiskSpace::Exhausted => 0,
        };
        self.sizes.writable_bytes.set(writable_bytes);
        let has_margin =
            level == DiskSpace::Sufficient && space.free_bytes / AMPLE_SPACE_FACTOR >= need.headroom(space);
        set_flag(&files.has_ample_space, has_margin);
        if has_margin { TICK } else { FAST_CHECK_INTERVAL }
    }
}

/// State shared by [`Maintenance::work`] and [`Maintenance::watch`], including flags that deduplicate log messages.
#[derive(Debug, Default)]
struct DiskState {
    /// The free space that garbage collection needs for one segment and its manifests.
    rewrite_bytes: AtomicU64,
    /// The size of the store's reserve file.
    reserve_bytes: AtomicU64,
    /// The free space on the data volume at which puts are accepted.
    headroom_bytes: AtomicU64,
    /// The log has little or no space to grow.
    log_is_short: AtomicBool,
    /// Starts the checkpoint and the purge that may reopen the gate.
    gate_closed: Notify,
    /// The last attempt to prepare spare files failed.
    spares_fail: AtomicBool,
    /// See [`AMPLE_SPACE_FACTOR`].
    has_ample_space: AtomicBool,
    /// The log has no space for its next file.
    log_waits: AtomicBool,
    /// The disk does not report its free space.
    space_unknown: AtomicBool,
}

/// Sets a flag. Returns true if it changed.
fn set_flag(flag: &AtomicBool, value: bool) -> bool {
    flag.swap(value, Ordering::Relaxed) != value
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
