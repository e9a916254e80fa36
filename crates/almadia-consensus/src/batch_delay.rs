//! Limits how long a batch of writes waits for further writes.
//!
//! The limit grows with the number of concurrent writes, so a lightly loaded cluster never waits. Waiting saves CPU time,
//! so a cluster whose rounds wait for the network or the disk does not wait either.

use std::time::Duration;

/// Minimum number of concurrent writes before any delay applies.
const WRITES_MIN: usize = 4;

/// Number of concurrent writes at which the full delay applies.
const WRITES_FULL: usize = 16;

/// The value of `--max-batch-delay`. It applies once on the proposing member and once on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchDelay(Duration);

impl Default for BatchDelay {
    fn default() -> Self {
        Self(Duration::from_millis(4))
    }
}

impl BatchDelay {
    /// The maximum delay. A longer one saves no further CPU time.
    pub const MAX: Duration = Duration::from_millis(50);

    /// Creates a delay, or returns `None` if it exceeds [`BatchDelay::MAX`]. Zero disables the delay.
    pub fn new(delay_max: Duration) -> Option<Self> {
        (delay_max <= Self::MAX).then_some(Self(delay_max))
    }

    /// Returns the delay for rounds that wait `io_time` for I/O. Such rounds overlap instead.
    pub(crate) fn unless_io_bound(self, io_time: Duration) -> Self {
        match io_time < self.0 / 2 {
            true => self,
            false => Self(Duration::ZERO),
        }
    }

    /// Returns the maximum delay for a member with `count` concurrent writes.
    pub fn for_writes(self, count: usize) -> Duration {
        match count {
            ..WRITES_MIN => Duration::ZERO,
            _ => self.0 * count.min(WRITES_FULL) as u32 / WRITES_FULL as u32,
        }
    }
}
