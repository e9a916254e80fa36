//! Runs a member's file I/O in tasks on the current runtime.

use almadia_consensus::{ApplyPace, StorageHandle};
use almadia_member::node::{StorageDriver, WalExitFuture};
use almadia_store::PagingBudget;
use almadia_store::disk::DiskStore;
use almadia_wal::{Options, Wal, Writer};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The simulated WAL sync latency, shared between clones. A change also affects the sync in progress.
#[derive(Clone, Default)]
pub struct SyncLatency(Arc<AtomicU64>);

impl SyncLatency {
    /// Sets the duration of a sync.
    pub fn set(&self, time: Duration) {
        self.0.store(time.as_millis() as u64, Ordering::Relaxed);
    }

    /// Waits for the duration of one sync.
    pub async fn pass(&self) {
        let started_at = Instant::now();
        while started_at.elapsed() < Duration::from_millis(self.0.load(Ordering::Relaxed)) {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A storage driver whose WAL task ends when it is dropped, as if the process had exited.
#[derive(Default)]
pub struct TestStorage {
    paging: Option<Arc<PagingBudget>>,
    sync_time: SyncLatency,
    job_time: SyncLatency,
    apply_pace: Option<ApplyPace>,
    has_small_wal: bool,
    log: JoinSet<()>,
    log_is_closed: Arc<AtomicBool>,
}

impl TestStorage {
    /// Creates a driver with slow WAL syncs.
    pub fn with_sync_time(sync_time: SyncLatency) -> Self {
        Self {
            sync_time,
            ..Self::default()
        }
    }

    /// Sets the duration of each job of the storage thread. A change does not affect the job in progress.
    #[must_use]
    pub fn with_job_time(self, job_time: SyncLatency) -> Self {
        Self { job_time, ..self }
    }

    /// Creates a driver that delays applying entries.
    pub fn with_apply_pace(pace: ApplyPace) -> Self {
        Self {
            apply_pace: Some(pace),
            ..Self::default()
        }
    }

    /// Uses WAL files of 256 KiB, so that a member fits on a volume that is quick to fill.
    #[must_use]
    pub fn with_small_wal(self) -> Self {
        Self {
            has_small_wal: true,
            ..self
        }
    }

    /// Creates a driver with a memory budget for the store.
    pub fn paged(paging: Arc<PagingBudget>) -> Self {
        Self {
            paging: Some(paging),
            ..Self::default()
        }
    }
}

impl StorageDriver for TestStorage {
    fn paging(&self) -> Option<Arc<PagingBudget>> {
        self.paging.clone()
    }

    fn apply_pace(&self) -> Option<ApplyPace> {
        self.apply_pace.clone()
    }

    fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> Options {
        let mut options = Options::new(life, Box::new(|error| panic!("the log failed: {error}")));
        if self.has_small_wal {
            (options.segment_bytes_min, options.segment_bytes_max) = (256 * 1024, 256 * 1024);
        }
        options
    }

    fn drive_log(&mut self, _: &Wal, writer: Writer) -> io::Result<()> {
        self.log
            .spawn(drive(writer, self.sync_time.clone(), self.log_is_closed.clone()));
        Ok(())
    }

    fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle> {
        let job_ms = self.job_time.0.clone();
        let pace = move || Duration::from_millis(job_ms.load(Ordering::Relaxed));
        Ok(StorageHandle::spawn_slow(keeper, pace))
    }

    fn log_end(&mut self) -> WalExitFuture {
        self.log_is_closed.store(true, Ordering::Relaxed);
        let log = std::mem::take(&mut self.log);
        Box::pin(async {
            log.join_all().await;
            Ok(())
        })
    }
}

/// Runs the WAL group commit loop, writing and syncing whenever data is pending.
async fn drive(mut writer: Writer, sync_time: SyncLatency, is_closed: Arc<AtomicBool>) {
    loop {
        let is_idle = !writer.step_write().expect("the disk of this world does not fail");
        if !is_idle {
            sync_time.pass().await;
            writer.step_sync().expect("the disk of this world does not fail");
        }
        if is_idle && is_closed.load(Ordering::Relaxed) {
            return;
        }
        let pause = if is_idle {
            Duration::from_micros(500)
        } else {
            Duration::ZERO
        };
        sleep(pause).await;
    }
}
