//! Runs segment and checkpoint I/O sequentially on the storage thread.
//!
//! Jobs are closures over the store's `DiskStore`. They may block on the disk, and no request waits for them. In a
//! simulation the same jobs run in a task.

use crate::background::BackgroundScheduler;
use almadia_store::View;
use almadia_store::disk::{DiskStore, StorageError};
use bytes::Bytes;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Maximum number of queued jobs. Callers wait while the queue is full.
const JOBS_MAX: usize = 64;

/// A handle through which long-running jobs load the latest view. Cheap to clone.
#[derive(Clone)]
pub struct NewestView(Arc<dyn Fn() -> Arc<View> + Send + Sync>);

impl NewestView {
    /// Creates a handle that calls `load`.
    pub fn new(load: impl Fn() -> Arc<View> + Send + Sync + 'static) -> Self {
        Self(Arc::new(load))
    }

    /// Returns the latest view.
    pub fn load(&self) -> Arc<View> {
        (self.0)()
    }
}

impl fmt::Debug for NewestView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NewestView")
    }
}

/// Sends the result of a job to its caller.
type Completion = Box<dyn FnOnce() + Send>;

type JobFn = Box<dyn FnOnce(&mut DiskStore) -> Completion + Send>;

enum StorageJob {
    Do(JobFn),
    /// Stops the thread and responds once it has stopped.
    End(oneshot::Sender<()>),
}

/// Queues jobs for the storage thread, which stops on request or when all handles are dropped. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StorageHandle {
    jobs: mpsc::Sender<StorageJob>,
    scheduler: BackgroundScheduler,
    awaited: Arc<AwaitedJobs>,
}

/// The number of jobs that callers wait for, and since when none has completed. Only the callers read the clock.
#[derive(Debug, Default)]
struct AwaitedJobs(Mutex<(usize, Option<Instant>)>);

struct AwaitedJob<'a>(&'a AwaitedJobs);

impl AwaitedJobs {
    fn begin(&self) -> AwaitedJob<'_> {
        let (count, since) = &mut *self.lock();
        *count += 1;
        since.get_or_insert_with(Instant::now);
        AwaitedJob(self)
    }

    fn lock(&self) -> MutexGuard<'_, (usize, Option<Instant>)> {
        self.0.lock().expect("no panic while the jobs are locked")
    }
}

impl AwaitedJob<'_> {
    fn complete(self) {
        self.0.lock().1 = Some(Instant::now());
    }
}

impl Drop for AwaitedJob<'_> {
    fn drop(&mut self) {
        let (count, since) = &mut *self.0.lock();
        *count -= 1;
        since.take_if(|_| *count == 0);
    }
}

/// The storage thread has stopped because the member is shutting down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the storage thread has stopped because the member is shutting down")]
pub struct StorageStopped;

impl StorageHandle {
    /// Spawns the storage thread.
    ///
    /// # Errors
    /// When the thread cannot be created.
    pub fn spawn_thread(keeper: DiskStore) -> std::io::Result<Self> {
        let (jobs, mut queue) = mpsc::channel::<StorageJob>(JOBS_MAX);
        std::thread::Builder::new()
            .name("keeper".to_owned())
            .spawn(move || {
                let mut keeper = keeper;
                while let Some(job) = queue.blocking_recv() {
                    match job {
                        StorageJob::Do(work) => work(&mut keeper)(),
                        StorageJob::End(ended) => return end(keeper, queue, ended),
                    }
                }
            })?;
        Ok(Self {
            awaited: Arc::default(),
            jobs,
            scheduler: BackgroundScheduler::default(),
        })
    }

    /// Runs the jobs in a task on the current runtime. Used in simulations, where a thread would break determinism.
    pub fn spawn_inline(keeper: DiskStore) -> Self {
        Self::spawn_slow(keeper, || Duration::ZERO)
    }

    /// Like [`StorageHandle::spawn_inline`], but each job takes the time that `pace` returns. The I/O happens halfway
    /// through, so a member can be killed after the write but before the caller is notified.
    pub fn spawn_slow(keeper: DiskStore, mut pace: impl FnMut() -> Duration + Send + 'static) -> Self {
        let (jobs, mut queue) = mpsc::channel::<StorageJob>(JOBS_MAX);
        tokio::spawn(async move {
            let mut keeper = keeper;
            while let Some(job) = queue.recv().await {
                match job {
                    StorageJob::Do(work) => {
                        let half = pace() / 2;
                        sleep_unless_zero(half).await;
                        let complete = work(&mut keeper);
                        sleep_unless_zero(half).await;
                        complete();
                    }
                    StorageJob::End(ended) => return end(keeper, queue, ended),
                }
            }
        });
        Self {
            jobs,
            awaited: Arc::default(),
            scheduler: BackgroundScheduler::default(),
        }
    }

    /// Returns the scheduler that paces long storage jobs and other background work.
    pub fn scheduler(&self) -> &BackgroundScheduler {
        &self.scheduler
    }

