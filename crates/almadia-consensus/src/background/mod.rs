//! Throttles a member's background work to protect request latency.
//!
//! Jobs run in time slices and pause after each one. [`controller`] sets the total share of time for all jobs, and each
//! job has a guaranteed minimum. Jobs are not throttled on an idle member.

mod controller;

use almadia_metrics::MetricsWriter;
use controller::{SHARE_MIN, ShareController};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Interval at which the share is adjusted. It also caps pauses, so that jobs notice a new share and are not penalized
/// for a stalled disk.
const PERIOD: Duration = Duration::from_millis(100);

/// A member is overloaded if most batches wait longer than this to be applied. Unlike the latency of requests, this
/// wait does not depend on the network or the WAL.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(25);

/// The timer resolution. Shorter pauses are accumulated until they reach it.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BackgroundJob {
    /// A snapshot or backup for a client.
    Snapshot,
    /// Sending a snapshot to a lagging member.
    CatchUp,
    /// Writing a checkpoint.
    Checkpoint,
    /// Dropping compacted versions from memory, and evicting values.
    Sweep,
    /// Rewriting segments without their dead records.
    GarbageCollection,
    /// Verifying the checksums of a segment.
    Scrub,
    /// Writing the retained history, or copying it between members.
    RetainedHistory,
    /// Filling a spare WAL file with zeros.
    WalPreallocation,
}

impl BackgroundJob {
    fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::CatchUp => "catch_up",
            Self::Checkpoint => "checkpoint",
            Self::Sweep => "sweep",
            Self::GarbageCollection => "garbage_collection",
            Self::Scrub => "scrub",
            Self::RetainedHistory => "retained_history",
            Self::WalPreallocation => "wal_preallocation",
        }
    }
}

/// Determines the minimum share of time that a job is guaranteed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Urgency {
    /// The lowest share, for work that can be delayed without exhausting any resource.
    Low,
    /// A quarter of the time.
    Normal,
    /// Half of the time.
    High,
}

/// A kind of latency that the scheduler protects.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Foreground {
    /// Time from the arrival of a log entry on this member until it is applied.
    Write,
    /// Time to confirm a linearizable read.
    Read,
}

/// Schedules the background work of one member. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct BackgroundScheduler(Arc<Mutex<SchedulerState>>);

#[derive(Debug, Default)]
struct SchedulerState {
    controller: ShareController,
    period_start: Option<Instant>,
    /// Time at which the accumulated pauses of all slices end.
    resume_at: Option<Instant>,
    jobs: BTreeMap<BackgroundJob, JobActivity>,
}

#[derive(Debug, Default)]
struct JobActivity {
    running_slices: u32,
    last_end: Option<Instant>,
    total: Duration,
}

/// A time slice of background work. If it is dropped, its duration is still charged to the shared budget.
#[derive(Debug)]
#[must_use]
pub struct WorkSlice {
    scheduler: BackgroundScheduler,
    job: BackgroundJob,
    started_at: Instant,
}

impl BackgroundScheduler {
    /// Records the latency of a batch of requests.
    pub fn record_latency(&self, kind: Foreground, latency: Duration) {
        self.schedule(Instant::now()).controller.record(kind, latency);
    }

    /// Records the start of applying a batch. `committed_at` is `None` if later commits have evicted its sample.
    pub(crate) fn record_apply_start(&self, committed_at: Option<Instant>) {
        let now = Instant::now();
        let is_late = committed_at.is_none_or(|at| now - at > APPLY_WAIT_MAX);
        self.schedule(now).controller.record_apply_start(is_late);
    }

    /// Begins a slice of a job.
    pub fn begin(&self, job: BackgroundJob) -> WorkSlice {
        let started_at = Instant::now();
        self.schedule(started_at)
            .jobs
            .entry(job)
            .or_default()
            .running_slices += 1;
        WorkSlice {
            scheduler: self.clone(),
            job,
            started_at,
        }
    }

    /// Runs `work` as one time slice, then sleeps for the resulting pause.
    pub async fn run<T>(&self, job: BackgroundJob, urgency: Urgency, work: impl Future<Output = T>) -> T {
        let slice = self.begin(job);
        let result = work.await;
        match slice.end(urgency) {
            Duration::ZERO => {}
            pause => tokio::time::sleep(pause).await,
        }
        result
    }

