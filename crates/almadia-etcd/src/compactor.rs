//! Compacts the history by age or by number of revisions, on etcd's schedules.
//!
//! Configured by `--auto-compaction-mode` and `--auto-compaction-retention`. The leader proposes the compaction through
//! the log, as a client would. The other members track the schedule, so that a new leader continues it.

mod when_full;

use crate::backend::ApiBackend;
use almadia_command::{Actor, Command, Compact, Kind, Revision};
use almadia_member::ClientId;
use almadia_store::Refusal;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use when_full::{LowSpaceSchedule, StorageUsage};

/// Interval between compactions in revision mode, as in etcd.
const REVISION_PAUSE: Duration = Duration::from_secs(5 * 60);

/// Maximum interval between compactions in periodic mode, as in etcd.
const PERIOD_MAX: Duration = Duration::from_secs(60 * 60);

/// Number of checks per period in periodic mode.
const LOOKS: u32 = 10;

/// Interval between checks of the space that history uses.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// The automatic compaction policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Never compacts.
    #[default]
    Off,
    /// Compacts revisions older than this duration, and newer ones once they fill the memory budget.
    Age(Duration),
    /// Retains this number of revisions, or fewer once they fill the memory budget.
    Revisions(i64),
    /// Compacts the older half of the history when it is about to fill the volume or the memory budget, or keeps a
    /// snapshot from fitting on a follower.
    WhenFull,
}

/// Decides when to compact and to which revision. It reads no clock and proposes nothing.
#[derive(Debug)]
struct CompactionSchedule {
    kind: AutoCompaction,
    /// In periodic mode, the revisions sampled at recent checks, oldest first. Once the queue is full, the first is one
    /// retention period old.
    seen: VecDeque<Revision>,
    last_revision: Revision,
    last_success: Instant,
    has_compacted: bool,
}

impl CompactionSchedule {
    fn new(kind: AutoCompaction, now: Instant) -> Self {
        Self {
            kind,
            seen: VecDeque::new(),
            last_revision: Revision(0),
            last_success: now,
            has_compacted: false,
        }
    }

    /// Time until the next check; `None` without a retention.
    fn pause(&self) -> Option<Duration> {
        match self.kind {
            AutoCompaction::Off | AutoCompaction::WhenFull => None,
            AutoCompaction::Age(age) => Some(age.min(PERIOD_MAX) / LOOKS),
            AutoCompaction::Revisions(_) => Some(REVISION_PAUSE),
        }
    }

    /// Records the current revision. Called before each pause.
    fn note(&mut self, revision: Revision) {
        let AutoCompaction::Age(age) = self.kind else {
            return;
        };
        let pause = age.min(PERIOD_MAX) / LOOKS;
        let looks = age.as_nanos() / pause.as_nanos().max(1) + 1;
        self.seen.push_back(revision);
        while self.seen.len() as u128 > looks {
            self.seen.pop_front();
        }
    }

    /// Returns the revision to compact to if a compaction is due. Called after each pause.
    fn due(&self, revision: Revision, now: Instant) -> Option<Revision> {
        let (target, is_time) = match self.kind {
            AutoCompaction::Off | AutoCompaction::WhenFull => return None,
            AutoCompaction::Revisions(kept) => (Revision(revision.get() - kept), true),
            AutoCompaction::Age(age) => {
                // The first compaction waits for a full retention period.
                let interval = if self.has_compacted {
                    age.min(PERIOD_MAX)
                } else {
                    age
                };
                let is_time = now.saturating_duration_since(self.last_success) >= interval;
                (*self.seen.front()?, is_time)
            }
        };
        (is_time && target > Revision(0) && target != self.last_revision).then_some(target)
    }

    fn done(&mut self, target: Revision, now: Instant) {
        self.last_revision = target;
        self.last_success = now;
        self.has_compacted = true;
    }
}

/// Runs the compaction loop until the future is dropped.
pub(crate) async fn run<B: ApiBackend>(backend: Arc<B>, kind: AutoCompaction) {
    if kind != AutoCompaction::Off {
        tokio::join!(
            compact_on_schedule(&*backend, kind),
            compact_when_full(&*backend, kind)
        );
    }
}