    /// Runs a job and waits for its result.
    ///
    /// # Errors
    /// [`StorageStopped`] if the storage thread has stopped.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut DiskStore) -> T + Send + 'static,
    ) -> Result<T, StorageStopped> {
        let (tx, rx) = oneshot::channel();
        let work: JobFn = Box::new(move |keeper| {
            let done = job(keeper);
            Box::new(move || {
                // The caller may have given up; the job's effect on disk remains.
                let _ = tx.send(done);
            })
        });
        let awaited = self.awaited.begin();
        self.jobs
            .send(StorageJob::Do(work))
            .await
            .map_err(|_| StorageStopped)?;
        let done = rx.await;
        awaited.complete();
        done.map_err(|_| StorageStopped)
    }

    /// The time for which callers have waited without any job completing.
    pub(crate) fn busy_for(&self) -> Duration {
        self.awaited
            .lock()
            .1
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Reads data for a snapshot or a backup. If the data is corrupt, all segments are verified and the corrupt ones are rewritten
    /// from the newest view, so that the next attempt succeeds.
    ///
    /// # Errors
    /// Fails on a disk error or corrupt data.
    pub async fn read_out(
        &self,
        newest: NewestView,
        read: impl FnOnce() -> Result<Bytes, StorageError> + Send + 'static,
    ) -> Result<Bytes, String> {
        let work = move |keeper: &mut DiskStore| {
            let read = read();
            if matches!(read, Err(StorageError::Damaged(_))) {
                match keeper.scrub_all(&newest.load()) {
                    Ok(damages) => tracing::error!(
                        ?damages,
                        "found corrupt data segments and rewrote them; check the disk for hardware errors"
                    ),
                    Err(error) => {
                        tracing::error!(%error, "failed to verify or repair a data segment; check the disk for hardware errors");
                    }
                }
            }
            read
        };
        let read = self.run(work).await.map_err(|gone| gone.to_string())?;
        read.map_err(|error| error.to_string())
    }

    /// Stops the storage thread after the queued jobs. No file is accessed after this returns, even if handles remain.
    pub async fn end(&self) {
        let (tx, rx) = oneshot::channel();
        // If the send fails, the thread has already stopped.
        if self.jobs.send(StorageJob::End(tx)).await.is_ok() {
            let _ = rx.await;
        }
    }
}

/// Skips a zero-length sleep, which would still yield to other tasks.
async fn sleep_unless_zero(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Rejects further jobs, and then reports that the storage thread has stopped.
fn end(keeper: DiskStore, queue: mpsc::Receiver<StorageJob>, ended: oneshot::Sender<()>) {
    drop((keeper, queue));
    // The caller may have given up.
    let _ = ended.send(());
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_disk::MemDisk;
    use almadia_store::disk::Options;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn end_finishes_queued_jobs_and_rejects_later_ones() {
        let open = || {
            DiskStore::open(Arc::new(MemDisk::new()), Options::deterministic())
                .unwrap()
                .0
        };
        for keeper in [
            StorageHandle::spawn_thread(open()).unwrap(),
            StorageHandle::spawn_inline(open()),
        ] {
            let done = Arc::new(AtomicUsize::new(0));
            for _ in 0..3 {
                let (keeper, done) = (keeper.clone(), done.clone());
                tokio::spawn(async move {
                    let work = move |_: &mut DiskStore| done.fetch_add(1, Ordering::SeqCst);
                    keeper.run(work).await
                });
            }
            let counted = done.clone();
            let own = keeper.run(move |_| counted.fetch_add(1, Ordering::SeqCst));
            let (own, ()) = tokio::join!(biased; own, keeper.end());
            own.expect("it stood before the end");
            let before = done.load(Ordering::SeqCst);
            assert!(before >= 1);
            let counted = done.clone();
            let after = keeper.run(move |_| counted.fetch_add(1, Ordering::SeqCst)).await;
            assert_eq!(after, Err(StorageStopped));
            assert_eq!(done.load(Ordering::SeqCst), before);
            keeper.end().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_job_runs_before_its_result_is_reported() {
        let (keeper, _) = DiskStore::open(Arc::new(MemDisk::new()), Options::deterministic()).unwrap();
        let keeper = StorageHandle::spawn_slow(keeper, || Duration::from_millis(100));
        let done = Arc::new(AtomicUsize::new(0));
        let counted = done.clone();
        let caller =
            tokio::spawn(async move { keeper.run(move |_| counted.fetch_add(1, Ordering::SeqCst)).await });
        for (after_ms, is_done, is_reported) in [(40, 0, false), (40, 1, false), (40, 1, true)] {
            tokio::time::sleep(Duration::from_millis(after_ms)).await;
            let seen = (done.load(Ordering::SeqCst), caller.is_finished());
            assert_eq!(seen, (is_done, is_reported));
        }
    }
}