    /// Returns the names of the jobs that have run since `since`.
    pub fn active_since(&self, since: Instant) -> Vec<&'static str> {
        self.schedule(Instant::now())
            .active_since(since)
            .map(BackgroundJob::name)
            .collect()
    }

    /// Writes metrics for the current share and the time used by each job.
    #[rustfmt::skip] // One metric a line.
    pub fn write_metrics(&self, writer: &mut MetricsWriter) {
        let mut schedule = self.schedule(Instant::now());
        writer.gauge("almadia_background_share", "Fraction of the time that background work may use without delaying requests; 1 on an idle member.", schedule.controller.share());
        // The metric exists from the start.
        schedule.jobs.entry(BackgroundJob::Checkpoint).or_default();
        for (job, activity) in &schedule.jobs {
            writer.counter_of("almadia_background_seconds_total", "Total time in seconds spent on background work, excluding its pauses.", &[("work", job.name())], activity.total.as_secs_f64());
        }
    }

    /// Locks the schedule and ends the period lazily, so that an idle member needs no timer.
    fn schedule(&self, now: Instant) -> MutexGuard<'_, SchedulerState> {
        let mut schedule = self.0.lock().expect("no panic while the schedule is locked");
        let start = *schedule.period_start.get_or_insert(now);
        if now >= start + PERIOD {
            let had_work = schedule.active_since(start).next().is_some();
            schedule.controller.end_period(had_work);
            if now >= start + 2 * PERIOD {
                schedule.controller.end_period(had_work);
            }
            schedule.period_start = Some(now);
        }
        schedule
    }
}

impl SchedulerState {
    fn active_since(&self, since: Instant) -> impl Iterator<Item = BackgroundJob> {
        let jobs = self.jobs.iter();
        jobs.filter(move |(_, activity)| activity.running_slices > 0 || activity.last_end >= Some(since))
            .map(|(job, _)| *job)
    }
}

impl WorkSlice {
    /// Ends the slice, and returns the pause before the job's next one.
    pub fn end(self, urgency: Urgency) -> Duration {
        let (scheduler, started_at) = (self.scheduler.clone(), self.started_at);
        drop(self);
        let now = Instant::now();
        let share_min = match urgency {
            Urgency::Low => SHARE_MIN,
            Urgency::Normal => 0.25,
            Urgency::High => 0.5,
        };
        let resume_at = scheduler.schedule(now).resume_at.unwrap_or(now);
        match (now - started_at, resume_at.saturating_duration_since(now)) {
            // A simulated clock would never advance beside a job that neither takes time nor sleeps.
            (Duration::ZERO, _) => PAUSE_MIN,
            (_, pause) if pause < PAUSE_MIN => Duration::ZERO,
            (worked, pause) => pause.min(pause_for(worked, share_min)),
        }
    }
}

impl Drop for WorkSlice {
    fn drop(&mut self) {
        let now = Instant::now();
        let (worked, mut schedule) = (now - self.started_at, self.scheduler.schedule(now));
        let activity = schedule.jobs.entry(self.job).or_default();
        activity.running_slices -= 1;
        activity.last_end = Some(now);
        activity.total += worked;
        let owed = schedule
            .resume_at
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(self.started_at));
        let pause = pause_for(worked, schedule.controller.share());
        schedule.resume_at = (!pause.is_zero()).then(|| now + (owed + pause).min(PERIOD));
    }
}

fn pause_for(worked: Duration, share: f64) -> Duration {
    worked.mul_f64(1.0 / share - 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    /// Returns the milliseconds that each job runs in one second while request latency keeps rising.
    async fn worked_ms(has_requests: bool, jobs: &[Urgency]) -> Vec<u32> {
        let scheduler = BackgroundScheduler::default();
        let (requests, started_at) = (scheduler.clone(), Instant::now());
        tokio::spawn(async move {
            for _ in 0..200 * u32::from(has_requests) {
                requests.record_latency(Foreground::Read, started_at.elapsed());
                sleep(PERIOD / 10).await;
            }
        });
        sleep(2 * PERIOD).await;
        let job = async |urgency: &Urgency| {
            let mut slices = 0;
            while started_at.elapsed() < 12 * PERIOD {
                scheduler
                    .run(BackgroundJob::Snapshot, *urgency, sleep(PAUSE_MIN))
                    .await;
                slices += 1;
            }
            slices
        };
        join_all(jobs.iter().map(job)).await
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_run_freely_when_idle_and_at_minimum_share_when_busy() {
        let jobs = [Urgency::Low, Urgency::Normal, Urgency::High];
        assert_eq!(worked_ms(false, &jobs).await, [1000; 3]);
        assert_eq!(worked_ms(true, &jobs).await, [32, 250, 500]);
    }

    #[tokio::test(start_paused = true)]
    async fn member_with_apply_backlog_is_not_idle() {
        for (wait, share) in [
            (Some(PAUSE_MIN), 1.0),
            (Some(PERIOD), SHARE_MIN),
            (None, SHARE_MIN),
        ] {
            let scheduler = BackgroundScheduler::default();
            scheduler.record_apply_start(wait.map(|wait| Instant::now() - wait));
            sleep(PERIOD).await;
            assert_eq!(scheduler.schedule(Instant::now()).controller.share(), share);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn active_since_lists_overlapping_jobs() {
        let (scheduler, before) = (BackgroundScheduler::default(), Instant::now());
        drop(scheduler.begin(BackgroundJob::Scrub));
        let _running = scheduler.begin(BackgroundJob::Checkpoint);
        sleep(PERIOD).await;
        assert_eq!(scheduler.active_since(before), ["checkpoint", "scrub"]);
        assert_eq!(scheduler.active_since(Instant::now()), ["checkpoint"]);
    }
}