async fn compact_on_schedule(backend: &impl ApiBackend, kind: AutoCompaction) {
    let mut schedule = CompactionSchedule::new(kind, now());
    while let Some(pause) = schedule.pause() {
        schedule.note(backend.view().revision());
        tokio::time::sleep(pause).await;
        if backend.status().is_leader
            && let Some(target) = schedule.due(backend.view().revision(), now())
            && compact(backend, target).await
        {
            schedule.done(target, now());
        }
    }
}

async fn compact_when_full(backend: &impl ApiBackend, kind: AutoCompaction) {
    let mut schedule = LowSpaceSchedule::new(kind != AutoCompaction::WhenFull);
    loop {
        tokio::time::sleep(FULL_PAUSE).await;
        if backend.status().is_leader
            && let Some(target) = schedule.due(&StorageUsage::of(backend))
        {
            compact(backend, target).await;
        }
    }
}

/// Proposes a compaction, logs its outcome, and returns whether the history is compacted up to `target`.
async fn compact(backend: &impl ApiBackend, target: Revision) -> bool {
    let revision = target.get();
    let command = Command {
        kind: Some(Kind::Compact(Compact {
            revision,
            physical: false,
        })),
        actor: Some(Actor::internal()),
    };
    match backend
        .propose(command.into(), ClientId::default(), None)
        .await
        .map(|applied| applied.outcome.result)
    {
        Ok(Ok(_) | Err(Refusal::Compacted)) => {
            tracing::info!(revision, "completed automatic compaction");
            return true;
        }
        Ok(Err(refusal)) => tracing::warn!(revision, %refusal, "automatic compaction was rejected"),
        Err(error) => tracing::warn!(revision, ?error, "automatic compaction failed; will retry"),
    }
    false
}

/// Reads tokio's clock, which tests can advance.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    /// Simulates one write per second and returns each compaction as `(second, revision)`.
    fn compactions(kind: AutoCompaction, seconds: u64) -> Vec<(u64, i64)> {
        let start = Instant::now();
        let mut schedule = CompactionSchedule::new(kind, start);
        let (mut second, mut compactions) = (0, Vec::new());
        let pause = schedule.pause().expect("it is on").as_secs();
        while second < seconds {
            schedule.note(Revision(second as i64));
            second += pause;
            let now = start + Duration::from_secs(second);
            if let Some(target) = schedule.due(Revision(second as i64), now) {
                compactions.push((second, target.get()));
                schedule.done(target, now);
            }
        }
        compactions
    }

    #[test]
    fn periodic_mode_compacts_by_age() {
        let age = |seconds| AutoCompaction::Age(Duration::from_secs(seconds));
        // 10 minutes: every 10 minutes, to about 10 minutes ago.
        let short = compactions(age(600), 1800);
        assert_eq!(short, [(720, 60), (1320, 660)]);
        // 3 hours: every hour from the third on, to 3 hours ago.
        let long = compactions(age(3 * HOUR), 6 * HOUR + 1);
        assert_eq!(long.len(), 3);
        for (second, revision) in long {
            let kept = second - u64::try_from(revision).unwrap();
            assert!((3 * HOUR..=3 * HOUR + 360).contains(&kept), "{second} {revision}");
        }
    }

    #[test]
    fn revision_mode_retains_configured_revisions() {
        let found = compactions(AutoCompaction::Revisions(1000), 1800);
        assert_eq!(found, [(1200, 200), (1500, 500), (1800, 800)]);
    }

    #[test]
    fn skips_compaction_without_new_revisions() {
        let start = Instant::now();
        let mut schedule = CompactionSchedule::new(AutoCompaction::Revisions(10), start);
        assert_eq!(schedule.due(Revision(50), start), Some(Revision(40)));
        schedule.done(Revision(40), start);
        assert_eq!(schedule.due(Revision(50), start), None);
        assert_eq!(CompactionSchedule::new(AutoCompaction::Off, start).pause(), None);
    }
}
