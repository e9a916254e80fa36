//! Throttles reads on connections that reset many streams.
//!
//! Each reset occupies a task, and pausing lets those tasks finish instead of accumulating. Pauses are staggered across
//! connections, so that a flood costs the same with 10 connections as with 300.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Number of streams that a client may reset within [`COUNTED_FOR`] before a pause.
pub(super) const RESETS_AT_ONCE: usize = 64;

/// Time window in which resets are counted, so that occasional resets never cause a pause.
pub(super) const COUNTED_FOR: Duration = Duration::from_secs(1);

/// Minimum pause. It is short enough to process thousands of simultaneously expired deadlines within a second.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Maximum pause, well below the ping timeout of clients.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Interval between the ends of pauses. It allows 21,000 resets per second in total, or 64 per connection if higher.
pub(super) const PAUSES_APART: Duration = Duration::from_millis(3);

/// The latest pause deadline across all connections. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedPauseDeadline(Arc<Mutex<Option<Instant>>>);

impl SharedPauseDeadline {
    /// Returns the end of a pause that begins now.
    fn extend(&self, now: Instant) -> Instant {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let end = last.map_or(now, |last| last + PAUSES_APART);
        *last.insert(end.clamp(now + PAUSE_MIN, now + PAUSE_MAX))
    }
}

/// The recent resets of one connection, and its pause.
#[derive(Debug)]
pub(super) struct ResetThrottle {
    last: SharedPauseDeadline,
    resets: usize,
    counted_since: Instant,
    pause: Option<Pin<Box<Sleep>>>,
}

impl ResetThrottle {
    pub(super) fn new(last: SharedPauseDeadline) -> Self {
        Self {
            last,
            resets: 0,
            counted_since: Instant::now(),
            pause: None,
        }
    }

    /// Waits for the end of a pause; returns how many resets may be read before the next.
    pub(super) fn poll_allowed(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(RESETS_AT_ONCE - self.resets)
    }

    /// Records received resets, and starts a pause when the limit is reached.
    pub(super) fn note(&mut self, resets: usize) {
        if resets == 0 {
            return;
        }
        let now = Instant::now();
        if now >= self.counted_since + COUNTED_FOR {
            (self.resets, self.counted_since) = (0, now);
        }
        self.resets += resets;
        if self.resets >= RESETS_AT_ONCE {
            self.resets = 0;
            self.pause = Some(Box::pin(tokio::time::sleep_until(self.last.extend(now))));
        }
    }
}
