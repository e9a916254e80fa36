//! Slows proposals down while checkpoints fall behind.
//!
//! A full backlog stops the applier, and with it all writes and linearizable reads, for a whole checkpoint. Spreading
//! the remaining capacity over that time keeps the excess in the fair queue instead.

use std::time::Duration;

/// A shorter pause is below the resolution of the timer.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns the pause after a batch of `sent_bytes`. There is none while the backlog is at most half full.
pub(super) fn pause(
    sent_bytes: u64,
    (backlog_bytes, bytes_max): (u64, u64),
    checkpoint_duration: impl FnOnce() -> Duration,
) -> Option<Duration> {
    if backlog_bytes <= bytes_max / 2 {
        return None;
    }
    let free_bytes = bytes_max.saturating_sub(backlog_bytes).max(bytes_max / 32 + 1);
    let pause = checkpoint_duration().mul_f64((sent_bytes as f64 / free_bytes as f64).min(1.0));
    (pause >= PAUSE_MIN).then_some(pause.min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_with_the_backlog() {
        let pause_ms =
            |backlog| pause(8, (backlog, 1024), || Duration::from_secs(8)).map(|it| it.as_millis());
        assert_eq!(
            [512, 768, 896, 5000].map(pause_ms),
            [None, Some(250), Some(500), Some(1000)]
        );
    }
}
