//! Bounds the bytes that a member has proposed and not yet applied.
//!
//! The forward lane, the log and the disk are FIFO, so a write waits for all bytes in flight. Excess writes must
//! therefore wait in the fair queue. As in TCP Vegas, the window grows until batch latency is twice the idle latency,
//! so slow disks and long round trips get a large window. The caller supplies the time.
//!
//! Entries are also applied in FIFO order. While several users are writing, costly commands are therefore sent one at a
//! time, each followed by a pause equal to its duration.

use almadia_command::Ticket;
use almadia_store::{MemoryPlan, PagingBudget};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum window sizes for multiple users and for a single user.
const SHARED_BYTES_MIN: u64 = 256 * 1024;
const BYTES_MIN: u64 = 512 * 1024;

/// A single user may have 1/N of its backlog in flight, which delays other users by 1/N of that user's latency.
const BACKLOG_SHARE: u64 = 64;

/// Minimum throughput that the window allows, so that it grows immediately when disks slow down.
const BYTES_PER_MS_MIN: u64 = 4 * 1024;

/// With a single user, commands up to this size bypass the window, because large batches make puts cheap.
const SMALL_BYTES_MAX: u64 = 2 * 1024;

/// Commands of sparse flows up to this size always bypass the window.
const SPARSE_BYTES_MAX: u64 = 4 * 1024;

/// Minimum size charged per command, which approximates its fixed processing cost.
const COMMAND_BYTES_MIN: u64 = 1024;

/// Slack added to the target latency to absorb scheduling noise.
const LATENCY_SLACK: Duration = Duration::from_millis(2);

/// Interval between idle latency probes, aligned to the cluster clock so that all members drain their windows together.
const PROBE_PERIOD_MS: u64 = 1000;

/// The idle latency is the minimum over this many periods, so that a single stall does not inflate the window.
const IDLE_PERIODS: u64 = 5;

/// Minimum number of rounds between probes, each of which costs two rounds. Probes are skipped if rounds are too slow.
const PROBE_ROUNDS_MIN: u32 = 16;
const PROBE_LATENCY_MAX: Duration = Duration::from_millis(500);

/// Maximum pause after a costly command, whose measured duration may include an election.
const COSTLY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The batches in flight, and the limit on their bytes.
#[derive(Debug, Default)]
pub(super) struct SendWindow {
    paging: Option<Arc<PagingBudget>>,
    flights: Vec<InFlightBatch>,
    /// The window size derived from the measured latency.
    bytes: u64,
    /// (period, latency) samples taken under low load, ascending in both. The first holds the idle latency.
    idle_samples: VecDeque<(u64, Duration)>,
    last_latency: Duration,
    /// Whether the window has limited a batch, or the idle latency has proved too high, since the last probe. A probe
    /// delays commands by two rounds, so a load that the window does not affect causes none.
    needs_probe: bool,
    period: u64,
    rounds: u32,
    /// Whether the window is closed in order to measure the idle latency with a single command.
    is_probing: bool,
    /// The end of the pause after a costly command.
    costly_pause_end: Option<Instant>,
}

#[derive(Debug)]
struct InFlightBatch {
    tickets: RangeInclusive<Ticket>,
    bytes: u64,
    /// The latency measurement, which is taken for only one batch per round.
    timing: Option<BatchTiming>,
    /// When the batch was sent, if it has a costly command.
    costly_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct BatchTiming {
    sent_at: Instant,
    capacity: WindowCapacity,
    is_probe: bool,
}

/// The window capacity available to the next batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowCapacity {
    window: u64,
    window_max: u64,
    used: u64,
    is_shared: bool,
    /// Whether a costly command is in flight, or the pause after one has not ended.
    is_costly_blocked: bool,
    /// Whether the batch contains a costly command.
    has_costly: bool,
}

impl WindowCapacity {
    pub(super) fn has_costly_turn(&self) -> bool {
        !self.is_shared || !(self.is_costly_blocked || self.has_costly)
    }

