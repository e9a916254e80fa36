//! Slows writes down to the rate that the log's volume and the checkpoints can take.
//!
//! A full checkpoint backlog stops the applier, and with it all writes and linearizable reads, for a whole checkpoint.
//! Spreading the remaining capacity over that time keeps the excess in the fair queue instead.

use std::time::Duration;
use tokio::time::Instant;

/// The padding that a batch may add to the WAL.
const BATCH_PADDING_BYTES: u64 = 4096;

/// A shorter pause is below the resolution of the timer, and not worth it for the backlog.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Maximum pause after a batch. Larger batches exceed the rate instead of timing out.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What a batch adds to the log and to the checkpoint backlog.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchSize {
    pub(crate) log_bytes: u64,
    pub(crate) backlog_bytes: u64,
}

/// The rate at which a member accepts writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteRate {
    log_bytes_per_second: Option<u64>,
    /// The backlog's remaining capacity, and the time for which it must last.
    backlog: Option<(u64, Duration)>,
}

impl WriteRate {
    /// The backlog does not limit the rate while it is at most half full.
    pub(super) fn new(
        log_bytes_per_second: Option<u64>,
        (backlog_bytes, bytes_max): (u64, u64),
        checkpoint_duration: impl FnOnce() -> Duration,
    ) -> Self {
        let free_bytes = bytes_max.saturating_sub(backlog_bytes).max(bytes_max / 32 + 1);
        Self {
            log_bytes_per_second,
            backlog: (backlog_bytes > bytes_max / 2).then(|| (free_bytes, checkpoint_duration())),
        }
    }

    /// Returns the time that a batch takes at this rate, or `None` if it is unlimited.
    pub(super) fn time_for(self, batch: BatchSize) -> Option<Duration> {
        let scaled_bytes = (batch.log_bytes + BATCH_PADDING_BYTES).saturating_mul(1_000_000);
        let log_micros = self
            .log_bytes_per_second
            .and_then(|rate| scaled_bytes.checked_div(rate));
        let share = |free_bytes| (batch.backlog_bytes as f64 / free_bytes as f64).min(1.0);
        let backlog = self.backlog.map(|(bytes, time)| time.mul_f64(share(bytes)));
        backlog
            .filter(|time| *time >= PAUSE_MIN)
            .max(log_micros.map(Duration::from_micros))
    }
}

/// The time at which the rate covers the batches so far, both the member's own and the forwarded ones.
#[derive(Debug, Default)]
pub(super) struct WritePacer(Option<Instant>);

impl WritePacer {
    pub(super) fn add(&mut self, time: Duration, now: Instant) -> Instant {
        let until = self.0.unwrap_or(now).max(now) + time;
        *self.0.insert(until.min(now + PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time_ms(log_bytes_per_second: Option<u64>, backlog_bytes: u64) -> Option<u128> {
        let rate = WriteRate::new(log_bytes_per_second, (backlog_bytes, 1024), || {
            Duration::from_secs(8)
        });
        let batch = BatchSize {
            log_bytes: 904,
            backlog_bytes: 8,
        };
        rate.time_for(batch).map(|time| time.as_millis())
    }

    #[test]
    fn the_stricter_of_log_and_backlog_sets_the_rate() {
        let backlogs = [512, 768, 896];
        assert_eq!(
            backlogs.map(|bytes| time_ms(None, bytes)),
            [None, Some(250), Some(500)]
        );
        assert_eq!(
            backlogs.map(|bytes| time_ms(Some(12_500), bytes)),
            [400, 400, 500].map(Some)
        );
    }

    #[test]
    fn pauses_of_concurrent_senders_add_up_to_the_maximum() {
        let (mut pacer, now) = (WritePacer::default(), Instant::now());
        let pause_ms = |()| (pacer.add(Duration::from_millis(400), now) - now).as_millis();
        assert_eq!([(); 3].map(pause_ms), [400, 800, 1000]);
    }
}
