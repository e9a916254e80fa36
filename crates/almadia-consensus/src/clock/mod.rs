//! Provides the cluster clock, which timestamps log entries.
//!
//! The voters report their wall clocks in their responses to heartbeats. The leader derives one time from them
//! ([`rules`]) and sends it with its heartbeats. Between heartbeats, and across elections, each member advances that
//! time by its monotonic clock. No member stamps an entry with its own wall clock. Raft's safety does not depend on
//! this module.

pub(crate) mod rules;

use crate::wire::control::WireClusterTime;
use almadia_command::Term;
use almadia_command::planted::Mutant;
use rules::ClockAnchor;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Maximum wait for a leader's first timestamp. After that, a leader that can commit allows untimestamped proposals.
pub(crate) const STAMP_WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns a member's wall-clock time, in milliseconds since the Unix epoch.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The wall-clock time on which the members agree.
pub struct ClusterClock {
    wall_clock: OnceLock<WallClock>,
    origin: Instant,
    state: watch::Sender<ClockState>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ClockState {
    anchor: Option<ClockAnchor>,
    /// The latest term in which no timestamp is expected, so that proposals do not wait for one.
    unavailable_in: Option<Term>,
}

impl fmt::Debug for ClusterClock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClusterClock({:?})", self.now_ms())
    }
}

impl ClusterClock {
    pub(crate) fn new() -> Self {
        Self {
            wall_clock: OnceLock::new(),
            origin: Instant::now(),
            state: watch::Sender::default(),
        }
    }

    /// Returns the time in milliseconds since the Unix epoch, or `None` until a leader has provided it. A correction
    /// may move it backwards, but the log time never decreases.
    pub fn now_ms(&self) -> Option<u64> {
        if Mutant::OwnClockTrusted.is_planted() {
            return self.wall_ms();
        }
        Some(self.anchor()?.time_at(self.monotonic_ms()))
    }

    /// Returns the timestamp for proposals in `term`, or 0 if there is none, as under a leader of an earlier release.
    /// After startup, waits until the leader provides a time or reports that it has none. The caller cancels the wait
    /// if the leader changes.
    pub async fn wait_for_stamp_ms(&self, term: Term) -> u64 {
        let is_settled = |state: &ClockState| state.anchor.is_some() || state.unavailable_in >= Some(term);
        if self.wall_clock.get().is_some() && !is_settled(&self.state.borrow()) {
            let mut state = self.state.subscribe();
            tokio::select! {
                biased;
                _ = state.wait_for(is_settled) => {}
                () = sleep(STAMP_WAIT_MAX), if Mutant::TimeNotAwaited.is_planted() => {}
            }
        }
        self.now_ms().unwrap_or(0)
    }

    /// Like [`ClusterClock::wait_for_stamp_ms`], with a 3 s timeout. Only the leader of `term` may call this.
    pub async fn stamp_ms(&self, term: Term) -> u64 {
        let stamp = timeout(STAMP_WAIT_MAX, self.wait_for_stamp_ms(term)).await;
        stamp.unwrap_or_else(|_| {
            self.set_unavailable(term);
            0
        })
    }

    /// How far this member's wall clock is ahead of the cluster clock; negative when it is behind.
    pub fn offset_ms(&self) -> Option<i64> {
        let offset = i128::from(self.wall_ms()?) - i128::from(self.now_ms()?);
        Some(i64::try_from(offset).unwrap_or(if offset < 0 { i64::MIN } else { i64::MAX }))
    }

    /// Whether the log time is ahead of the voters' wall clocks, so that the cluster clock runs at a reduced rate.
    pub fn is_slowed(&self) -> bool {
        self.anchor().is_some_and(|anchor| anchor.is_slowed)
    }

    /// Sets the wall clock. Only the first call has an effect.
    pub(crate) fn set_wall_clock(&self, clock: WallClock) {
        self.wall_clock.get_or_init(|| clock);
    }

    pub(crate) fn wall_ms(&self) -> Option<u64> {
        self.wall_clock.get().map(|clock| clock())
    }

    /// Returns the time to send in this leader's heartbeats.
    pub(crate) fn for_heartbeat(&self, term: Term) -> Option<WireClusterTime> {
        let state = *self.state.borrow();
        let Some(anchor) = state.anchor else {
            let is_pending = self.wall_clock.get().is_some() && state.unavailable_in < Some(term);
            return is_pending.then(WireClusterTime::default);
        };
        Some(WireClusterTime {
            time_ms: anchor.time_at(self.monotonic_ms()),
            is_slowed: anchor.is_slowed,
        })
    }

    /// Adopts the time in a heartbeat from the current leader.
    pub(crate) fn follow(&self, term: Term, received: Option<WireClusterTime>) {
        match received {
            None => self.set_unavailable(term),
            Some(WireClusterTime { time_ms: 0, .. }) => {}
            Some(WireClusterTime { time_ms, is_slowed }) => self.set_anchor(ClockAnchor {
                time_ms,
                monotonic_ms: self.monotonic_ms(),
                is_slowed,
            }),
        }
    }

    pub(crate) fn anchor(&self) -> Option<ClockAnchor> {
        self.state.borrow().anchor
    }

    pub(crate) fn set_anchor(&self, anchor: ClockAnchor) {
        self.state.send_modify(|state| state.anchor = Some(anchor));
    }

    pub(crate) fn set_unavailable(&self, term: Term) {
        self.state
            .send_modify(|state| state.unavailable_in = state.unavailable_in.max(Some(term)));
    }

    pub(crate) fn monotonic_ms(&self) -> u64 {
        to_ms(self.origin.elapsed())
    }
}

pub(crate) fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> ClusterClock {
        let clock = ClusterClock::new();
        clock.set_wall_clock(Arc::new(|| 9000));
        clock
    }

    #[tokio::test(start_paused = true)]
    async fn timestamp_waits_for_leader_and_ignores_local_clock() {
        let clock = clock();
        let heartbeats = async {
            clock.follow(Term(1), None);
            for time_ms in [0, 5000] {
                sleep(Duration::from_millis(100)).await;
                let is_slowed = false;
                clock.follow(Term(2), Some(WireClusterTime { time_ms, is_slowed }));
            }
        };
        assert_eq!(tokio::join!(clock.stamp_ms(Term(2)), heartbeats).0, 5000);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(clock.stamp_ms(Term(3)).await, 6000);
        assert_eq!(clock.offset_ms(), Some(3000));
    }

    #[tokio::test(start_paused = true)]
    async fn follower_omits_timestamp_only_if_leader_has_none() {
        let clock = clock();
        let heartbeats = async {
            sleep(2 * STAMP_WAIT_MAX).await;
            clock.follow(Term(1), Some(WireClusterTime::default()));
            sleep(2 * STAMP_WAIT_MAX).await;
            clock.follow(Term(1), None);
        };
        let started_at = Instant::now();
        let stamp = async { (clock.wait_for_stamp_ms(Term(1)).await, started_at.elapsed()) };
        assert_eq!(tokio::join!(stamp, heartbeats).0, (0, 4 * STAMP_WAIT_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn leader_without_time_delays_proposals_at_most_once() {
        let (clock, started_at) = (clock(), Instant::now());
        clock.follow(Term(1), None);
        for term in [1, 2, 2] {
            assert_eq!(clock.stamp_ms(Term(term)).await, 0);
        }
        assert_eq!(started_at.elapsed(), STAMP_WAIT_MAX);
    }
}
