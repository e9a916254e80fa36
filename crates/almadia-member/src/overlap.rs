//! Decides how long a batch of writes or reads waits for the previous one.
//!
//! Costs are per batch and hardly per request. So the requests that arrive during one batch make the next: with many clients batches grow,
//! and a lone client never waits. When batches are slow, because of a long round trip or a slow disk, that would add a whole round to each
//! request. Then they overlap.

use std::time::Duration;
use tokio::time::Instant;

/// Tracks whether the batches of one queue should overlap.
#[derive(Debug, Default)]
pub(crate) struct BatchOverlap {
    /// The last batch outlasted its limit. Only then is a timer set: a short one costs a system call and often a wake-up.
    is_slow: bool,
}

impl BatchOverlap {
    /// Waits until a batch is `done`, but only for `limit` if the previous batch was slow. Returns whether it is done.
    pub(crate) async fn wait(&mut self, limit: Duration, done: impl Future) -> bool {
        let started_at = Instant::now();
        let is_done = if self.is_slow {
            tokio::time::timeout(limit, done).await.is_ok()
        } else {
            done.await;
            true
        };
        self.is_slow = started_at.elapsed() >= limit;
        is_done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_overlap_only_after_a_slow_batch() {
        let (mut overlap, mut waits) = (BatchOverlap::default(), Vec::new());
        for ms in [1, 9, 9, 9, 1, 9] {
            let (started_at, batch) = (Instant::now(), tokio::time::sleep(Duration::from_millis(ms)));
            let is_done = overlap.wait(Duration::from_millis(2), batch).await;
            waits.push((started_at.elapsed().as_millis(), is_done));
        }
        assert_eq!(
            waits,
            [(1, true), (9, true), (2, false), (2, false), (1, true), (9, true)]
        );
    }
}
