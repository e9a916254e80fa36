//! Measures disk space, memory and the quota, publishes the admission state, and logs its changes.

use super::{FAST_CHECK_INTERVAL, Maintenance, SharedFiles, TICK};
use crate::gate::{DiskPlan, SpaceDemand, Volumes, WriteAccess};
use almadia_command::planted::Mutant;
use almadia_disk::DiskError;
use almadia_store::internal::{advance_watch_clock, report_space_shortage};
use almadia_store::{View, ViewAges};
use std::mem::replace;
use std::time::Duration;
use tokio::time::Instant;

const MIB: u64 = 1 << 20;

/// Interval between reports of the largest prefixes.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

impl Maintenance {
    /// Polls free disk space independently of slow maintenance work. Each check is one cheap system call.
    ///
    /// Commands admitted before the gate closes are still written: at most a full proposal queue, and in practice those
    /// that arrive between two checks. They use the current segment, the preallocated spare files (2 or more), and
    /// files that the WAL writer creates within the headroom. A follower must store everything that the leader accepts,
    /// and the leader's disk may be larger, so the follower's WAL blocks once these files are full.
    pub(super) async fn watch(&self, files: &SharedFiles) {
        self.sizes
            .quota_bytes
            .set(self.limits.live_bytes_max.unwrap_or(0));
        let (mut views, started_at) = (ViewAges::default(), Instant::now());
        let (mut consumers, mut was_unknown, mut wal_waited) = (PrefixUsageLog::default(), false, false);
        loop {
            let (view, mut next) = (self.consensus.view(), self.gate.state());
            let view_age = views.sample(&view, started_at.elapsed());
            self.sizes.oldest_view_age_s.set(view_age.as_secs());
            advance_watch_clock(&self.watches, started_at.elapsed());
            let has_margin = self
                .limits
                .check(&mut next, view.sizes().live_bytes, self.index_usage(&view));
            let (volumes, demand, previous) =
                (self.read_volumes(&view), self.demand(&view, files), next.disk);
            let plan = match volumes {
                Ok(volumes) => previous.next(volumes, demand),
                Err(_) => previous.unmeasured(),
            };
            let access = self.gate.update(|state| {
                (state.disk, state.has_reserve) = (plan, demand.has_reserve);
                (state.memory, state.quota) = (next.memory, next.quota);
                state.access()
            });
            self.gate.renew_allowance();
            report_space_shortage(&self.watches, plan.store_is_short);
            self.wal.leave_free(plan.wal_headroom_bytes);
            self.sizes.deletion_bytes.set(demand.deletion_bytes);

            announce(&previous, &plan, files);
            if !replace(&mut was_unknown, volumes.is_err())
                && let Err(error) = volumes
            {
                tracing::warn!(%error, "failed to read the free space of the data volume; low disk space will not be detected");
            }
            self.check_wal(&mut wal_waited);
            if access != WriteAccess::Everything {
                consumers.report(&view, access.rejects_puts());
            }
            drop(view);
            let is_far = has_margin && (plan.is_ample || was_unknown);
            self.consensus
                .next_tick(if is_far { TICK } else { FAST_CHECK_INTERVAL })
                .await;
        }
    }

    /// Returns the size of the key index and its budget, if there is one.
    fn index_usage(&self, view: &View) -> Option<(u64, u64)> {
        let budget = Some(view.memory_plan().budget_bytes()).filter(|bytes| *bytes < u64::MAX);
        let process = self.limits.memory.as_ref().map(|memory| memory.bytes_max);
        self.sizes.memory_bytes_max.set(budget.or(process).unwrap_or(0));
        budget.map(|budget| (view.memory().index_bytes, budget))
    }