    /// Like [`WindowCapacity::admit`], for a costly command that is allowed to be sent now.
    pub(super) fn admit_costly(&mut self, bytes: u64, is_sparse: bool) -> bool {
        let is_admitted = self.admit(bytes, is_sparse);
        self.has_costly |= is_admitted;
        is_admitted
    }

    /// Charges a command to the window and returns true, or returns false if it does not fit.
    pub(super) fn admit(&mut self, bytes: u64, is_sparse: bool) -> bool {
        if bytes <= SMALL_BYTES_MAX && !self.is_shared || bytes <= SPARSE_BYTES_MAX && is_sparse {
            return true;
        }
        if self.used >= self.window {
            return false;
        }
        // Two requests of any size fit, so that one is sent while the other is synced. A command that produces more than
        // the largest window fills it.
        self.used += match bytes > self.window_max {
            true => self.window_max,
            false => bytes.max(COMMAND_BYTES_MIN).min(self.window.div_ceil(2)),
        };
        true
    }

    pub(super) fn window(&self) -> u64 {
        self.window
    }
}

impl SendWindow {
    pub(super) fn new(paging: Option<Arc<PagingBudget>>) -> Self {
        Self {
            paging,
            ..Self::default()
        }
    }

    pub(super) fn costly_pause_end(&self) -> Option<Instant> {
        self.costly_pause_end
    }

    pub(super) fn has_flights(&self) -> bool {
        !self.flights.is_empty()
    }

    /// Returns the next batch's capacity at cluster time `time_ms`. `is_shared` is true if several users are writing.
    pub(super) fn capacity(&mut self, time_ms: u64, backlog_bytes: u64, is_shared: bool) -> WindowCapacity {
        let period = time_ms / PROBE_PERIOD_MS;
        if std::mem::replace(&mut self.period, period) != period {
            self.begin_period();
        }
        let bytes_min = match is_shared {
            true => SHARED_BYTES_MIN,
            false => BYTES_MIN.max(backlog_bytes / BACKLOG_SHARE),
        };
        let for_latency = (self.last_latency.as_millis() as u64).saturating_mul(BYTES_PER_MS_MIN);
        let window = self.bytes.max(bytes_min).max(for_latency).min(self.bytes_max());
        WindowCapacity {
            window: if self.is_probing { 1 } else { window },
            window_max: self.bytes_max(),
            used: self.in_flight_bytes(),
            is_shared,
            is_costly_blocked: self.costly_pause_end.is_some()
                || self.flights.iter().any(|flight| flight.costly_since.is_some()),
            has_costly: false,
        }
    }

    /// Records a sent batch and the remaining capacity.
    pub(super) fn sent(&mut self, tickets: RangeInclusive<Ticket>, capacity: WindowCapacity, now: Instant) {
        let before = self.in_flight_bytes();
        let is_probe = self.is_probing && before == 0;
        let is_timed = is_probe || self.flights.iter().all(|flight| flight.timing.is_none());
        if is_timed || capacity.used > before || capacity.has_costly {
            self.flights.push(InFlightBatch {
                tickets,
                bytes: capacity.used - before,
                costly_since: capacity.has_costly.then_some(now),
                timing: is_timed.then_some(BatchTiming {
                    sent_at: now,
                    capacity,
                    is_probe,
                }),
            });
        }
    }

    /// Releases the batches that are no longer pending.
    pub(super) fn settle(&mut self, now: Instant, is_pending: impl Fn(&RangeInclusive<Ticket>) -> bool) {
        let mut flights = std::mem::take(&mut self.flights);
        for flight in flights.extract_if(.., |flight| !is_pending(&flight.tickets)) {
            if let Some(since) = flight.costly_since {
                // The time of replication delays no other command.
                let apply_time = (now - since).saturating_sub(self.idle_latency().unwrap_or_default());
                self.costly_pause_end = Some(now + apply_time.min(COSTLY_PAUSE_MAX));
            }
            if let Some(timing) = flight.timing {
                self.end_round(timing, now - timing.sent_at);
            }
        }
        self.flights = flights;
        self.costly_pause_end.take_if(|end| *end <= now);
    }

