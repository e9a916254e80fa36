//! Runs file work on segments and checkpoints on one thread, one job after the other.
//!
//! Jobs are closures over the store's `Keeper`. They may block on the disk, and no request waits for them. In a simulation the
//! same jobs run in a task.

use crate::background::BackgroundScheduler;
use almadia_store::View;
use almadia_store::disk::{Keeper, KeeperError};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Jobs waiting at most; a caller that finds the queue full waits.
const JOBS_MAX: usize = 64;

/// Loads the newest view at any time, for long jobs. Cheap to clone.
#[derive(Clone)]
pub struct NewestView(Arc<dyn Fn() -> Arc<View> + Send + Sync>);

impl NewestView {
    /// Loads it with this function.
    pub fn new(load: impl Fn() -> Arc<View> + Send + Sync + 'static) -> Self {
        Self(Arc::new(load))
    }

    /// The newest view.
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

type JobFn = Box<dyn FnOnce(&mut Keeper) -> Completion + Send>;

enum Job {
    Do(JobFn),
    /// The last job. The response is sent when the thread has ended.
    End(oneshot::Sender<()>),
}

/// Queues jobs for the keeper. Cheap to clone. The keeper ends when it is asked to, or when all handles are dropped.
#[derive(Clone, Debug)]
pub struct KeeperHandle {
    jobs: mpsc::Sender<Job>,
    scheduler: BackgroundScheduler,
}

/// The keeper has ended: the member is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the storage thread has stopped because the member is shutting down")]
pub struct KeeperGone;

impl KeeperHandle {
    /// Starts a thread of its own for the keeper.
    ///
    /// # Errors
    /// When the thread cannot be created.
    pub fn spawn_thread(keeper: Keeper) -> std::io::Result<Self> {
        let (jobs, mut queue) = mpsc::channel::<Job>(JOBS_MAX);
        std::thread::Builder::new()
            .name("keeper".to_owned())
            .spawn(move || {
                let mut keeper = keeper;
                while let Some(job) = queue.blocking_recv() {
                    match job {
                        Job::Do(work) => work(&mut keeper)(),
                        Job::End(ended) => return end(keeper, queue, ended),
                    }
                }
            })?;
        Ok(Self {
            jobs,
            scheduler: BackgroundScheduler::default(),
        })
    }

    /// Runs the jobs in a task of the current runtime: for simulation, where a thread would break the order.
    pub fn spawn_inline(keeper: Keeper) -> Self {
        Self::spawn_slow(keeper, || Duration::ZERO)
    }

    /// Like [`KeeperHandle::spawn_inline`], and each job takes as long as `pace` returns. Its work on the disk is done in the
    /// middle of that time: a member that is killed in the second half has it on the disk, and no caller knows.
    pub fn spawn_slow(keeper: Keeper, mut pace: impl FnMut() -> Duration + Send + 'static) -> Self {
        let (jobs, mut queue) = mpsc::channel::<Job>(JOBS_MAX);
        tokio::spawn(async move {
            let mut keeper = keeper;
            while let Some(job) = queue.recv().await {
                match job {
                    Job::Do(work) => {
                        let half = pace() / 2;
                        sleep_unless_zero(half).await;
                        let complete = work(&mut keeper);
                        sleep_unless_zero(half).await;
                        complete();
                    }
                    Job::End(ended) => return end(keeper, queue, ended),
                }
            }
        });
        Self {
            jobs,
            scheduler: BackgroundScheduler::default(),
        }
    }

    /// Paces the long jobs of this keeper, and the member's other background work.
    pub fn scheduler(&self) -> &BackgroundScheduler {
        &self.scheduler
    }

    /// Runs a job and waits for its result.
    ///
    /// # Errors
    /// [`KeeperGone`] when the keeper has ended.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Keeper) -> T + Send + 'static,
    ) -> Result<T, KeeperGone> {
        let (tx, rx) = oneshot::channel();
        let work: JobFn = Box::new(move |keeper| {
            let done = job(keeper);
            Box::new(move || {
                // The caller may have given up; the job's effect on disk remains.
                let _ = tx.send(done);
            })
        });
        self.jobs.send(Job::Do(work)).await.map_err(|_| KeeperGone)?;
        rx.await.map_err(|_| KeeperGone)
    }

    /// Reads data for a snapshot or a backup. If the data is corrupt, all segments are verified and the corrupt ones are rewritten
    /// from the newest view, so that the next attempt succeeds.
    ///
    /// # Errors
    /// A message: the disk failed, or the data is corrupt.
    pub async fn read_out(
        &self,
        newest: NewestView,
        read: impl FnOnce() -> Result<Bytes, KeeperError> + Send + 'static,
    ) -> Result<Bytes, String> {
        let work = move |keeper: &mut Keeper| {
            let read = read();
            if matches!(read, Err(KeeperError::Damaged(_))) {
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

    /// Stops the keeper after the queued jobs. When this returns no file is touched any more, although handles may be left.
    pub async fn end(&self) {
        let (tx, rx) = oneshot::channel();
        // A keeper that is gone has ended.
        if self.jobs.send(Job::End(tx)).await.is_ok() {
            let _ = rx.await;
        }
    }
}

/// A sleep of zero would still yield to other tasks.
async fn sleep_unless_zero(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Rejects further jobs, then reports that the keeper has stopped.
fn end(keeper: Keeper, queue: mpsc::Receiver<Job>, ended: oneshot::Sender<()>) {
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

    /// Jobs that were queued before are done before the end is reported, and none afterwards.
    #[tokio::test]
    async fn nothing_is_done_after_its_end() {
        let open = || {
            Keeper::open(Arc::new(MemDisk::new()), Options::deterministic())
                .unwrap()
                .0
        };
        for keeper in [
            KeeperHandle::spawn_thread(open()).unwrap(),
            KeeperHandle::spawn_inline(open()),
        ] {
            let done = Arc::new(AtomicUsize::new(0));
            for _ in 0..3 {
                let (keeper, done) = (keeper.clone(), done.clone());
                tokio::spawn(async move {
                    let work = move |_: &mut Keeper| done.fetch_add(1, Ordering::SeqCst);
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
            assert_eq!(after, Err(KeeperGone));
            assert_eq!(done.load(Ordering::SeqCst), before);
            keeper.end().await;
        }
    }

    /// A slow job is on the disk before its caller gets the result.
    #[tokio::test(start_paused = true)]
    async fn a_slow_job_is_done_before_it_is_reported() {
        let (keeper, _) = Keeper::open(Arc::new(MemDisk::new()), Options::deterministic()).unwrap();
        let keeper = KeeperHandle::spawn_slow(keeper, || Duration::from_millis(100));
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