    fn read_volumes(&self, view: &View) -> Result<Volumes, DiskError> {
        let (mut data, wal) = (self.disk.space()?, self.disk.separate_wal_space().transpose()?);
        self.sizes.free_bytes.set(data.free_bytes);
        self.sizes.total_bytes.set(data.total_bytes);
        self.sizes.wal_free_bytes.set(wal.unwrap_or(data).free_bytes);
        self.sizes.wal_total_bytes.set(wal.unwrap_or(data).total_bytes);
        // The retained history is removed before its space is needed.
        data.free_bytes = data.free_bytes.saturating_add(view.retained_usage().bytes);
        Ok(Volumes { data, wal })
    }

    fn demand(&self, view: &View, files: &SharedFiles) -> SpaceDemand {
        let (store, files) = (view.disk_demand(), *files.report());
        SpaceDemand {
            unsaved_bytes: store.unsaved_put_bytes,
            rewrite_bytes: files.rewrite_bytes,
            deletion_bytes: store.deletion_bytes * u64::from(!Mutant::TombstonesDoNotFit.is_planted()),
            reserve_file_bytes: files.reserve_file_bytes,
            spare_bytes: self.wal.next_spare_bytes(),
            has_spare: self.wal.spares_ready() > 0,
            spares_fail: files.spares_fail,
            written_bytes: self.wal.counters().bytes,
            has_reserve: view.quotas().has_high_priority(),
        }
    }

    /// Alerts the operator if the WAL has no space for its next file, because the member then acknowledges nothing.
    fn check_wal(&self, waited: &mut bool) {
        match (replace(waited, self.wal.waits_for_room()), *waited) {
            (false, true) => tracing::error!(
                "disk is full: WAL writes are paused and this member cannot acknowledge entries. Free \
                 up space or enlarge the volume of the WAL"
            ),
            (true, false) => tracing::info!("WAL writes resumed: disk space is available again"),
            _ => {}
        }
    }
}

/// Tells the operator, and the work that frees space, when the disk begins or ceases to reject writes.
fn announce(previous: &DiskPlan, plan: &DiskPlan, files: &SharedFiles) {
    let stage = |plan: &DiskPlan| (plan.is_low(), plan.access == WriteAccess::Reclamation);
    let (free_mib, volume) = (plan.tightest.free_bytes / MIB, plan.tightest.volume);
    match plan.access {
        _ if stage(previous) == stage(plan) => {}
        WriteAccess::Everything | WriteAccess::NoLowPriority => {
            tracing::info!(free_mib, "disk space is available again; accepting puts");
        }
        WriteAccess::Reserve | WriteAccess::NoData => {
            files.gate_closed.notify_one();
            tracing::error!(
                free_mib,
                volume,
                needed_mib = plan.tightest.reopening_bytes().div_ceil(MIB),
                kept_for_deletions_mib = plan.tightest.deletion_bytes / MIB,
                "disk is nearly full. Puts are rejected until you delete keys and compact, free up space, or enlarge the volume"
            );
        }
        WriteAccess::Reclamation => tracing::error!(
            free_mib,
            volume,
            "no disk space for the next WAL file. Writes are rejected until you delete a range and compact, free up \
             space, or enlarge the volume"
        ),
    }
}

/// Logs the largest key prefixes while a limit is near or reached.
#[derive(Debug, Default)]
struct PrefixUsageLog {
    /// When the last report was made, and whether puts were rejected then.
    last: Option<(Instant, bool)>,
}

impl PrefixUsageLog {
    fn report(&mut self, view: &View, rejects_puts: bool) {
        let is_recent =
            |(at, rejected): (Instant, bool)| at.elapsed() < REPORT_INTERVAL && rejected >= rejects_puts;
        if self.last.is_some_and(is_recent) || view.sizes().keys == 0 {
            return;
        }
        self.last = Some((Instant::now(), rejects_puts));
        let consumers = view.space_consumers();
        tracing::warn!(
            largest_prefix = %consumers.largest,
            fastest_growing_prefix = %consumers.fastest_growing,
            "the store is running out of disk space, memory or storage quota. Run `almadia du` and `almadia top` to find the cause"
        );
    }
}