    /// The maximum window size, equal to the log's limit on unsynced bytes.
    fn bytes_max(&self) -> u64 {
        MemoryPlan::of(self.paging.as_deref()).log_buffer_bytes()
    }

    fn in_flight_bytes(&self) -> u64 {
        self.flights.iter().map(|flight| flight.bytes).sum()
    }

    fn begin_period(&mut self) {
        if self.needs_probe && self.rounds >= PROBE_ROUNDS_MIN && !self.is_too_slow_to_probe() {
            (self.is_probing, self.needs_probe, self.rounds) = (true, false, 0);
        }
    }

    fn idle_latency(&self) -> Option<Duration> {
        self.idle_samples.front().map(|(_, latency)| *latency)
    }

    fn is_too_slow_to_probe(&self) -> bool {
        self.idle_latency().is_some_and(|idle| idle > PROBE_LATENCY_MAX)
    }

    fn record_idle(&mut self, latency: Duration) {
        let now = self.period;
        self.idle_samples
            .retain(|(period, earlier)| now.abs_diff(*period) < IDLE_PERIODS && *earlier < latency);
        if self.idle_samples.back().is_none_or(|(period, _)| *period != now) {
            self.idle_samples.push_back((now, latency));
        }
    }

    fn end_round(&mut self, timing: BatchTiming, latency: Duration) {
        self.rounds = self.rounds.saturating_add(1);
        self.last_latency = latency;
        // A loaded batch must not raise the idle latency, or the window would feed on its own delay.
        let is_light = timing.capacity.used < SHARED_BYTES_MIN || self.is_too_slow_to_probe();
        let is_full = timing.capacity.used >= timing.capacity.window && !self.is_probing;
        let is_outdated = self.idle_latency().is_some_and(|idle| latency < idle / 2);
        self.needs_probe = !is_light && (self.needs_probe || is_full || is_outdated);
        if is_light || self.idle_latency().is_some_and(|idle| latency < idle) {
            self.record_idle(latency);
        }
        self.is_probing &= !timing.is_probe;
        let Some(idle) = self.idle_latency().filter(|_| !timing.is_probe) else {
            return;
        };
        let (target, window) = (2 * idle + LATENCY_SLACK, timing.capacity.window);
        if latency > target {
            let factor = target.div_duration_f64(latency).max(0.5);
            self.bytes = (self.bytes as f64 * factor) as u64;
        } else if is_full {
            let factor = target.div_duration_f64(latency).min(2.0);
            self.bytes = self
                .bytes
                .max((window as f64 * factor) as u64)
                .min(self.bytes_max());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    /// A simulated cluster whose batch latency is a fixed delay plus a per-byte cost.
    struct Cluster {
        window: SendWindow,
        started_at: Instant,
        now: Instant,
    }

    impl Cluster {
        fn new() -> Self {
            let now = Instant::now();
            Self {
                window: SendWindow::default(),
                started_at: now,
                now,
            }
        }

        /// Sends a batch of up to `count` commands of 16 KiB, and returns its bytes and latency.
        fn round(&mut self, count: u64, fixed_ms: u64) -> (u64, Duration) {
            let time_ms = (self.now - self.started_at).as_millis() as u64;
            let mut capacity = self.window.capacity(time_ms, count * 16 * KIB, false);
            let admitted = (0..count).take_while(|_| capacity.admit(16 * KIB, false));
            let bytes = admitted.count() as u64 * 16 * KIB;
            self.window.sent(Ticket(0)..=Ticket(0), capacity, self.now);
            // 50 MB/s.
            let latency = Duration::from_millis(fixed_ms) + Duration::from_nanos(bytes * 20);
            self.now += latency;
            self.window.settle(self.now, |_| false);
            (bytes, latency)
        }

        fn flood(&mut self, seconds: u64, fixed_ms: u64) -> Vec<(u64, Duration)> {
            let until = self.now + Duration::from_secs(seconds);
            std::iter::from_fn(|| (self.now < until).then(|| self.round(2000, fixed_ms))).collect()
        }
    }

    fn longest(rounds: &[(u64, Duration)]) -> Duration {
        rounds.iter().map(|round| round.1).max().unwrap()
    }

    #[test]
    fn latency_stays_low_under_flood_on_fast_disks() {
        let mut cluster = Cluster::new();
        cluster.round(1, 1);
        let rounds = cluster.flood(60, 1);
        assert!(longest(&rounds) < Duration::from_millis(15));
        assert!(rounds.iter().map(|round| round.0).sum::<u64>() > 60 * 45_000_000);
    }

    #[test]
    fn initial_stall_does_not_inflate_latency_under_flood() {
        let mut cluster = Cluster::new();
        cluster.round(2000, 100);
        assert!(longest(&cluster.flood(3, 1)) < Duration::from_millis(15));
    }

    #[test]
    fn load_below_the_window_is_never_drained() {
        let mut cluster = Cluster::new();
        cluster.round(1, 140);
        assert!((0..200).all(|_| cluster.round(24, 140).0 == 24 * 16 * KIB));
    }

    #[test]
    fn window_shrinks_after_a_slow_period_even_if_it_is_not_full() {
        let mut cluster = Cluster::new();
        cluster.round(1, 400);
        cluster.flood(30, 400);
        // The flood's last probe must not be the one that finds the change.
        (0..40).for_each(|_| _ = cluster.round(300, 400));
        let rounds = Vec::from_iter((0..500).map(|_| cluster.round(300, 1)));
        assert!(longest(&rounds[400..]) < Duration::from_millis(15));
    }

    #[test]
    fn window_adapts_to_disk_latency() {
        let mut cluster = Cluster::new();
        cluster.round(1, 1);
        cluster.flood(5, 1);
        let slow = cluster.flood(60, 1000);
        assert!(slow[1].0 > 3000 * KIB, "it opens after one slow round");
        assert!(slow.iter().any(|round| round.0 == 16 << 20));
        cluster.flood(21, 1);
        assert!(longest(&cluster.flood(20, 1)) < Duration::from_millis(15));
    }

    #[test]
    fn small_commands_bypass_full_window_unless_flooding_others() {
        for is_shared in [false, true] {
            let mut capacity = SendWindow::default().capacity(0, 0, is_shared);
            let large = [(); 3].map(|()| capacity.admit(1024 * KIB, true));
            assert_eq!(large, [true, true, false]);
            assert!(capacity.admit(SPARSE_BYTES_MAX, true));
            assert_eq!(capacity.admit(100, false), !is_shared);
        }
    }

    #[test]
    fn large_copies_are_sent_singly_on_small_budget() {
        for (budget_mib, admits_second) in [(16, false), (128, true)] {
            let paging = PagingBudget::new(budget_mib << 20, |work| work());
            let mut capacity = SendWindow::new(Some(paging)).capacity(0, 0, false);
            assert_eq!(
                [(); 2].map(|()| capacity.admit(12 << 20, false)),
                [true, admits_second]
            );
        }
    }

    #[test]
    fn pause_after_costly_command_matches_its_apply_time() {
        let mut cluster = Cluster::new();
        cluster.round(1, 10);
        let Cluster { mut window, now, .. } = cluster;
        let mut capacity = window.capacity(0, 0, true);
        assert!(capacity.admit_costly(100, false));
        window.sent(Ticket(1)..=Ticket(1), capacity, now);
        for (ms, has_turn) in [(50, false), (110, false), (205, false), (210, true)] {
            window.settle(now + Duration::from_millis(ms), |_| ms < 110);
            assert_eq!(
                window.capacity(ms, 0, true).has_costly_turn(),
                has_turn,
                "{ms} ms"
            );
            assert!(window.capacity(ms, 0, false).has_costly_turn());
        }
    }
}
