//! Throttles reads on the connections that take part in a flood of early cancellations.
//!
//! Pauses are staggered across connections, so that a flood costs the same with 10 connections as with 300.

use super::cancellations::CancellationBucket;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// The early cancellations of all connections that cause no pause: per second, and in a burst.
const ALLOWED_PER_SECOND: u32 = 2000;
const ALLOWED_AT_ONCE: u32 = 20_000;

/// Number of further streams that a client may reset within [`COUNTED_FOR`] before a pause.
pub(super) const RESETS_AT_ONCE: usize = 64;

/// Time window in which resets are counted, so that occasional resets never cause a pause.
const COUNTED_FOR: Duration = Duration::from_secs(1);

/// Minimum pause.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Maximum pause, well below the ping timeout of clients.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Interval between the ends of pauses. It allows 21,000 resets per second in total, or 64 per connection if higher.
const PAUSES_APART: Duration = Duration::from_millis(3);

/// The allowance and the pauses of all connections. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedResetBudget(Arc<Mutex<ResetBudget>>);

#[derive(Debug, Default)]
struct ResetBudget {
    allowance: Option<CancellationBucket>,
    last_pause_end: Option<Instant>,
}

impl SharedResetBudget {
    /// Returns whether one more early cancellation is within the allowance.
    pub(super) fn take(&self, now: Instant) -> bool {
        let full = || CancellationBucket::new(ALLOWED_PER_SECOND, ALLOWED_AT_ONCE, now);
        self.lock().allowance.get_or_insert_with(full).take(now)
    }

    /// Returns the end of a pause that begins now.
    fn extend(&self, now: Instant) -> Instant {
        let last = &mut self.lock().last_pause_end;
        let end = last.map_or(now, |last| last + PAUSES_APART);
        *last.insert(end.clamp(now + PAUSE_MIN, now + PAUSE_MAX))
    }

    fn lock(&self) -> MutexGuard<'_, ResetBudget> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The recent resets of one connection, and its pause.
#[derive(Debug)]
pub(super) struct ResetThrottle {
    budget: SharedResetBudget,
    resets: usize,
    counted_since: Instant,
    pause: Option<Pin<Box<Sleep>>>,
}

impl ResetThrottle {
    pub(super) fn new(budget: SharedResetBudget) -> Self {
        Self {
            budget,
            resets: 0,
            counted_since: Instant::now(),
            pause: None,
        }
    }

    /// Waits for the end of a pause.
    pub(super) fn poll_allowed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }

    /// Records resets beyond the allowance. Returns whether they have started a pause.
    pub(super) fn note(&mut self, resets: usize) -> bool {
        if resets == 0 {
            return false;
        }
        let now = Instant::now();
        if now >= self.counted_since + COUNTED_FOR {
            (self.resets, self.counted_since) = (0, now);
        }
        self.resets += resets;
        if self.resets >= RESETS_AT_ONCE {
            self.resets -= RESETS_AT_ONCE;
            self.pause = Some(Box::pin(tokio::time::sleep_until(self.budget.extend(now))));
        }
        self.pause.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With independent pauses, 25 connections could keep more than a core busy.
    #[tokio::test(start_paused = true)]
    async fn reset_rate_is_limited_across_connections() {
        for count in [10, 25, 250] {
            let (budget, begun) = (SharedResetBudget::default(), Instant::now());
            let flood = async |_| {
                let mut throttle = ResetThrottle::new(budget.clone());
                for _ in 0..10 {
                    assert!(throttle.note(RESETS_AT_ONCE));
                    std::future::poll_fn(|cx| throttle.poll_allowed(cx)).await;
                }
            };
            futures_util::future::join_all((0..count).map(flood)).await;
            assert_eq!(
                begun.elapsed(),
                PAUSE_MIN + (10 * count - 1) * PAUSES_APART,
                "{count} connections"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn occasional_resets_are_not_throttled() {
        let mut throttle = ResetThrottle::new(SharedResetBudget::default());
        for _ in 0..10 * RESETS_AT_ONCE {
            assert!(!throttle.note(1));
            tokio::time::sleep(COUNTED_FOR / 50).await;
        }
    }
}
